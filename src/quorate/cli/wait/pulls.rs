//! Image pull progress, which agents report only to the leader.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use quorate_base::Mono;
use quorate_wire::api::{ListUsageRequest, TaskState};
use quorate_wire::common::TaskProgress;

use crate::cli::context::Context;
use crate::render::progress::Observation;

/// Polling interval while tasks are preparing.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval after a failed request.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Pulls {
    known: Vec<TaskProgress>,
    next: Mono,
}

impl Pulls {
    pub(crate) fn new(now: Mono) -> Self {
        Self { known: Vec::new(), next: now }
    }

    /// Polls if due and a task is preparing. Errors are ignored.
    pub(crate) async fn ask(&mut self, context: &Context, observed: &Observation) {
        let preparing = observed.tasks.iter().filter(|task| task.state() == TaskState::Preparing);
        let nodes: BTreeSet<&str> = preparing.map(|task| task.node.as_str()).collect();
        if nodes.is_empty() {
            self.known.clear();
            return;
        }
        let now = context.clock.monotonic();
        if now < self.next {
            return;
        }
        let node = if nodes.len() == 1 { nodes.into_iter().collect() } else { String::new() };
        let asked = context.client.with_deadline(POLL_INTERVAL).list_usage(ListUsageRequest { node }).await;
        let wait = if asked.is_ok() { POLL_INTERVAL } else { RETRY_INTERVAL };
        self.known = asked.map_or_else(
            |_| Vec::new(),
            |response| response.nodes.into_iter().flat_map(|node| node.progress).collect(),
        );
        self.next = context.clock.monotonic().saturating_add(wait);
    }

    /// Adds pull progress to a job's tasks.
    pub(crate) fn within<'a>(&self, observed: &'a Observation) -> Cow<'a, Observation> {
        if self.known.is_empty() {
            Cow::Borrowed(observed)
        } else {
            Cow::Owned(observed.busy_with(&self.known))
        }
    }
}
