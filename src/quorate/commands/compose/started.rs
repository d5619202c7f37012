//! Waits for services that are starting: until their containers run, as `docker compose up -d` does, or until they are healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_model::JobSpec;
use quorate_wire::api::start::{Progress, follow_dependencies, progress};

use super::deployed::Stack;
use super::progress::POLL;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::group::Member;
use crate::commands::job::warn;
use crate::render::task;
use crate::render::words::printable;

/// How long a service without health checks must stay up. One that crashes on start is briefly running too.
const STABLE: Duration = Duration::from_millis(500);

/// How to wait for a job to be healthy.
pub(super) fn member(stack: &Stack, spec: &JobSpec, may_exit: bool) -> Member {
    let checked = spec.containers.values().any(|container| container.probes().next().is_some());
    Member {
        stable: if checked { Duration::ZERO } else { STABLE },
        may_exit,
        after: spec.job_options.depends_on.iter().map(|one| one.job.clone()).collect(),
        ..Member::settled(stack.key(spec.name.as_str()))
    }
}

/// Waits until the jobs have started these versions. Returns whether all have; the others have a warning.
/// The tasks with an ID in `earlier` had ended before this start, and do not count.
pub(super) async fn wait(
    context: &Context,
    stack: &Stack,
    versions: &BTreeMap<String, u32>,
    earlier: &BTreeSet<String>,
) -> Result<bool, Failure> {
    let deadline = context.clock.monotonic().saturating_add(context.wait_timeout());
    loop {
        let jobs = stack.jobs(context, &[]).await?;
        let mut all = BTreeMap::new();
        for job in &jobs {
            let mut tasks =
                if job.converged { Vec::new() } else { stack.tasks(context, &job.name, true).await? };
            tasks.retain(|task| !earlier.contains(&task.id));
            let version = versions.get(&job.name).copied().unwrap_or(0);
            all.insert(job.name.clone(), progress(job, version, &tasks, task::name));
        }
        follow_dependencies(&jobs, &mut all);
        all.retain(|job, _| versions.contains_key(job));
        let is_starting = all.values().any(|progress| *progress == Progress::Starting);
        if !is_starting || context.clock.monotonic() >= deadline {
            return conclude(context, stack, all);
        }
        context.clock.sleep(POLL).await;
    }
}

fn conclude(context: &Context, stack: &Stack, all: BTreeMap<String, Progress>) -> Result<bool, Failure> {
    let mut failures = Vec::new();
    let mut is_complete = true;
    for (job, progress) in all {
        let name = format!("{}/{job}", stack.namespace);
        let why = match progress {
            Progress::Started | Progress::Unhealthy => continue,
            Progress::Stalled(why) => why,
            Progress::Starting => "it needs longer than the time limit".to_owned(),
            Progress::Failed(why) => {
                failures.push(
                    Failure::new(exit::FAILED, format!("job {name} did not start")).detail(printable(&why)),
                );
                continue;
            }
        };
        is_complete = false;
        warn(&context.global, &format!("job {name} has not started yet: {}", printable(&why)));
    }
    Failure::of_all(failures).map_or(Ok(is_complete), Err)
}
