//! Keeps work that grows with the number of tasks from holding up an async worker.
//!
//! Those workers also receive agents' heartbeats and run the proposer. Reading a million tasks takes a tenth of a
//! second, and freeing them longer.

use quorate_model::JobId;
use quorate_state::State;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::Semaphore,
};

/// Fewer tasks than this are read in less time than it takes to relieve a worker.
const LARGE: usize = 10_000;

/// Listings and the counts of a job. The limit keeps readers from taking all cores of the process.
pub(crate) static LISTINGS: Pool = Pool(Semaphore::const_new(2));
/// Summaries of the whole cluster, which must not wait behind those.
pub(crate) static SUMMARIES: Pool = Pool(Semaphore::const_new(2));

/// Large scans that take turns.
pub(crate) struct Pool(Semaphore);

impl Pool {
    /// Runs `scan`. A small one runs at once.
    pub(crate) async fn run<T>(&self, is_large: bool, scan: impl FnOnce() -> T) -> T {
        if !is_large || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            return scan();
        }
        // The semaphore is never closed.
        let _permit = self.0.acquire().await;
        // Unlike a spawned scan, this one can borrow, and sees the caller's identity.
        tokio::task::block_in_place(scan)
    }
}

/// Whether a scan of all tasks is large.
pub(crate) fn is_large(view: &State) -> bool {
    view.task_count() > LARGE
}

/// Whether a scan of the tasks of these jobs is large.
pub(crate) fn are_large(view: &State, jobs: impl IntoIterator<Item = JobId>) -> bool {
    is_large(view) && jobs.into_iter().flat_map(|job| view.tasks_of(job)).nth(LARGE).is_some()
}

/// Drops a view that may hold the last reference to many objects.
pub(crate) fn release(view: State) {
    if is_large(&view)
        && let Ok(runtime) = Handle::try_current()
    {
        drop(runtime.spawn_blocking(move || drop(view)));
    }
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, sync::mpsc::sync_channel};

    use quorate_base::{
        tasks::{TaskGroup, TaskKind},
        time::Timestamp,
    };
    use quorate_model::{JobKind, JobVersion, Slot};
    use quorate_state::{Command, NewTasks, lab};
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_only_worker_goes_on_during_a_large_scan() {
        let mut lab = lab::Lab::new();
        let count = LARGE as u32 + 1;
        let job = lab.job(lab::spec("web", JobKind::Service { replicas: count }).unwrap()).unwrap();
        let groups = vec![NewTasks { first: Slot(0), count, attempt: 0, not_before: Timestamp::EPOCH }];
        lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();

        let is_large = are_large(&lab.state, [job]);
        assert!(!are_large(&lab.state, [JobId(job.0 + 1)]));
        let (begin, begun) = oneshot::channel();
        let (send, sent) = sync_channel(1);
        let (end, ended) = oneshot::channel();
        let group = TaskGroup::new("test", |_| {});
        group.spawn(TaskKind::critical("scan"), async move {
            let scan = move || {
                begin.send(()).unwrap();
                sent.recv()
            };
            end.send(LISTINGS.run(is_large, scan).await).unwrap();
            Ok::<(), Infallible>(())
        });
        begun.await.unwrap();
        group.spawn(TaskKind::critical("other"), async move { send.send(()) });
        assert_eq!(ended.await, Ok(Ok(())));
    }
}
