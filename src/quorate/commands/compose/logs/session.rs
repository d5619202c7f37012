//! Prints the logs of a stack whose services come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_base::Timestamp;
use quorate_wire::api::{Job, JobStatus, ReadLogsRequest, TaskCounts};

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::commands::compose::deployed::{Service, Stack, services_of};
use crate::commands::task::logs::{Followed, Log, Prefix, Range, print_history};
use crate::render::stack::is_one_off;

/// How often a followed stack is checked for services that have started.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// When the logs end.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Until {
    /// With the lines that exist.
    #[default]
    Now,
    /// Once no service can write more.
    AllEnded,
    /// When the caller stops waiting.
    Cancelled,
}

/// Which lines are shown, and how.
#[derive(Default)]
pub(super) struct Selection<'a> {
    /// Empty for all.
    pub(super) services: &'a [String],
    pub(super) range: Range,
    pub(super) until: Until,
    pub(super) index: Option<u32>,
    pub(super) include_ended: bool,
    pub(super) timestamps: bool,
    pub(super) no_prefix: bool,
}

/// The log of one container of a service.
struct Source {
    color: u32,
    is_open: bool,
    /// The job's etag and counts when the log was last opened. While they stay the same, it has nothing new.
    opened_for: (String, Option<TaskCounts>),
    resume_at: Option<Timestamp>,
}

pub(super) struct Session<'a> {
    context: &'a Context,
    stack: &'a Stack,
    selection: Selection<'a>,
    /// By label.
    sources: BTreeMap<String, Source>,
}

impl<'a> Session<'a> {
    pub(super) fn new(context: &'a Context, stack: &'a Stack, selection: Selection<'a>) -> Self {
        Self { context, stack, selection, sources: BTreeMap::new() }
    }

    pub(super) async fn print(mut self) -> Result<(), Failure> {
        let logs = self.open(&self.stack.services(self.context, self.selection.services).await?);
        if logs.is_empty() {
            return Err(Failure::new(exit::NOT_FOUND, format!("there is no stack {}", self.stack))
                .hint("quorate compose ls    list the stacks"));
        }
        self.follow(print_history(logs).await?).await
    }

    async fn follow(&mut self, logs: Vec<(String, Log<'a>)>) -> Result<(), Failure> {
        let Self { context, stack, .. } = *self;
        let follow = |(label, log): (String, Log<'a>)| async move { (label, Box::pin(log.follow()).await) };
        let discover = || async move {
            context.clock.sleep(DISCOVERY_INTERVAL).await;
            // The open logs report a lost cluster.
            stack.services(context, &[]).await.unwrap_or_default()
        };
        let mut open: FuturesUnordered<_> = logs.into_iter().map(follow).collect();
        let mut discovery = Box::pin(discover());
        let mut outcome = Ok(());
        while !open.is_empty() || self.selection.until == Until::Cancelled {
            tokio::select! {
                Some((label, Followed { result, resume_at })) = open.next() => {
                    self.close(&label, resume_at);
                    match result {
                        Err(failure) if failure.broken_pipe => return Err(failure),
                        // One unreadable log must not hide the others.
                        Err(failure) => {
                            say(&format!("{label}: {}", failure.message()));
                            outcome = outcome.and(Err(Failure::silent(failure.exit)));
                        }
                        Ok(()) => {}
                    }
                }
                mut services = &mut discovery => {
                    let names = self.selection.services;
                    services.retain(|service| names.is_empty() || names.contains(&service.name));
                    open.extend(self.open(&services).into_iter().map(follow));
                    discovery.set(discover());
                }
            }
        }
        outcome
    }

    /// The logs of these services that are new, or that have ended and may have more lines by now.
    fn open(&mut self, services: &[Service]) -> Vec<(String, Log<'a>)> {
        let Selection { range, timestamps, no_prefix, .. } = self.selection;
        let is_first = self.sources.is_empty();
        let shown =
            services.iter().filter(|one| !is_one_off(&one.job) || !self.selection.services.is_empty());
        let all: Vec<_> = shown.flat_map(containers).collect();
        let width = all.iter().map(|(label, ..)| label.len()).max().unwrap_or(0);
        let mut logs = Vec::new();
        for (label, job, container) in all {
            let opened_for = (job.etag.clone(), job.counts);
            let is_ending = matches!(job.status(), JobStatus::Stopped | JobStatus::Purging);
            let (color, resume_at) = match self.sources.get(&label) {
                Some(known) if known.is_open || is_ending || known.opened_for == opened_for => continue,
                Some(known) => (known.color, known.resume_at),
                None => {
                    // What the tail leaves out must not appear when the log is opened again.
                    let hides_history = is_first && range.has_tail();
                    (
                        u32::try_from(self.sources.len()).unwrap_or(0),
                        hides_history.then(|| self.context.now()),
                    )
                }
            };
            let prefix = Prefix {
                job: (!no_prefix).then(|| format!("{label:>width$}")),
                color: Some(color),
                timestamps,
            };
            let range = if is_first { range } else { range.rest(resume_at) };
            self.sources.insert(label.clone(), Source { color, is_open: true, opened_for, resume_at });
            logs.push((label, Log::new(self.context, self.request(job, container), range, prefix)));
        }
        logs
    }

    fn close(&mut self, label: &str, resume_at: Option<Timestamp>) {
        if let Some(source) = self.sources.get_mut(label) {
            source.is_open = false;
            source.resume_at = source.resume_at.max(resume_at);
        }
    }

    fn request(&self, job: &Job, container: String) -> ReadLogsRequest {
        let Selection { until, include_ended, index, .. } = self.selection;
        let request =
            ReadLogsRequest { follow: until != Until::Now, include_ended, container, ..Default::default() };
        match index {
            Some(index) => {
                ReadLogsRequest { task: format!("{}/{}[{}]", job.namespace, job.name, index - 1), ..request }
            }
            None => ReadLogsRequest { namespace: job.namespace.clone(), job: job.name.clone(), ..request },
        }
    }
}

/// The label, job and name of a service's container, and of its job's containers that are not services themselves.
fn containers(service: &Service) -> Vec<(String, &Job, String)> {
    let Service { name, job, container, .. } = service;
    let mut all = vec![(name.clone(), job, container.clone())];
    if !container.is_empty() {
        return all;
    }
    let services = services_of(std::slice::from_ref(job));
    for (key, spec) in job.spec.iter().flat_map(|spec| &spec.containers) {
        let is_main = spec.options.as_ref().is_none_or(|options| options.hook.is_empty());
        if !is_main && services.iter().all(|other| other.container != *key) {
            all.push((format!("{name}/{key}"), job, key.clone()));
        }
    }
    all
}
