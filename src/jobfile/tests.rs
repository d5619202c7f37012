//! Tests from the text of a file to its spec or its errors.

mod errors;
mod export;
mod generated;
mod properties;
mod spellings;
mod variables;

use std::time::Duration;

use quorate_model::{ContainerSpec, JobKind, JobSpec, Name, RestartCondition, RuntimeKind, Strategy, Volume};

use crate::document::{Format, Problems, Source};
use crate::load::load_sources;
use crate::{JobFiles, LoadOptions, Variables, load};

const HEAD: &str = "apiVersion: quorate/v1\nname: web\n";

fn source(name: &str, text: &str) -> Source {
    Source { name: name.into(), text: text.into(), format: Format::of(name.as_ref()).unwrap() }
}

fn read(source: &Source, namespace: Option<&Name>) -> Result<JobFiles, Problems> {
    load_sources(
        [Ok(source.clone())],
        &LoadOptions { namespace: namespace.cloned(), ..LoadOptions::default() },
    )
}

fn jobs(name: &str, text: &str) -> Vec<JobSpec> {
    read(&source(name, text), None).unwrap().jobs.into_iter().map(|job| job.spec).collect()
}

/// Loads a Docker job with the extra fields `body` and the `--var` flags `vars`.
fn with_vars(body: &str, vars: &[&str]) -> Result<JobFiles, Problems> {
    let vars: Vec<String> = vars.iter().map(ToString::to_string).collect();
    with_variables(body, Variables::from_flags(&vars, &[], false)?)
}

fn with_variables(body: &str, variables: Variables) -> Result<JobFiles, Problems> {
    let source = source("a.yaml", &format!("{HEAD}image: a\n{body}\n"));
    load_sources([Ok(source)], &LoadOptions { variables, ..LoadOptions::default() })
}

fn spec(body: &str) -> JobSpec {
    with_vars(body, &[]).unwrap().jobs.remove(0).spec
}

fn app(body: &str, vars: &[&str]) -> Box<ContainerSpec> {
    with_vars(body, vars).unwrap().jobs[0].spec.containers["app"].clone()
}

const FULL: &str = r#"# A comment.
apiVersion: quorate/v1
name: web
namespace: shop
type: service
replicas: 6
priority: 60
labels: {team: checkout, tier: 1.10}
x-note: ignored
placement:
  constraints:
    - node.os == linux
    - node.labels.zone != c
  maxPerNode: 2
  strategy: binpack
restart: {condition: on-failure, attempts: 5, window: 1h, delay: 1s, maxDelay: 30s}
reschedule: {attempts: unlimited, delay: 2s, maxDelay: 1m}
ports:
  http: {container: 8080, publish: {mode: host, port: 80}}
  dns: {container: 53, protocol: udp}
volumes:
  cache: {type: tmpfs, size: 256MiB}
  assets: {type: volume, source: shop-assets, readOnly: true}
containers:
  app:
    runtime: docker
    image: registry.example/shop/web:1.27.3
    imagePull: {policy: always}
    command: ["/app/server"]
    args: ["--listen", ":8080"]
    user: 10001
    workdir: /app
    env: {LOG_LEVEL: info, DEBUG: false, VERSION: 1.10, EMPTY: ""}
    mounts:
      - {volume: cache, target: /var/cache/app}
      - {volume: assets, target: /srv/assets}
    resources:
      reserve: {cpu: 500m, memory: 256MiB}
      limit: {cpu: 2, memory: 512MiB, pids: 512}
    stop: {signal: SIGINT, grace: 20s}
"#;

#[test]
fn every_field_of_a_full_job_is_read() {
    let spec = jobs("web.yaml", FULL).remove(0);
    assert_eq!((spec.namespace.as_str(), spec.name.as_str(), spec.priority), ("shop", "web", 60));
    assert_eq!(spec.kind, JobKind::Service { replicas: 6 });
    assert_eq!(spec.labels["tier"], "1.10");
    assert_eq!(spec.placement.constraints.len(), 2);
    assert_eq!((spec.placement.max_per_node, spec.placement.strategy), (2, Some(Strategy::Binpack)));
    assert_eq!((spec.restart.condition, spec.restart.attempts), (RestartCondition::OnFailure, 5));
    assert_eq!(spec.restart.max_delay, Duration::from_secs(30));
    assert_eq!((spec.reschedule.attempts, spec.reschedule.delay), (None, Duration::from_secs(2)));
    assert_eq!((spec.ports["http"].container, spec.ports["http"].host), (8080, Some(80)));
    assert!(spec.ports["dns"].udp && spec.ports["dns"].host.is_none());
    assert_eq!(spec.volumes["cache"], Volume::Tmpfs { size_bytes: 256 << 20 });
    let app = &spec.containers["app"];
    assert_eq!((app.runtime, app.pull), (RuntimeKind::Docker, quorate_model::ImagePull::Always));
    assert_eq!((app.command.len(), app.args.len()), (1, 2));
    assert_eq!((app.user.as_deref(), app.workdir.as_deref()), (Some("10001"), Some("/app")));
    let env: Vec<_> = app.env.iter().map(|(key, value)| format!("{key}={value}")).collect();
    assert_eq!(env, ["DEBUG=false", "EMPTY=", "LOG_LEVEL=info", "VERSION=1.10"]);
    assert!(!app.mounts[0].read_only && app.mounts[1].read_only);
    assert_eq!((app.reserve.cpu_millis, app.limit.cpu_millis, app.limit.pids), (500, 2000, 512));
    assert_eq!((app.stop.signal.as_str(), app.stop.grace), ("SIGINT", Duration::from_secs(20)));
}

const ALL_FIELDS: &str = include_str!("tests/released.yaml");

#[test]
fn released_defaults_are_unchanged() {
    let explicit = jobs("all.yaml", ALL_FIELDS).remove(0);
    let plain = jobs("web.yaml", "apiVersion: quorate/v1\nname: web\nimage: web:1\n").remove(0);
    assert_eq!(
        (&explicit.namespace, explicit.kind, explicit.priority),
        (&plain.namespace, plain.kind, plain.priority)
    );
    assert_eq!((&explicit.restart, &explicit.reschedule), (&plain.restart, &plain.reschedule));
    let explicit = &explicit.containers["app"];
    let plain = &plain.containers["app"];
    assert_eq!(
        (explicit.runtime, explicit.pull, explicit.stop.grace),
        (plain.runtime, plain.pull, plain.stop.grace)
    );
    // The image now chooses the stop signal. That must not replace the tasks that 0.1.0 stored with SIGTERM.
    let [stored, mut resubmitted] = ["stop: {signal: SIGTERM}", ""].map(|stop| {
        jobs("web.yaml", &format!("apiVersion: quorate/v1\nname: web\nimage: web:1\n{stop}")).remove(0)
    });
    resubmitted.settle_stop_signals(Some(&stored));
    assert_eq!(resubmitted, stored);
}

#[test]
fn the_three_formats_and_the_short_form_mean_the_same() {
    let yaml =
        "apiVersion: quorate/v1\nname: web\nreplicas: 2\nimage: web:1\nports: {http: {container: 80}}\n";
    let toml = "apiVersion = 'quorate/v1'\nname = 'web'\nreplicas = 2\nimage = 'web:1'\n[ports]\nhttp = {container = 80}\n";
    let json = r#"{"apiVersion": "quorate/v1", "name": "web", "replicas": 2,
        "containers": {"app": {"image": "web:1"}}, "ports": {"http": {"container": 80}}}"#;
    let first = jobs("a.yaml", yaml);
    assert_eq!(first, jobs("a.toml", toml));
    assert_eq!(first, jobs("a.json", json));
    assert_eq!(first[0].namespace.as_str(), "default");
}

#[test]
fn a_file_may_hold_several_jobs_and_a_batch_restarts_on_failure_only() {
    let text = "apiVersion: quorate/v1\nname: a\nimage: a:1\n---\n\
                apiVersion: quorate/v1\nname: b\ntype: batch\ncompletions: 5\nparallelism: 2\nimage: b:1\n";
    let found = jobs("a.yaml", text);
    assert_eq!(found[0].kind, JobKind::Service { replicas: 1 });
    assert_eq!(found[1].kind, JobKind::Batch { completions: 5, parallelism: 2 });
    assert_eq!(found[1].restart.condition, RestartCondition::OnFailure);
}

#[test]
fn shipped_examples_are_valid() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/jobs");
    let names = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let paths: Vec<String> = names.map(|path| path.to_string_lossy().into_owned()).collect();
    assert!(!paths.is_empty());
    for path in paths {
        assert_eq!(
            load(std::slice::from_ref(&path), &LoadOptions::default()).unwrap().jobs.len(),
            1,
            "{path}"
        );
    }
}
