//! The threads that serve client connections.
//!
//! Each has a runtime of its own, so a request and its backend connection stay on one core. On a shared runtime, their tasks
//! wake other threads and move between them.

use std::{io, num::NonZeroUsize, sync::Arc, thread::available_parallelism};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

/// Identifies a worker within its gateway.
pub(crate) type WorkerId = usize;

/// One thread. Each of its client connections holds a reference.
pub(crate) struct Worker {
    pub(crate) id: WorkerId,
    pub(crate) runtime: Handle,
    /// Dropping it ends the thread.
    _stop: oneshot::Sender<()>,
}

impl Worker {
    fn start(id: WorkerId) -> io::Result<Self> {
        // This scheduler runs tasks in the order of their wake-ups, so that requests go to their backends in batches.
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let worker = Self { id, runtime: runtime.handle().clone(), _stop: stop };
        quorate_base::tasks::spawn_thread("gateway", move || runtime.block_on(stopped))?;
        Ok(worker)
    }
}

/// One worker for each core.
pub(crate) struct Workers(Vec<Arc<Worker>>);

impl Workers {
    pub(crate) fn start() -> io::Result<Self> {
        let count = available_parallelism().map_or(1, NonZeroUsize::get);
        (0..count).map(|id| Worker::start(id).map(Arc::new)).collect::<io::Result<_>>().map(Self)
    }

    /// The worker with the fewest client connections.
    pub(crate) fn least_busy(&self) -> Option<Arc<Worker>> {
        self.0.iter().min_by_key(|worker| Arc::strong_count(worker)).cloned()
    }
}
