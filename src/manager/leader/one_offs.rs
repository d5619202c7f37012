//! Purges the one-off jobs whose clients have disappeared (ADR 0048).
//!
//! Which jobs need a client is in their specs. A new leader counts from zero, so every client has the whole time to find it.

use std::time::Duration;

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::{Job, Task, TaskState, Term};
use quorate_state::{Command, State, one_shot};
use tracing::{debug, info};

use crate::{
    agents::absences::Absences,
    core::{Core, proposer::WriteError},
    leader::actor,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// 30 seconds: a client needs up to 10 to give up on a silent manager, and may then try another silent one.
const MAX_MISSED_CHECKS: u32 = 15;

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, absences: Absences, group: &TaskGroup) {
    group.spawn(TaskKind::critical("one-off jobs"), run(core.clone(), term, absences));
}

async fn run(core: Core, term: Term, absences: Absences) -> Result<(), WriteError> {
    loop {
        core.tick(CHECK_INTERVAL).await;
        let view = core.node.view();
        let attended = view.jobs().filter(|job| needs_client(&view, job)).map(|job| job.id).collect();
        for id in absences.check(attended, MAX_MISSED_CHECKS) {
            let Some(job) = view.job(id) else { continue };
            let namespace = job.namespace.clone();
            let name = job.name.clone();
            let purge = Command::DeleteJob { namespace, name, purge: true, expect: Some(job.edited) };
            match core.proposer.submit_fenced(actor(&core.name), term, purge).await {
                Ok(_) => info!(job = job.key(), "purging a one-off job whose client has disappeared"),
                Err(error @ WriteError::Stopped) => return Err(error),
                Err(error) => debug!(%error, job = job.key(), "purge postponed"),
            }
        }
    }
}

/// Whether a job is to be removed with its client, or cannot start without one.
fn needs_client(view: &State, job: &Job) -> bool {
    let one_off = job.spec().and_then(|spec| spec.task_options.one_off.as_ref());
    let Some(one_off) = one_off.filter(|one_off| one_off.attach) else { return false };
    // A silent node may have started the task without being able to report it.
    let may_have_started = |task: &Task| task.status.state >= TaskState::Running || view.is_lost(task);
    let is_waiting = || job.status.wants_tasks() && !view.tasks_of(job.id).any(|task| may_have_started(task));
    // Its client is no longer attached, but waits to learn whether the standby copies have got the writes.
    let is_awaited = one_shot::is_unconfirmed(view, job);
    job.status != quorate_model::JobStatus::Purging && !is_awaited && (one_off.remove || is_waiting())
}
