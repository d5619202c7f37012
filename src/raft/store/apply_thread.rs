//! The thread that applies entries.
//!
//! An entry's size does not tell how long it takes: a few bytes can create thousands of tasks. So none is applied on
//! the thread that carries heartbeats and election timers.

use std::io;
use std::sync::Arc;

use openraft::storage::EntryResponder;
use quorate_base::tasks::spawn_worker;
use tokio::sync::{mpsc, oneshot};

use crate::store::state_machine::Published;
use crate::types::TypeConfig;

/// Consecutive entries, each with its proposer's channel if that is on this manager.
type Batch = Vec<EntryResponder<TypeConfig>>;

/// A handle to the thread, which ends when all are dropped.
#[derive(Debug, Clone)]
pub(super) struct ApplyThread(mpsc::Sender<(Batch, oneshot::Sender<io::Result<()>>)>);

impl ApplyThread {
    pub(super) fn start(published: Arc<Published>) -> io::Result<Self> {
        let (sender, mut batches) = mpsc::channel(1);
        let thread = Self(sender);
        spawn_worker("quorate-apply", async move {
            while let Some((batch, done)) = batches.recv().await {
                // Raft may have shut down meanwhile.
                let _ = done.send(apply(&published, batch));
            }
        })?;
        Ok(thread)
    }

    /// Returns once all entries are applied and published.
    pub(super) async fn apply(&self, batch: Batch) -> io::Result<()> {
        let panicked = || io::Error::other("the thread that applies entries panicked");
        let (done, result) = oneshot::channel();
        self.0.send((batch, done)).await.map_err(|_| panicked())?;
        result.await.map_err(|_| panicked())?
    }
}

fn apply(published: &Published, batch: Batch) -> io::Result<()> {
    for (entry, responder) in batch {
        let replies = published.apply_entry(&entry)?;
        // Responding from here saves the write a hop through Raft's thread.
        if let Some(responder) = responder {
            responder.send(replies);
        }
    }
    Ok(())
}
