//! The wait of `compose up -d`: until the containers have started, as Docker Compose waits.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_wire::api::ListTasksRequest;
use quorate_wire::api::start::{Progress, follow_dependencies, progress};

use super::deployed::Stack;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::commands::job::warn;
use crate::render::task;
use crate::render::words::printable;

const POLL: Duration = Duration::from_millis(200);
/// The exit code for a service that has failed.
const FAILED: u8 = 4;

/// Waits until the jobs have started these versions. Returns whether all have; the others have a warning.
pub(super) async fn wait(
    context: &Context,
    stack: &Stack,
    versions: &BTreeMap<String, u32>,
) -> Result<bool, Failure> {
    let deadline = context.clock.monotonic().saturating_add(context.wait_timeout());
    loop {
        let jobs = stack.jobs(context, &[]).await?;
        let mut all = BTreeMap::new();
        for job in &jobs {
            let request = ListTasksRequest {
                namespace: stack.namespace.clone(),
                job: job.name.clone(),
                include_ended: true,
                ..ListTasksRequest::default()
            };
            let tasks = if job.converged { Vec::new() } else { pages::tasks(context, request).await?.tasks };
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
                failures
                    .push(Failure::new(FAILED, format!("job {name} did not start")).detail(printable(&why)));
                continue;
            }
        };
        is_complete = false;
        warn(&context.global, &format!("job {name} has not started yet: {}", printable(&why)));
    }
    Failure::of_all(failures).map_or(Ok(is_complete), Err)
}
