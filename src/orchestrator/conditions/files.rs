//! Project files that were not delivered, because a container has changed them too. The service still works, so this is
//! only a warning.

use std::collections::BTreeSet;

use quorate_model::{Job, JobSpec, Task, TaskEventKind};
use quorate_state::{State, access::Permission};

use super::{Condition, Severity, Stack, command};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let conditions = stack.services.iter().filter_map(|service| {
        let message =
            format!("a container's version stays in place of {}", undelivered(stack.view, service.job)?);
        let remedy = remedy(stack, service.name, service.spec);
        let condition = Condition::new(Severity::Warning, "conflict", service.subject(), message, remedy);
        Some(condition.of(service).needs(Permission::ReadTask))
    });
    conditions.collect()
}

/// The paths that the job's current tasks did not get, as a list. Each new task tries them again.
pub(crate) fn undelivered(view: &State, job: &Job) -> Option<String> {
    let spec = job.spec().filter(|spec| spec.project_files().next().is_some())?;
    let current = || view.tasks_of(job.id).filter(|task| job.is_current(task.version));
    let newest = current().map(|task| task.id).max();
    // The runs of a batch are over, and the last one says how its files are.
    let counts = |task: &Task| task.is_live() || (spec.kind.is_batch() && Some(task.id) == newest);
    let events = current().filter(|task| counts(task)).flat_map(|task| task.status.events.iter());
    let conflicts = events.filter(|event| event.kind == TaskEventKind::Conflict);
    let paths: BTreeSet<&str> = conflicts.filter_map(|event| event.detail.as_deref()).collect();
    (!paths.is_empty()).then(|| Vec::from_iter(paths).join(", "))
}

fn remedy(stack: &Stack<'_>, service: &str, spec: &JobSpec) -> String {
    let mounts = spec.containers.values().flat_map(|container| &container.options.mount_options);
    let whole = mounts.filter_map(|mount| {
        let files = mount.files.as_ref().filter(|files| files.path.is_empty())?;
        Some(format!("{} is at {}", files.source, mount.target))
    });
    let places = Vec::from_iter(whole).join(", ");
    let places = if places.is_empty() { places } else { format!(" ({places})") };
    // The namespace must precede the container's command.
    let exec = command(stack.namespace.as_str(), &format!("compose -p {}", stack.name));
    let restart = stack.command(&format!("job restart {}", spec.name));
    format!(
        "move the container's file aside with {exec} exec {service} mv FILE FILE.old{places}, or make it equal to the \
         project's; then run {restart}. Change a database only through its own tools"
    )
}
