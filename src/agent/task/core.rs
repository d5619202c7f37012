//! The state that the worker, the runners, the relays and the session share.

use quorate_base::sync::lock;
use quorate_base::{Clock, Rng};
use quorate_model::{NodeFacts, TaskId, TaskStatus};
use quorate_runtime::set::Runtimes;

use crate::files::Files;
use crate::network::Network;
use crate::secrets::Secrets;
use crate::task::clone_marker::CloneMarker;
use crate::task::console::Consoles;
use crate::task::lease::Lease;
use crate::task::ledger::Ledger;
use crate::task::orphans::Orphans;
use crate::task::prepared::Prepared;
use crate::task::reporter::Reporter;
use crate::volumes::Volumes;

/// Each agent start gets a range of this many bits for report sequence numbers.
const SEQ_BITS: u32 = 20;

/// State shared by all parts of an agent.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) ledger: Ledger,
    pub(crate) reporter: Reporter,
    pub(crate) runtimes: Runtimes,
    pub(crate) lease: Lease,
    pub(crate) orphans: Orphans,
    pub(crate) consoles: Consoles,
    pub(crate) prepared: Prepared,
    pub(crate) secrets: Secrets,
    pub(crate) network: Network,
    pub(crate) clone_marker: CloneMarker,
    /// `None` without the Docker runtime.
    pub(crate) volumes: Option<Volumes>,
    /// `None` without a data directory.
    pub(crate) files: Option<Files>,
    pub(crate) clock: Clock,
    /// The node facts at startup, for runtime variables.
    pub(crate) facts: NodeFacts,
    pub(crate) rng: std::sync::Mutex<Rng>,
    /// Starts of this agent so far.
    pub(crate) starts: u64,
    /// Its admin port, `host:port`, once it has one.
    pub(crate) admin: std::sync::OnceLock<String>,
    /// Its admin routes, for calls that a manager relays.
    pub(crate) admin_routes: std::sync::OnceLock<axum::Router>,
}

impl Core {
    /// The sequence number of a task's next report. A killed agent may have sent more reports than its ledger
    /// records, so each start skips to a new range.
    pub(crate) fn next_seq(&self, last: u64) -> u64 {
        last.saturating_add(1).max(self.starts.checked_shl(SEQ_BITS).unwrap_or(u64::MAX))
    }

    /// Changes and reports the status of a task that has not ended. `change` must leave its state alone.
    pub(crate) fn amend(&self, task: TaskId, change: impl FnOnce(TaskStatus) -> TaskStatus) {
        self.ledger.change_if(|contents| {
            let Some(entry) = contents.tasks.get_mut(&task) else { return ((), false) };
            let status = &mut entry.record.status;
            let amended = change(status.clone());
            if status.state.is_terminal() || amended == *status {
                return ((), false);
            }
            *status = TaskStatus { seq: self.next_seq(status.seq), ..amended };
            self.reporter.report(task, status.clone());
            ((), true)
        });
    }

    pub(super) fn forget(&self, task: TaskId) {
        self.ledger.change(|contents| contents.tasks.remove(&task));
        self.reporter.acknowledge(task, u64::MAX);
        self.consoles.remove(task);
        tracing::info!(%task, "task removed");
    }

    /// An independent stream of randomness.
    pub(crate) fn fork(&self, purpose: &str) -> Rng {
        lock(&self.rng).fork(purpose)
    }
}
