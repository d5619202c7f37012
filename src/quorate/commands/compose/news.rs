//! Decides which notes a plan gives a reason to show. A note that every `up` repeats is soon no longer read.

use quorate_compose::{Diagnostic, Project};
use quorate_wire::api::{FieldDiff, Job, JobStatus, PlanStackResponse, StackAction, StackChange};
use serde_json::Value;

use crate::render::stack::keys;

/// How the paths begin of the fields of a job that decide what the loss of a machine does to it.
const SURVIVAL_FIELDS: [&str; 11] = [
    "type",
    "service.replicas",
    "placement.",
    "volumes.",
    "jobOptions.placement.",
    "jobOptions.survive",
    "jobOptions.failoverTime",
    "jobOptions.standby.",
    "jobOptions.onNodeLoss.",
    "jobOptions.sharedPaths",
    "jobOptions.scratchPaths",
];

fn decides_survival(field: &FieldDiff) -> bool {
    let marks_data = field.path.contains(".mountOptions[") && field.path.ends_with("].holdsData");
    marks_data || SURVIVAL_FIELDS.iter().any(|start| field.path.starts_with(start))
}

fn jobs(plan: &PlanStackResponse) -> impl Iterator<Item = &StackChange> {
    plan.changes.iter().filter(|change| change.kind == "job")
}

fn is_created(change: &StackChange) -> bool {
    change.action() == StackAction::Create
}

fn diff(change: &StackChange) -> &[FieldDiff] {
    change.plan.as_ref().map_or(&[], |plan| &plan.diff)
}

/// Whether the plan changes what the loss of a machine would do.
pub(super) fn affects_survival(plan: &PlanStackResponse) -> bool {
    jobs(plan).any(|change| is_created(change) || diff(change).iter().any(decides_survival))
}

/// The jobs that the plan creates or gives other volumes.
pub(super) fn jobs_with_new_volumes(plan: &PlanStackResponse) -> Vec<String> {
    let has_new_volumes = |change: &&StackChange| {
        is_created(change) || diff(change).iter().any(|field| part(&field.path) == "volumes")
    };
    jobs(plan).filter(has_new_volumes).map(|change| change.name.clone()).collect()
}

/// Whether every job of the file had converged or completed when the plan was made.
pub(super) fn was_healthy(plan: &PlanStackResponse) -> bool {
    let is_in_file =
        |change: &&StackChange| !matches!(change.action(), StackAction::Orphan | StackAction::Remove);
    let is_healthy = |job: &Job| {
        // A crash loop converges during each of its short runs.
        let crash_loops = job.counts.is_some_and(|counts| counts.crash_looping > 0);
        let is_up = job.status() == JobStatus::Active && job.converged && !crash_loops;
        is_up || job.status() == JobStatus::Complete
    };
    jobs(plan).filter(is_in_file).all(|change| change.job.as_ref().is_some_and(is_healthy))
}

/// Whether the plan creates or changes what a note is about.
pub(super) fn is_about_change(note: &Diagnostic, project: &Project, plan: &PlanStackResponse) -> bool {
    // A name may contain dots, so the longest that fits is the one.
    let owners = project.services.iter().filter_map(|service| {
        let key = note.key.strip_prefix("services.")?.strip_prefix(service.name.as_str())?;
        Some((service, if key.is_empty() { key } else { key.strip_prefix('.')? }))
    });
    let owner = owners.max_by_key(|(service, _)| service.name.len());
    if note.is_repeated {
        // A service that runs in the job of another is not among the owners.
        let key = owner.map(|(_, key)| key).or_else(|| note.key.splitn(3, '.').nth(2)).unwrap_or_default();
        return plan.changes.iter().any(is_created) || jobs(plan).any(|change| touches(diff(change), key));
    }
    let Some((service, key)) = owner else {
        // It is about a network, or about a service that runs in the job of another.
        return plan.changes.iter().any(is_created);
    };
    let is_its_job = |change: &&StackChange| change.name == service.spec.name.as_str();
    jobs(plan).filter(is_its_job).any(|change| is_created(change) || touches(diff(change), key))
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
    use quorate_compose::{Options, load_text};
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

    /// A plan for one job, which belongs to no service of these tests.
    fn plan(action: StackAction, path: &str) -> PlanStackResponse {
        let job = PlanJobResponse { diff: changed(path), ..PlanJobResponse::default() };
        let change =
            StackChange { kind: "job".into(), action: action.into(), plan: Some(job), ..Default::default() };
        PlanStackResponse { changes: vec![change], ..PlanStackResponse::default() }
    }

    #[test]
    fn a_stack_that_was_only_created_or_has_not_converged_was_not_healthy() {
        for (action, status, converged, expected) in [
            (StackAction::Unchanged, JobStatus::Active, true, true),
            (StackAction::Unchanged, JobStatus::Complete, false, true),
            (StackAction::Unchanged, JobStatus::Stopped, true, false),
            (StackAction::Update, JobStatus::Active, false, false),
            (StackAction::Orphan, JobStatus::Active, false, true),
        ] {
            let mut plan = plan(action, "containers.app.image");
            plan.changes[0].job = Some(Job { status: status.into(), converged, ..Job::default() });
            assert_eq!(was_healthy(&plan), expected, "{action:?} {status:?}");
        }
    }

    #[test]
    fn a_remark_on_a_shared_line_returns_with_any_job() {
        let options = Options { project_name: Some("shop".to_owned()), ..Options::default() };
        let first = "services:\n  a: &base {image: a, mac_address: '02:42:ac:11:00:02'}\n";
        for (others, is_shared) in [("", false), ("  b: {<<: *base}\n", true)] {
            let project = load_text("compose.yaml", &format!("{first}{others}"), &options).unwrap();
            let remark = project.diagnostics.iter().find(|one| one.key.ends_with(".mac_address")).unwrap();
            let note = Diagnostic { key: "services.a.volumes[0]".into(), ..remark.clone() };
            let returns = |action, path: &str| is_about_change(&note, &project, &plan(action, path));
            assert_eq!(returns(StackAction::Create, "name"), is_shared);
            assert_eq!(returns(StackAction::Update, "containers.app.mounts[0].target"), is_shared);
            assert!(!returns(StackAction::Update, "containers.app.image"));
        }
    }

    #[test]
    fn the_paths_of_volumes_are_not_shown_again_for_a_new_image() {
        let count = |action, path: &str| jobs_with_new_volumes(&plan(action, path)).len();
        assert_eq!(count(StackAction::Create, "name"), 1);
        assert_eq!(count(StackAction::Update, "volumes.data.source"), 1);
        assert_eq!(count(StackAction::Update, "containers.app.image"), 0);
    }

    #[test]
    fn a_new_promise_affects_survival_and_a_new_image_does_not() {
        for path in [
            "jobOptions.survive",
            "jobOptions.sharedPaths[0]",
            "jobOptions.scratchPaths[1]",
            "containers.app.options.mountOptions[0].holdsData",
        ] {
            assert!(affects_survival(&plan(StackAction::Update, path)), "{path}");
        }
        assert!(affects_survival(&plan(StackAction::Create, "name")));
        assert!(!affects_survival(&plan(StackAction::Update, "containers.app.image")));
    }
}
