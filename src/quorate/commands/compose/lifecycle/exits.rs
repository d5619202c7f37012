//! Follows the exits of several services.

use quorate_wire::api::Job;
use quorate_wire::api::lifecycle::{Exit, Exits, Since};

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::selection;
use crate::render::stack::container::narrow;
use crate::render::task;

/// One service, as it was last observed.
pub(crate) struct Watched {
    pub(crate) job: Job,
    /// Empty for the job's main container.
    pub(crate) container: String,
    pub(crate) exits: Exits,
}

impl Watched {
    pub(crate) const fn new(job: Job, since: Since) -> Self {
        Self { job, container: String::new(), exits: Exits::new(since) }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.exits.is_complete(&self.job)
    }
}

/// Reads the services again.
pub(crate) async fn refresh(context: &Context, stack: &Stack, all: &mut [Watched]) -> Result<(), Failure> {
    // The jobs are read first, so that one that has finished is never paired with older tasks.
    let jobs = selection::jobs(context, stack).await?;
    for watched in all {
        let name = &watched.job.name;
        match jobs.iter().find(|job| job.name == *name) {
            Some(job) => {
                let tasks = stack.tasks(context, name, true).await?.into_iter();
                let tasks: Vec<_> = tasks.map(|task| narrow(task, &watched.container)).collect();
                watched.exits.observe(job, &tasks);
                watched.job = job.clone();
            }
            None if watched.is_complete() && watched.exits.seen().next().is_some() => {}
            None => return Err(Failure::new(exit::ERROR, format!("job {name} was removed while waiting"))),
        }
    }
    Ok(())
}

/// Ends the command with the first exit code that is not 0.
pub(crate) fn conclude<'a>(
    context: &Context,
    exits: impl IntoIterator<Item = &'a Exit>,
) -> Result<(), Failure> {
    match exits.into_iter().find(|exit| exit.code != Some(0)) {
        None => Ok(()),
        Some(Exit { code: Some(code), .. }) => Err(Failure::silent(u8::try_from(*code).unwrap_or(u8::MAX))),
        Some(Exit { task: one, code: None }) => {
            let failure =
                Failure::new(exit::FAILED, format!("{} has ended without an exit code", task::name(one)));
            Err(failure.detail(task::summary(one, context.now())))
        }
    }
}
