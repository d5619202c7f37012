//! The values of a spec that may hold passwords, and how they are hidden.
//!
//! A spec does not record whether a value came from an env file, so every value of these mappings counts: the
//! environment, the options of log and volume drivers, and the request headers of HTTP probes and routes. So do some of
//! Traefik's labels.

use std::{collections::BTreeMap, fmt::Arguments};

use quorate_model::{InvalidList, network::is_confidential_label};

use crate::{
    common::{ContainerSpec, volume::Source},
    generated::api as pb,
};

/// What a caller gets in place of a value that it may not read.
pub const HIDDEN: &str = "<hidden: needs write job>";

/// A mapping with confidential values, and its path below the container or volume.
type Mapping<'a> = (&'a str, &'a mut BTreeMap<String, String>);

const CONTAINER_LABELS: &str = "options.containerLabels";
const ENV: &str = "env";
const LOG_OPTIONS: &str = "options.logs.options";
const PROBE_HEADERS: [&str; 3] = [
    "options.health.readiness.http.headers",
    "options.health.liveness.http.headers",
    "options.health.startup.http.headers",
];
const POST_START: &str = "options.postStart";
const PRE_STOP: &str = "options.stop.preStop";
const STOP_HOOKS: &str = "options.stop.hooks";
const DRIVER_OPTIONS: &str = "named.options.driverOptions";

/// Replaces the confidential values of a job with [`HIDDEN`].
pub fn hide_values(job: &mut pb::Job) {
    if let Some(spec) = &mut job.spec {
        visit(spec, |_, _, value| HIDDEN.clone_into(value));
    }
}

/// Replaces the confidential values of a diff with `placeholder`.
pub fn hide_diff_values(diff: &mut [pb::FieldDiff], placeholder: &str) {
    let confidential = diff.iter_mut().filter(|field| is_confidential(&field.path));
    for value in confidential.flat_map(|field| [&mut field.old, &mut field.new]) {
        if !value.is_empty() {
            placeholder.clone_into(value);
        }
    }
}

/// Refuses a spec that was read with hidden values, which would overwrite the real ones.
pub(super) fn check_not_hidden(spec: &mut pb::JobSpec) -> Result<(), InvalidList> {
    let mut errors = InvalidList::default();
    visit(spec, |mapping, key, value| {
        if value == HIDDEN {
            errors.push(
                format!("{mapping}.{key}"),
                "this is the placeholder of a hidden value: set the real one, or read the job with the \
                 permission write job",
            );
        }
    });
    errors.into_result()
}

/// Calls `each` with the path of a mapping, and the key and value of each confidential entry.
fn visit(spec: &mut pb::JobSpec, mut each: impl FnMut(Arguments<'_>, &str, &mut String)) {
    let mut entries =
        |path: Arguments<'_>, values: &mut BTreeMap<String, String>, counts: fn(&str) -> bool| {
            values.iter_mut().filter(|(key, _)| counts(key)).for_each(|(key, value)| each(path, key, value));
        };
    entries(format_args!("labels"), &mut spec.labels, is_confidential_label);
    for (i, route) in spec.job_options.iter_mut().flat_map(|options| &mut options.routes).enumerate() {
        for (j, rule) in route.rules.iter_mut().enumerate() {
            entries(format_args!("routes[{i}].rules[{j}].requestHeaders"), &mut rule.request_headers, |_| {
                true
            });
        }
    }
    for (name, container) in &mut spec.containers {
        visit_container(container, |(path, values)| {
            entries(format_args!("containers.{name}.{path}"), values, |_| true);
        });
        if let Some(options) = &mut container.options {
            let labels = &mut options.container_labels;
            entries(format_args!("containers.{name}.{CONTAINER_LABELS}"), labels, is_confidential_label);
        }
    }
    for (name, volume) in &mut spec.volumes {
        if let Some(Source::Named(named)) = &mut volume.source
            && let Some(options) = &mut named.options
        {
            entries(format_args!("volumes.{name}.{DRIVER_OPTIONS}"), &mut options.driver_options, |_| true);
        }
    }
}

fn visit_container(container: &mut ContainerSpec, mut each: impl FnMut(Mapping<'_>)) {
    each((ENV, &mut container.env));
    let Some(options) = &mut container.options else { return };
    if let Some(logs) = &mut options.logs {
        each((LOG_OPTIONS, &mut logs.options));
    }
    for (index, hook) in options.post_start.iter_mut().enumerate() {
        each((format!("{POST_START}[{index}].{ENV}").as_str(), &mut hook.env));
    }
    if let Some(stop) = &mut options.stop {
        if let Some(hook) = &mut stop.pre_stop {
            each((format!("{PRE_STOP}.{ENV}").as_str(), &mut hook.env));
        }
        for (index, hook) in stop.hooks.iter_mut().enumerate() {
            each((format!("{STOP_HOOKS}[{index}].{ENV}").as_str(), &mut hook.env));
        }
    }
    let Some(health) = options.health.as_deref_mut() else { return };
    let probes = [&mut health.readiness, &mut health.liveness, &mut health.startup];
    for (path, probe) in PROBE_HEADERS.into_iter().zip(probes) {
        if let Some(http) = probe.as_mut().and_then(|probe| probe.http.as_mut()) {
            each((path, &mut http.headers));
        }
    }
}

/// Whether the path of a diff leads into one of the mappings. Names of containers and volumes have no dots.
fn is_confidential(path: &str) -> bool {
    if path.starts_with("jobOptions.routes[") {
        return path.contains("].requestHeaders.");
    }
    if let Some(key) = path.strip_prefix("labels.") {
        return is_confidential_label(key);
    }
    let Some(rest) = path.splitn(3, '.').nth(2) else { return false };
    if let Some(key) = rest.strip_prefix(CONTAINER_LABELS).and_then(|key| key.strip_prefix('.')) {
        return is_confidential_label(key);
    }
    if [POST_START, PRE_STOP, STOP_HOOKS].iter().any(|hooks| rest.starts_with(hooks)) {
        return rest.contains(".env.");
    }
    let is_in = |mapping: &str| rest.strip_prefix(mapping).is_some_and(|key| key.starts_with('.'));
    if path.starts_with("volumes.") {
        return is_in(DRIVER_OPTIONS);
    }
    path.starts_with("containers.") && [ENV, LOG_OPTIONS].into_iter().chain(PROBE_HEADERS).any(is_in)
}

#[cfg(test)]
mod tests {
    use quorate_model::JobSpec;
    use serde_json::json;

    use super::*;
    use crate::api::{accept_spec, spec_diff};

    /// A spec with `hunter2` in each of the mappings.
    fn spec() -> pb::JobSpec {
        let probe = json!({"http": {"port": "80", "path": "/", "headers": {"Authorization": "hunter2"}}});
        let hook = json!({"exec": ["public"], "env": {"TOKEN": "hunter2"}});
        let options = json!({
            "postStart": [hook],
            "stop": {"preStop": hook, "hooks": [hook]},
            "logs": {"driver": "splunk", "options": {"splunk-token": "hunter2"}},
            "health": {"readiness": probe, "liveness": probe, "startup": probe},
        });
        serde_json::from_value(json!({
            "name": "web",
            "labels": {"a.env.b": "public"},
            "containers": {"app": {"image": "public:1", "env": {"DB.PASSWORD": "hunter2"}, "options": options}},
            "volumes": {"data": {"named": {"source": "public", "options": {"driverOptions": {"o": "hunter2"}}}}},
        }))
        .unwrap()
    }

    fn hidden() -> pb::JobSpec {
        let mut job = pb::Job { spec: Some(spec()), ..pb::Job::default() };
        hide_values(&mut job);
        job.spec.unwrap()
    }

    #[test]
    fn specs_and_diffs_hide_the_same_values() {
        let expected = serde_json::to_string(&spec()).unwrap().replace("hunter2", HIDDEN);
        assert_eq!(serde_json::to_string(&hidden()).unwrap(), expected);

        let diff_of = |spec| spec_diff(None, &JobSpec::try_from(spec).unwrap()).unwrap();
        let mut diff = diff_of(spec());
        hide_diff_values(&mut diff, &format!("{HIDDEN:?}"));
        assert_eq!(diff, diff_of(hidden()));
    }

    #[test]
    fn the_credentials_of_routes_are_hidden() {
        let labels =
            json!({"traefik.http.middlewares.a.basicAuth.users": "hunter2", "traefik.enable": "true"});
        let spec: pb::JobSpec = serde_json::from_value(json!({
            "name": "web",
            "labels": labels,
            "containers": {"app": {"image": "public:1", "options": {"containerLabels": labels}}},
            "jobOptions": {"routes": [{"rules": [{"requestHeaders": {"Authorization": "hunter2"}}]}]},
        }))
        .unwrap();
        let mut job = pb::Job { spec: Some(spec.clone()), ..pb::Job::default() };
        hide_values(&mut job);
        let expected = serde_json::to_string(&spec).unwrap().replace("hunter2", HIDDEN);
        assert_eq!(serde_json::to_string(&job.spec).unwrap(), expected);

        let mut diff = spec_diff(None, &JobSpec::try_from(spec).unwrap()).unwrap();
        hide_diff_values(&mut diff, HIDDEN);
        assert_eq!(diff.iter().filter(|field| field.new == HIDDEN).count(), 3, "{diff:?}");
    }

    #[test]
    fn a_hidden_value_cannot_be_written_back() {
        let error = accept_spec(Some(hidden())).unwrap_err();
        let paths: Vec<&str> = error.violations.0.iter().map(|one| one.path.as_str()).collect();
        assert_eq!(paths.len(), 9, "{paths:?}");
        assert!(paths.contains(&"containers.app.env.DB.PASSWORD"), "{paths:?}");
        assert!(paths.iter().all(|path| is_confidential(path)), "{paths:?}");
    }
}
