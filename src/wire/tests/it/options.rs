//! The shared spec fields in each encoding, and the API's defaults.

use quorate_model::{ClusterVersion, JobKind, JobSpec};
use quorate_wire::{
    Reason,
    agent::{SharedSpec, TaskSpec},
    api::{self, accept_spec, check_managers_support, merge_spec, spec_diff},
};
use serde_json::{from_value, json};

use crate::common::story::{rich_service, service_with_options};

#[test]
fn options_survive_the_api_and_reach_the_agent() {
    let spec = service_with_options();
    assert_eq!(spec.set_fields().len(), 6);
    assert_eq!(JobSpec::try_from(api::JobSpec::from(&spec)).unwrap(), spec);
    let SharedSpec { containers, volumes, ports, restart, options, single_instance } =
        TaskSpec::from(&spec).try_into().unwrap();
    assert_eq!(single_instance, spec.single_instance());
    assert_eq!(JobSpec { containers, volumes, ports, restart, task_options: options, ..spec.clone() }, spec);
}

#[test]
fn a_mask_replaces_one_dotted_key_and_the_plan_says_that_tasks_are_replaced() {
    let stored = service_with_options();
    let sent = json!({"containers": {"app": {"options": {"sysctls": {"kernel.shm_rmid_forced": "0"}}}}});
    let path = "containers.app.options.sysctls.kernel.shm_rmid_forced";
    let merged = merge_spec(&stored, &from_value(sent).unwrap(), &[path.into()]).unwrap();
    let diff = spec_diff(Some(&stored), &accept_spec(Some(merged)).unwrap()).unwrap();
    let diff: Vec<_> =
        diff.iter().map(|one| (one.path.as_str(), one.new.as_str(), one.replaces_tasks)).collect();
    assert_eq!(diff, [(path, "\"0\"", true)]);
}

#[test]
fn a_mask_cannot_clear_the_kind() {
    let error = merge_spec(&rich_service(), &api::JobSpec::default(), &["service".into()]).unwrap_err();
    assert_eq!(error.reason, Reason::JobInvalid);
}

#[test]
fn the_api_has_the_defaults_of_job_files() {
    for (mut spec, kind) in [
        (json!({}), JobKind::Service { replicas: 1 }),
        (json!({"service": {"replicas": 0}}), JobKind::Service { replicas: 0 }),
        (json!({"batch": {}}), JobKind::Batch { completions: 1, parallelism: 1 }),
        (json!({"batch": {"completions": 3}}), JobKind::Batch { completions: 3, parallelism: 3 }),
    ] {
        spec["name"] = json!("web");
        spec["containers"] = json!({"app": {"image": "web:1"}});
        assert_eq!(accept_spec(Some(from_value(spec).unwrap())).unwrap().kind, kind);
    }
}

#[test]
fn the_version_error_names_the_managers_to_upgrade() {
    let spec = service_with_options();
    let floor = ClusterVersion::FLOOR;
    let older = ClusterVersion::V4;
    check_managers_support(&spec, floor, [("m1", floor), ("m2", ClusterVersion::NEWEST)]).unwrap();
    // No field is newer than the floor yet, so only a cluster below it gets the error.
    let error =
        check_managers_support(&spec, older, [("m3", older), ("m2", floor), ("m1", older)]).unwrap_err();
    assert_eq!(error.reason, Reason::ClusterTooOld);
    assert!(error.message.starts_with("job default/options needs cluster version 5"), "{error:?}");
    assert!(
        error.message.ends_with("but the cluster is at version 4: upgrade or remove managers m1, m3"),
        "{error:?}"
    );
}
