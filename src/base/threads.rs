//! Dedicated threads for latency-sensitive work.
//!
//! A CPU-bound task delays the others on its Tokio runtime, so work with deadlines, such as Raft heartbeats,
//! runs in a [`Lane`].
//!
//! Such threads also raise their priority. That needs CAP_SYS_NICE or systemd's `LimitNICE=`; without it
//! they keep the normal priority.

use std::future::Future;
use std::io;
use std::sync::OnceLock;

use rustix::process::{getpriority_process, setpriority_process};

use tokio::runtime::{Builder, Handle, Runtime};

/// Workers take every second task from the global queue.
const SHARED_QUEUE: u32 = 2;

/// Nice offset of latency-sensitive threads: about nine times the normal CPU share.
const URGENT: i32 = -10;

/// The process's initial nice value. Must first be called from a normal-priority thread.
fn ordinary() -> i32 {
    static ORDINARY: OnceLock<i32> = OnceLock::new();
    *ORDINARY.get_or_init(|| getpriority_process(None).unwrap_or_default())
}

/// Raises the calling thread's priority, if permitted.
pub(crate) fn hurry() {
    let _refused = setpriority_process(None, ordinary().saturating_add(URGENT));
}

/// Resets a priority inherited from the parent thread.
pub(crate) fn take_turns() {
    let _refused = setpriority_process(None, ordinary());
}

/// A runtime builder with fair scheduling, used for all daemon runtimes.
///
/// A Tokio worker's local queue holds 256 tasks and overflows into a global queue, which a busy worker rarely
/// polls by default. With thousands of busy connections, some would starve for seconds and miss heartbeats.
#[must_use]
pub fn runtime_builder() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().global_queue_interval(SHARED_QUEUE);
    builder
}

/// A runtime with threads of its own. Its tasks end with it.
#[derive(Debug)]
pub struct Lane {
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl Lane {
    /// Starts `threads` high-priority threads called `name`.
    ///
    /// # Errors
    /// When the operating system refuses another thread.
    pub fn start(name: &str, threads: usize) -> io::Result<Self> {
        Self::with_priority(name, threads, hurry)
    }

    /// The same with the normal priority, for work that must not hold up the rest of the process.
    ///
    /// # Errors
    /// When the operating system refuses another thread.
    pub fn start_ordinary(name: &str, threads: usize) -> io::Result<Self> {
        Self::with_priority(name, threads, take_turns)
    }

    fn with_priority(name: &str, threads: usize, set_priority: fn()) -> io::Result<Self> {
        ordinary();
        let mut builder = runtime_builder();
        let runtime =
            builder.worker_threads(threads).thread_name(name).on_thread_start(set_priority).build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// The handle of its runtime.
    pub const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Runs `body` so that everything that it spawns, every socket and every timer that it makes belongs to this lane.
    pub fn within<T>(&self, body: impl FnOnce() -> T) -> T {
        let _here = self.handle.enter();
        body()
    }

    /// Runs `future` on the lane's threads; its caller waits on its own.
    ///
    /// # Errors
    /// When it panicked.
    pub async fn run<F>(&self, future: F) -> io::Result<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.handle.spawn(future).await.map_err(io::Error::other)
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        // Without waiting: it may be dropped on a thread that must not block.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Poll;

    use tokio::sync::oneshot;

    use super::*;
    use crate::{TaskGroup, TaskKind};

    #[test]
    fn each_of_very_many_busy_tasks_gets_its_turn() {
        const TASKS: usize = 2_000;
        const TURNS: usize = 100;
        let runtime = runtime_builder().worker_threads(1).build().unwrap();
        let turns: Arc<Vec<AtomicUsize>> = Arc::new((0..TASKS).map(|_| AtomicUsize::new(0)).collect());
        let all = Arc::new(AtomicUsize::new(0));
        // Each wakes itself again, as a connection does that always has something to read.
        let task = |number: usize| {
            let turns = turns.clone();
            let all = all.clone();
            std::future::poll_fn(move |context| {
                turns[number].fetch_add(1, Ordering::Relaxed);
                if all.fetch_add(1, Ordering::Relaxed) >= TASKS * TURNS {
                    return Poll::Ready(());
                }
                context.waker().wake_by_ref();
                Poll::Pending
            })
        };
        let tasks: Vec<_> = (0..TASKS).map(|number| runtime.spawn(task(number))).collect();
        runtime.block_on(async {
            for task in tasks {
                task.await.unwrap()
            }
        });
        let least = turns.iter().map(|turns| turns.load(Ordering::Relaxed)).min().unwrap();
        assert!(least > TURNS / 10, "of {TURNS} turns each, one task had {least}");
    }

    fn thread() -> String {
        std::thread::current().name().unwrap_or_default().to_owned()
    }

    #[tokio::test]
    async fn what_is_spawned_within_a_lane_runs_on_its_threads() {
        let lane = Lane::start("lane", 1).unwrap();
        assert_eq!(lane.run(async { thread() }).await.unwrap(), "lane");
        let group = TaskGroup::new("root", |_| ());
        let (tell, told) = oneshot::channel();
        let task = async move {
            let _gone = tell.send(thread());
            Ok::<(), Infallible>(())
        };
        lane.within(|| group.spawn(TaskKind::best_effort("task"), task));
        assert_eq!(told.await.unwrap(), "lane");
        assert_ne!(thread(), "lane");
    }

    #[tokio::test]
    async fn threads_with_deadlines_go_first_and_those_that_they_start_do_not() {
        let nice = || getpriority_process(None).unwrap();
        let lane = Lane::start("lane", 1).unwrap();
        let outside = nice();
        let started = move || crate::tasks::spawn_thread("ordinary", nice).unwrap().join().unwrap();
        let (urgent, started) = lane.run(async move { (nice(), started()) }).await.unwrap();
        assert_eq!((started, nice()), (outside, outside));
        let allowed =
            crate::tasks::spawn_thread("probe", move || setpriority_process(None, outside + URGENT));
        match allowed.unwrap().join().unwrap() {
            Ok(()) => assert_eq!(urgent, outside + URGENT),
            Err(_) => assert_eq!(urgent, outside, "the operating system refuses it"),
        }
    }

    #[tokio::test]
    async fn a_lane_goes_on_while_the_thread_outside_computes() {
        let lane = Lane::start("lane", 1).unwrap();
        let (tell, told) = std::sync::mpsc::sync_channel(1);
        let group = TaskGroup::new("root", |_| ());
        let task = async move { tell.send(()) };
        lane.within(|| group.spawn(TaskKind::best_effort("task"), task));
        // The only thread of the test's own runtime is held up here: a task on it could not run.
        told.recv().unwrap();
    }

    #[tokio::test]
    async fn a_panic_is_an_error_and_the_lane_goes_on() {
        let lane = Lane::start("lane", 1).unwrap();
        let what = 42;
        let failed = lane.run(async move { assert_ne!(what, 42) }).await;
        assert!(failed.is_err());
        assert_eq!(lane.run(async { 1 }).await.unwrap(), 1);
    }
}
