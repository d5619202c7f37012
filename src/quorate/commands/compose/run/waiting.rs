//! Shows what a one-off job waits for, and notices when it never will start.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_wire::api::start::{Progress, follow_dependencies, one_off_progress, progress};
use quorate_wire::api::{GetJobRequest, Job, ListTasksRequest, Task, TaskState};

use super::submit::Submitted;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::wait::display::Display;
use crate::render::task;
use crate::render::words::printable;

const POLL: Duration = Duration::from_millis(200);
/// A quicker start shows no progress.
pub(super) const SILENT: Duration = Duration::from_secs(2);

/// Waits until the job's task has started. Pulling its image has no time limit.
pub(super) async fn until_started(context: &Context, submitted: &Submitted) -> Result<(), Failure> {
    let name = &submitted.job.name;
    let began = context.clock.monotonic();
    let mut display = Display::new(context);
    let mut shown = String::new();
    loop {
        context.clock.sleep(POLL).await;
        let waited = context.clock.monotonic().since(began);
        let Survey { mut all, waiting_for, tasks } = match survey(context, submitted).await {
            Ok(survey) => survey,
            // The task may start at any moment, and must not be given up for an election.
            Err(failure) if failure.missing.is_none() && waited < context.wait_timeout() => continue,
            Err(failure) => return Err(failure),
        };
        let activity = match all.remove(name) {
            Some(Progress::Failed(why)) => return Err(with_causes(not_started(&why), all)),
            Some(Progress::Stalled(why)) => why,
            Some(Progress::Starting) if !waiting_for.is_empty() => format!("waiting for {waiting_for}"),
            Some(Progress::Starting) => tasks.last().map(|one| one.reason.clone()).unwrap_or_default(),
            Some(Progress::Started | Progress::Unhealthy) | None => return Ok(()),
        };
        let has_node = tasks.iter().any(|one| one.state() > TaskState::Assigned && !one.node_down);
        if !has_node && waited >= context.wait_timeout() {
            let failure = Failure::new(
                exit::UNAVAILABLE,
                format!("the command has not started: {}", printable(&activity)),
            );
            return Err(with_causes(failure, all).hint("increase --timeout"));
        }
        // Whole lines, because the command's output may follow at any moment.
        if waited >= SILENT && !activity.is_empty() && activity != shown {
            display.note(context, &printable(&activity));
            shown = activity;
        }
    }
}

/// The failure of a task whose program never ran, with the exit code of Docker Compose.
pub(super) fn not_started(why: &str) -> Failure {
    Failure::new(exit::ERROR, format!("the command did not start: {}", printable(why)))
}

/// The state of a one-off job.
struct Survey {
    /// Its progress, and that of its dependencies while it waits for them.
    all: BTreeMap<String, Progress>,
    waiting_for: String,
    tasks: Vec<Task>,
}

async fn survey(context: &Context, submitted: &Submitted) -> Result<Survey, Failure> {
    let (own, tasks) = read(context, submitted, &submitted.job.name).await?;
    let mut all = BTreeMap::from([(own.name.clone(), one_off_progress(&own, &tasks, task::name))]);
    let waiting_for = own.waiting_for.join(", and for ");
    let mut jobs = vec![own];
    for name in submitted.dependencies.iter().filter(|_| !waiting_for.is_empty()) {
        let (job, tasks) = read(context, submitted, name).await?;
        // Earlier versions may have failed to start, and have been corrected since.
        all.insert(name.clone(), progress(&job, job.version, &tasks, task::name));
        jobs.push(job);
    }
    follow_dependencies(&jobs, &mut all);
    Ok(Survey { all, waiting_for, tasks })
}

pub(super) async fn read(
    context: &Context,
    submitted: &Submitted,
    job: &str,
) -> Result<(Job, Vec<Task>), Failure> {
    let namespace = submitted.job.namespace.clone();
    let request = GetJobRequest { namespace: namespace.clone(), name: job.to_owned(), ..Default::default() };
    let found = context.client.get_job(request).await?.job.unwrap_or_default();
    let request =
        ListTasksRequest { namespace, job: job.to_owned(), include_ended: true, ..Default::default() };
    Ok((found, pages::tasks(context, request).await?.tasks))
}

fn with_causes(failure: Failure, dependencies: BTreeMap<String, Progress>) -> Failure {
    dependencies.into_iter().fold(failure, |failure, (job, progress)| match progress {
        Progress::Failed(why) | Progress::Stalled(why) => {
            failure.detail(format!("{job}: {}", printable(&why)))
        }
        Progress::Unhealthy => failure.detail(format!("{job} has failed or is unhealthy")),
        Progress::Starting | Progress::Started => failure,
    })
}
