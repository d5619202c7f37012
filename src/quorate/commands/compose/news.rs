//! Decides which notes a plan gives a reason to show. A note that every `up` repeats is soon no longer read.

use quorate_compose::{Diagnostic, Project};
use quorate_wire::api::{FieldDiff, PlanStackResponse, StackAction, StackChange};
use serde_json::Value;

use crate::render::stack::keys;

/// The fields of a job that decide what the loss of a machine does to it.
const SURVIVAL_FIELDS: [&str; 9] = [
    "type",
    "service.replicas",
    "placement.",
    "volumes.",
    "jobOptions.placement.",
    "jobOptions.survive",
    "jobOptions.failoverTime",
    "jobOptions.standby.",
    "jobOptions.onNodeLoss.",
];

fn is_created(change: &StackChange) -> bool {
    change.action() == StackAction::Create
}

fn diff(change: &StackChange) -> &[FieldDiff] {
    change.plan.as_ref().map_or(&[], |plan| &plan.diff)
}

/// Whether the plan changes what the loss of a machine would do.
pub(super) fn affects_survival(plan: &PlanStackResponse) -> bool {
    let decides = |field: &FieldDiff| SURVIVAL_FIELDS.iter().any(|start| field.path.starts_with(start));
    let mut jobs = plan.changes.iter().filter(|change| change.kind == "job");
    jobs.any(|change| is_created(change) || diff(change).iter().any(decides))
}

/// Whether the plan creates or changes what a note is about.
pub(super) fn is_about_change(note: &Diagnostic, project: &Project, plan: &PlanStackResponse) -> bool {
    // A name may contain dots, so the longest that fits is the one.
    let owners = project.services.iter().filter_map(|service| {
        let key = note.key.strip_prefix("services.")?.strip_prefix(service.name.as_str())?;
        Some((service, if key.is_empty() { key } else { key.strip_prefix('.')? }))
    });
    let Some((service, key)) = owners.max_by_key(|(service, _)| service.name.len()) else {
        // It is about a network, or about a service that runs in the job of another.
        return plan.changes.iter().any(is_created);
    };
    let is_its_job =
        |change: &&StackChange| change.kind == "job" && change.name == service.spec.name.as_str();
    plan.changes.iter().filter(is_its_job).any(|change| is_created(change) || touches(diff(change), key))
}

/// Whether a diff changes the part of a service that `key` is in.
fn touches(diff: &[FieldDiff], key: &str) -> bool {
    let settings = diff.iter().filter(|field| !keys::is_content(&field.path));
    settings.map(|field| keys::in_file(field, &Value::Null, "").path).any(|path| part(&path) == part(key))
}

/// `volumes` for `volumes[0].source`, and `labels` for `deploy.labels.tier`.
fn part(key: &str) -> &str {
    key.trim_start_matches("deploy.").split(['.', '[']).next().unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::PlanJobResponse;

    use super::*;

    fn changed(path: &str) -> Vec<FieldDiff> {
        vec![FieldDiff { path: path.into(), ..FieldDiff::default() }]
    }

    #[test]
    fn a_note_on_a_mount_returns_only_when_the_mounts_change() {
        assert!(touches(&changed("containers.app.mounts[1].target"), "volumes[1]"));
        for path in ["containers.app.image", "containers.app.options.mountOptions[0].files.version"] {
            assert!(!touches(&changed(path), "volumes[1]"), "{path}");
        }
    }

    #[test]
    fn a_new_promise_affects_survival_and_a_new_image_does_not() {
        let plan = |action: StackAction, path| {
            let job = PlanJobResponse { diff: changed(path), ..PlanJobResponse::default() };
            let change = StackChange {
                kind: "job".into(),
                action: action.into(),
                plan: Some(job),
                ..Default::default()
            };
            PlanStackResponse { changes: vec![change], ..PlanStackResponse::default() }
        };
        assert!(affects_survival(&plan(StackAction::Update, "jobOptions.survive")));
        assert!(affects_survival(&plan(StackAction::Create, "name")));
        assert!(!affects_survival(&plan(StackAction::Update, "containers.app.image")));
    }
}
