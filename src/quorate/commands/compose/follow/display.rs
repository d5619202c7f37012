//! The progress of a stack on standard error: a table on a terminal, and otherwise a line for each change.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::Client;
use quorate_wire::api::{
    GetJobRequest, ListTasksRequest, ServiceVerdict, StackOperation, StackServiceStatus,
};
use quorate_wire::common::ResponseMeta;

use super::Follow;
use super::step::{Goal, Row, Step};
use crate::cli::context::Context;
use crate::cli::wait::display::{Display, succeeded};
use crate::cli::watch::feed::leader_change;
use crate::commands::compose::deployed::Stack;
use crate::commands::job::warn;
use crate::render::progress::Observation;
use crate::render::style::Tint;
use crate::render::words::printable;

/// How long the details for the log may delay the wait.
const LOG_LIMIT: Duration = Duration::from_secs(2);

pub(super) struct Progress {
    display: Display,
    leader: String,
    /// How many of the operation's notes have been shown.
    notes: usize,
    /// The same for its warnings.
    warnings: usize,
    /// The log of each job, and the status that its last line was written for.
    logs: BTreeMap<String, (Display, StackServiceStatus)>,
}

impl Progress {
    pub(super) fn new(context: &Context, is_quiet: bool) -> Self {
        let display = if is_quiet { Display::Quiet } else { Display::new(context) };
        Self { display, leader: String::new(), notes: 0, warnings: 0, logs: BTreeMap::new() }
    }

    /// Takes in the metadata of a response, and says if the leader has changed.
    pub(super) fn observe(&mut self, context: &Context, meta: Option<&ResponseMeta>) {
        context.observe(meta);
        if let Some(change) = meta.and_then(|meta| leader_change(&mut self.leader, &meta.leader)) {
            self.display.note(context, &change);
        }
    }

    pub(super) async fn show(&mut self, context: &Context, stack: &Stack, follow: &Follow, rows: &[Row<'_>]) {
        let mut awaited: Vec<String> =
            follow.removed.iter().map(|job| format!("{job} to be removed")).collect();
        if let Some(operation) = &follow.operation {
            self.show_news(context, operation);
            awaited.extend(operation.waiting_for.iter().map(|what| printable(what)));
        }
        let waiting = (!awaited.is_empty()).then(|| format!("waiting for {}", awaited.join(", ")));
        let mut rows = rows.to_vec();
        // A service that was up before the command needs no line.
        rows.retain(|(service, step)| {
            *step != Step::Done
                || follow.versions.contains_key(&service.job)
                || self.logs.contains_key(&service.job)
        });
        if !matches!(self.display, Display::Log { .. }) {
            self.display.frame(context, table(context, rows).into_iter().chain(waiting).collect());
            return;
        }
        if let Some(waiting) = waiting {
            self.display.line(context, waiting);
        }
        let mut changed = Vec::new();
        for (service, _) in rows {
            let is_logged = self.logs.get(&service.job).is_some_and(|(_, logged)| logged == service);
            if follow.goal != Goal::Started && service.container.is_empty() && !is_logged {
                changed.push(service);
            }
        }
        self.log(context, stack, &changed).await;
    }

    fn show_news(&mut self, context: &Context, operation: &StackOperation) {
        if operation.notes.len() > self.notes || operation.warnings.len() > self.warnings {
            // The table is drawn again below them.
            self.display.frame(context, Vec::new());
        }
        for warning in operation.warnings.iter().skip(self.warnings) {
            warn(&context.global, &printable(warning));
        }
        for note in operation.notes.iter().skip(self.notes) {
            succeeded(context, &printable(note));
        }
        self.notes = operation.notes.len();
        self.warnings = operation.warnings.len();
    }

    /// Logs a change as `quorate run` does. Programs parse these records, which have fields of the job and its tasks.
    async fn log(&mut self, context: &Context, stack: &Stack, services: &[&StackServiceStatus]) {
        let client = context.client.with_deadline(LOG_LIMIT);
        let reads = services.iter().map(|service| observe_job(&client, stack, &service.job));
        for (service, observed) in services.iter().zip(join_all(reads).await) {
            let Some(observed) = observed else { continue };
            let empty = || (Display::new(context), StackServiceStatus::default());
            let (log, logged) = self.logs.entry(service.job.clone()).or_insert_with(empty);
            let is_verifying =
                service.verdict() == ServiceVerdict::Started && observed.unsettled().is_empty();
            log.show(context, &observed, is_verifying, Duration::ZERO);
            logged.clone_from(service);
        }
    }
}

async fn observe_job(client: &Client, stack: &Stack, name: &str) -> Option<Observation> {
    let namespace = stack.namespace.clone();
    let job = GetJobRequest { namespace: namespace.clone(), name: name.to_owned(), read: None };
    let tasks = ListTasksRequest { namespace, job: name.to_owned(), ..Default::default() };
    let (response, page) = tokio::try_join!(client.get_job(job), client.list_tasks(tasks)).ok()?;
    Some(Observation { job: response.job?, tasks: page.tasks })
}

/// One line for each service. If the terminal is too short, finished services give way.
fn table(context: &Context, mut rows: Vec<Row<'_>>) -> Vec<String> {
    let style = context.global.style();
    let height =
        terminal_size::terminal_size_of(std::io::stderr()).map_or(24, |(_, height)| usize::from(height.0));
    let room = height.saturating_sub(3);
    if rows.len() > room {
        rows.sort_by_key(|(_, step)| *step == Step::Done);
    }
    let width = rows.iter().map(|(service, _)| service.name.len()).max().unwrap_or(0);
    let line = |(service, step): &Row<'_>| {
        let sign = match step {
            Step::Done => style.good("✔"),
            Step::Failed(_) => style.tint(Tint::Bad, "✘"),
            Step::Pending | Step::Blocked | Step::Deferred => style.dim("…"),
        };
        let text = if service.message.is_empty() { &service.status } else { &service.message };
        format!("{sign} {:<width$}  {}", printable(&service.name), printable(text))
    };
    let more = (rows.len() > room).then(|| format!("  and {} more", rows.len() - room));
    rows.iter().take(room).map(line).chain(more).collect()
}
