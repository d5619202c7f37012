//! The values of a spec that may hold passwords, and how they are hidden.
//!
//! A spec does not record whether a value came from an env file, so every value of these mappings counts: the
//! environment, the options of log and volume drivers, and the headers of HTTP probes.

use std::collections::BTreeMap;

use quorate_model::InvalidList;

use crate::{
    common::{ContainerSpec, volume::Source},
    generated::api as pb,
};

/// What a caller gets in place of a value that it may not read.
pub const HIDDEN: &str = "<hidden: needs write job>";

/// A mapping with confidential values, and its path below the container or volume.
type Mapping<'a> = (&'static str, &'a mut BTreeMap<String, String>);

const ENV: &str = "env";
const LOG_OPTIONS: &str = "options.logs.options";
const PROBE_HEADERS: [&str; 3] = [
    "options.health.readiness.http.headers",
    "options.health.liveness.http.headers",
    "options.health.startup.http.headers",
];
const DRIVER_OPTIONS: &str = "named.options.driverOptions";

/// Replaces the confidential values of a job with [`HIDDEN`].
pub fn hide_values(job: &mut pb::Job) {
    if let Some(spec) = &mut job.spec {
        visit(spec, |_, _, (_, values)| values.values_mut().for_each(|value| HIDDEN.clone_into(value)));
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
    visit(spec, |section, name, (path, values)| {
        for (key, _) in values.iter().filter(|(_, value)| *value == HIDDEN) {
            errors.push(
                format!("{section}.{name}.{path}.{key}"),
                "this is the placeholder of a hidden value: set the real one, or read the job with the \
                 permission write job",
            );
        }
    });
    errors.into_result()
}

/// Calls `each` with the section, the name of the container or volume, and the mapping.
fn visit(spec: &mut pb::JobSpec, mut each: impl FnMut(&str, &str, Mapping<'_>)) {
    for (name, container) in &mut spec.containers {
        visit_container(container, |mapping| each("containers", name, mapping));
    }
    for (name, volume) in &mut spec.volumes {
        if let Some(Source::Named(named)) = &mut volume.source
            && let Some(options) = &mut named.options
        {
            each("volumes", name, (DRIVER_OPTIONS, &mut options.driver_options));
        }
    }
}

fn visit_container(container: &mut ContainerSpec, mut each: impl FnMut(Mapping<'_>)) {
    each((ENV, &mut container.env));
    let Some(options) = &mut container.options else { return };
    if let Some(logs) = &mut options.logs {
        each((LOG_OPTIONS, &mut logs.options));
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
    let Some(rest) = path.splitn(3, '.').nth(2) else { return false };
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

    /// A spec with `hunter2` in each of the six mappings.
    fn spec() -> pb::JobSpec {
        let probe = json!({"http": {"port": "80", "path": "/", "headers": {"Authorization": "hunter2"}}});
        let options = json!({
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
    fn a_hidden_value_cannot_be_written_back() {
        let error = accept_spec(Some(hidden())).unwrap_err();
        let paths: Vec<&str> = error.violations.0.iter().map(|one| one.path.as_str()).collect();
        assert_eq!(paths.len(), 6, "{paths:?}");
        assert!(paths.contains(&"containers.app.env.DB.PASSWORD"), "{paths:?}");
        assert!(paths.iter().all(|path| is_confidential(path)), "{paths:?}");
    }
}
