//! Puts assignments into effect, apart from the session that received them.
//!
//! Applying waits for the disk and the runtime. The session keeps reading meanwhile, so that lease grants and
//! acknowledgements arrive, and what it receives is merged into one change. The end of a session interrupts nothing.

use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;
use tokio::sync::{Notify, watch};

use crate::task::ledger::{Change, Ledger};
use crate::task::worker::{Changes, Worker};

/// The set identity reported in heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Applied {
    pub(super) number: u64,
    pub(super) hash: u64,
}

#[derive(Debug)]
struct Pending {
    /// `None` if the set only got a new number.
    changes: Option<Changes>,
    results_in: Applied,
    sender: Sender,
}

/// The session that submits changes.
#[derive(Debug, Clone)]
pub(super) struct Sender {
    /// The ledger change with its leader's fence.
    fence: Change,
    applied: watch::Sender<Applied>,
}

impl Sender {
    /// The receiver gets each set of this session once it is applied.
    pub(super) fn new(fence: Change) -> (Self, watch::Receiver<Applied>) {
        let (applied, receiver) = watch::channel(Applied::default());
        (Self { fence, applied }, receiver)
    }
}

/// The changes that wait to be applied.
#[derive(Debug, Default)]
pub(super) struct Applier {
    pending: Mutex<Option<Pending>>,
    submitted: Notify,
    /// Held while changes are applied.
    busy: tokio::sync::Mutex<()>,
}

impl Applier {
    pub(super) fn submit(&self, sender: &Sender, changes: Option<Changes>, results_in: Applied) {
        let mut pending = lock(&self.pending);
        let earlier = pending.take().and_then(|earlier| earlier.changes);
        let changes = earlier.into_iter().chain(changes).reduce(Changes::followed_by);
        *pending = Some(Pending { changes, results_in, sender: sender.clone() });
        self.submitted.notify_one();
    }

    /// Drops the changes that wait, and waits for those that are being applied.
    pub(super) async fn discard(&self) {
        *lock(&self.pending) = None;
        drop(self.busy.lock().await);
    }

    /// Applies changes until cancelled.
    pub(super) async fn run(&self, ledger: &Ledger, worker: &Arc<Worker>) {
        loop {
            self.submitted.notified().await;
            let _busy = self.busy.lock().await;
            let Some(Pending { changes, results_in, sender }) = lock(&self.pending).take() else { continue };
            // After a restart, the agent must not follow a leader older than the one whose assignments it runs.
            ledger.durable(sender.fence).await;
            if let Some(changes) = changes {
                Box::pin(worker.apply(changes)).await;
            }
            sender.applied.send_replace(results_in);
        }
    }
}
