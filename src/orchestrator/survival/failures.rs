//! The failures of a service that waiting does not fix, although the cluster keeps trying.

use quorate_base::time::Timestamp;
use quorate_model::{Job, dependency::start_order};
use quorate_state::State;
use quorate_wire::api::verdict::reason;

use super::gap::{Gap, Kind};
use crate::conditions::verdict_on_job;

/// The gap of a job whose tasks fail, with the remedy that its status has.
pub(super) fn of_job(view: &State, job: &Job, now: Timestamp) -> Option<Gap> {
    let status = verdict_on_job(view, job, 0, now)?;
    let message = match status.reason.as_str() {
        reason::CANNOT_START => "its task cannot start",
        reason::RESTARTING => "its task has crashed",
        reason::CRASH_LOOP => "its task keeps failing",
        reason::UNHEALTHY => "its task fails its health check",
        reason::EXITED => "its task has exited",
        reason::DEPLOYMENT_FAILED => "its deployment has failed",
        _ => return None,
    };
    Some(Gap::fatal(Kind::Tasks, message, "").needing(status.remedy))
}

/// Gives the gap of a job that lacks a dependency the remedy of the failure behind that, if there is one.
pub(super) fn with_cause(gap: Gap, view: &State, job: &Job, now: Timestamp) -> Gap {
    let dependencies = |id| {
        let spec = view.job(id).and_then(|job| job.spec());
        let names = spec.into_iter().flat_map(|spec| &spec.job_options.depends_on);
        names.filter_map(|one| Some(view.job_named(&job.namespace, &one.job.parse().ok()?)?.id))
    };
    let mut needed = start_order([job.id], dependencies).into_iter().filter(|id| *id != job.id);
    match needed.find_map(|id| of_job(view, view.job(id)?, now)) {
        Some(cause) => gap.needing(cause.remedy),
        None => gap,
    }
}
