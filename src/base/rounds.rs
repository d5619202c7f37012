//! Lets concurrent callers share costly work without seeing a stale result.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::Mutex;

/// Runs one round at a time. Each serves all callers that arrived before it began.
#[derive(Debug)]
pub struct Rounds<T> {
    begun: AtomicU64,
    /// The number of the last round that ended, and its result.
    last: Mutex<Option<(u64, T)>>,
}

impl<T> Default for Rounds<T> {
    fn default() -> Self {
        Self { begun: AtomicU64::new(0), last: Mutex::new(None) }
    }
}

impl<T: Clone> Rounds<T> {
    /// Returns the result of a round that starts after this call, running `work` if needed. Cancel safe: if a
    /// round is dropped, a waiter starts another.
    pub async fn join(&self, work: impl Future<Output = T>) -> T {
        let asked = self.begun.load(SeqCst);
        let mut last = self.last.lock().await;
        if let Some((round, result)) = &*last
            && *round > asked
        {
            return result.clone();
        }
        let round = self.begun.fetch_add(1, SeqCst) + 1;
        let result = work.await;
        *last = Some((round, result.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, pin::pin};

    use futures::{FutureExt, poll};
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn callers_during_a_round_share_the_next_one() {
        let rounds = Rounds::default();
        let done = Notify::new();
        let begun = Cell::new(0);
        let work = || async {
            begun.set(begun.get() + 1);
            let round = begun.get();
            done.notified().await;
            round
        };
        let mut first = pin!(rounds.join(work()));
        assert!(poll!(&mut first).is_pending());
        let mut second = pin!(rounds.join(work()));
        let mut third = pin!(rounds.join(work()));
        assert!(poll!(&mut second).is_pending() && poll!(&mut third).is_pending());
        assert_eq!(begun.get(), 1, "one at a time");
        done.notify_one();
        assert_eq!(first.await, 1);
        assert!(poll!(&mut second).is_pending(), "the first round began before it asked");
        done.notify_one();
        assert_eq!((second.await, third.await, begun.get()), (2, 2, 2));
        done.notify_one();
        assert_eq!(rounds.join(work()).await, 3, "a result that is there is of the past");
    }

    #[tokio::test]
    async fn a_round_that_is_given_up_serves_nobody() {
        let rounds = Rounds::default();
        let mut first = Box::pin(rounds.join(std::future::pending()));
        assert!(poll!(&mut first).is_pending());
        let mut second = pin!(rounds.join(async { 2 }));
        assert!(poll!(&mut second).is_pending());
        drop(first);
        assert_eq!(second.now_or_never(), Some(2));
    }
}
