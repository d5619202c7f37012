//! Probes, and what an image decides when the job does not.

use std::collections::BTreeMap;

use quorate_agent::config::{RuntimeConfig, Storage};
use quorate_agent::{Agent, AgentConfig};
use quorate_base::Rng;
use quorate_model::HealthState::{Healthy, Starting, Unhealthy};
use quorate_model::TaskState;
use quorate_pki::Security;
use quorate_wire::agent::TaskStatus;
use quorate_wire::common;
use serde_json::json;

use super::*;
use crate::support::engine::IMAGE;
use crate::support::group;
use crate::support::manager::{Conn, Manager, assignment, is, with_options};

/// A private image.
struct Checked(String);

impl Checked {
    /// Adds one instruction to the test image.
    fn build(instruction: &str) -> Self {
        let name = format!("quorate-test/checked-{:016x}:1", Rng::from_entropy().next_u64());
        let script = format!("printf 'FROM {IMAGE}\\n{instruction}\\n' | docker build -q -t {name} -");
        let built = std::process::Command::new("sh").args(["-ec", &script]).output().unwrap();
        assert!(built.status.success(), "{built:?}");
        Self(name)
    }
}

impl Drop for Checked {
    fn drop(&mut self) {
        docker(&["rmi", "--force", &self.0]);
    }
}

pub(super) async fn start(manager: &Manager, dir: &std::path::Path) -> Agent {
    let config = AgentConfig {
        node: name("n1"),
        storage: Storage::Directory(dir.to_owned()),
        labels: BTreeMap::new(),
        managers: vec![manager.address.clone()],
        security: Security::default(),
        reserved: Resources::default(),
        capacity: Some(Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 }),
        max_tasks: 0,
        runtimes: RuntimeConfig { docker: Some(DockerConfig::default()), ..RuntimeConfig::default() },
        orphan_grace: Duration::from_secs(60),
        standby_after: [Duration::ZERO, Duration::from_millis(100)],
        pressure: None,
        secrets_dir: None,
        keep_secrets: false,
        sources: quorate_agent::config::SourcesConfig::default(),
        network: Default::default(),
    };
    Agent::start(config, Clock::system(), group()).await.unwrap()
}

pub(super) async fn welcomed(manager: &Manager, cluster: &Cluster) -> Conn {
    let conn = manager.accept().await;
    conn.welcome_with(|welcome| welcome.cluster_id = cluster.0.clone()).await;
    conn
}

/// Waits until the latest health event is `kind`. Returns all event kinds and that event's detail.
async fn health_event(conn: &mut Conn, kind: u32) -> (Vec<u32>, String) {
    let newest =
        |status: &TaskStatus| status.events.iter().rev().find(|event| [6, 15].contains(&event.kind)).cloned();
    let reported = |status: &TaskStatus| newest(status).is_some_and(|event| event.kind == kind);
    let status = conn.status(1, reported).await;
    assert_eq!(status.state, u32::from(TaskState::Running.number()), "it keeps running");
    assert!(is(if kind == 6 { Healthy } else { Unhealthy })(&status));
    (status.events.iter().map(|event| event.kind).collect(), newest(&status).unwrap().detail)
}

#[tokio::test]
async fn health_checks_become_task_events() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let image = Checked::build("HEALTHCHECK --interval=300ms --retries=1 CMD echo sick; test ! -e /sick");
    let cluster = Cluster::new();
    let agent = start(&manager, dir.path()).await;
    let mut conn = welcomed(&manager, &cluster).await;
    let container = common::ContainerSpec {
        runtime: common::Runtime::Docker.into(),
        image: image.0.clone(),
        pull: common::PullPolicy::Never.into(),
        command: ["sleep", "600"].map(str::to_owned).to_vec(),
        ..Default::default()
    };
    let task = assignment(1, container);
    conn.complete(vec![task.clone()]).await;
    // Received, pulling, pulled, created, started, healthy.
    assert_eq!(health_event(&mut conn, 6).await, (vec![1, 2, 3, 4, 5, 6], String::new()));
    let id = docker(&["ps", "--quiet", "--filter", &format!("label=quorate.cluster={}", cluster.0)]);
    docker(&["exec", &id, "touch", "/sick"]);
    let (kinds, detail) = health_event(&mut conn, 15).await;
    assert_eq!((kinds, detail.as_str()), (vec![1, 2, 3, 4, 5, 6, 15], "sick"));
    // It recovers while the agent is down, and the restarted agent notices.
    agent.shutdown().await;
    drop(conn);
    docker(&["exec", &id, "rm", "/sick"]);
    until("its health", || {
        let health = docker(&["inspect", "--format", "{{.State.Health.Status}}", &id]);
        (health == "healthy").then_some(())
    })
    .await;
    let _agent = start(&manager, dir.path()).await;
    let mut conn = welcomed(&manager, &cluster).await;
    conn.complete(vec![task]).await;
    let kinds = health_event(&mut conn, 6).await.0;
    assert_eq!(kinds.iter().filter(|kind| [6, 15].contains(*kind)).collect::<Vec<_>>(), [&6, &15, &6]);
}

#[tokio::test]
async fn probes_reach_the_container_and_do_not_wait_for_the_engines_first_check() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let image = Checked::build("HEALTHCHECK --interval=1h CMD test -e /www/up");
    let cluster = Cluster::new();
    let _agent = start(&manager, dir.path()).await;
    let mut conn = welcomed(&manager, &cluster).await;
    let mut container = super::recovery::container("exec httpd -f -p 80 -h /www");
    container.image.clone_from(&image.0);
    container.stop = Some(common::StopPolicy { signal: "SIGKILL".to_owned(), grace: None });
    let probe = json!({"http": {"port": "80", "path": "/up"}, "interval": "100ms", "startPeriod": "1h"});
    conn.complete(vec![with_options(assignment(1, container), json!({"health": {"liveness": probe}}))]).await;
    let first = conn.reaches(1, TaskState::Running).await;
    assert!(is(Starting)(&first));
    docker(&["exec", &first.instance, "touch", "/www/up"]);
    conn.status(1, is(Healthy)).await;
    docker(&["exec", "--detach", &first.instance, "rm", "/www/up"]);
    let back = conn.status(1, |status| status.restarts == 1 && status.running_since.is_some()).await;
    assert!(is(Starting)(&back), "{back:?}");
    assert!(back.health.unwrap().output.starts_with("liveness probe failed: GET /up returned 404"));
}

#[tokio::test]
async fn the_images_stop_signal_applies_unless_the_job_sets_one() {
    let image = Checked::build("STOPSIGNAL SIGINT");
    let cluster = Cluster::new();
    let runtime = engine();
    for (task, signal, code) in [(1, "", 2), (2, "SIGTERM", 15)] {
        let mut work =
            cluster.shell(task, "trap 'exit 2' INT; trap 'exit 15' TERM; echo ready; sleep 600 & wait");
        work.spec.image = Some(image.0.clone());
        work.spec.stop.signal = signal.to_owned();
        run(&runtime, &work).await;
        ready(&work).await;
        assert_eq!(exit(runtime.stop(&work.unit, Some(&work.spec.stop)).await.unwrap()).code, Some(code));
    }
}
