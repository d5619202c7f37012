//! Batches linearizable reads.
//!
//! A quorum round costs as much CPU as many reads, so concurrent reads on a manager share one, and the leader
//! shares its rounds among all managers.

use std::{
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use quorate_base::Clock;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::error::ReadError;

/// Reads that may wait for one round.
pub(crate) const MAX_BATCH: usize = 4096;
/// Longest wait of a round for more reads.
const MAX_PAUSE: Duration = Duration::from_millis(5);

/// A read waiting for its read index.
pub(crate) type Reader = oneshot::Sender<Result<u64, ReadError>>;

/// Runs rounds until the channel closes. A read that arrives during a round waits for the next.
///
/// Readers often come straight back, so a round waits for them, for at most the previous round's duration.
/// Otherwise each reader would catch only every second round.
pub(crate) async fn serve<R: Future<Output = Result<u64, ReadError>>>(
    clock: &Clock,
    mut readers: mpsc::Receiver<Reader>,
    round: impl Fn() -> R,
) {
    let mut waiting = Vec::new();
    let mut expected = 0;
    let mut pause = Duration::ZERO;
    while readers.recv_many(&mut waiting, MAX_BATCH).await > 0 {
        let others = async {
            while waiting.len() < expected && readers.recv_many(&mut waiting, MAX_BATCH).await > 0 {}
        };
        // On timeout, serve the readers that have arrived.
        let _late = tokio::time::timeout(pause, others).await;
        let begun = clock.monotonic();
        let result = round().await;
        pause = clock.monotonic().since(begun).min(MAX_PAUSE);
        expected = waiting.len() + readers.len();
        for reader in waiting.drain(..) {
            // It may have given up.
            let _ = reader.send(result.clone());
        }
    }
}

/// Runs one round at a time. Each serves all callers that arrived before it began.
#[derive(Debug)]
pub(crate) struct Rounds<T> {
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
    pub(crate) async fn join(&self, work: impl Future<Output = T>) -> T {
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

    #[tokio::test(start_paused = true)]
    async fn a_round_waits_for_those_who_were_just_answered_and_not_for_long() {
        let (ask, readers) = mpsc::channel(MAX_BATCH);
        let clock = Clock::system();
        let count = Cell::new(0);
        let took = Duration::from_millis(2);
        let rounds = || async {
            count.set(count.get() + 1);
            tokio::time::sleep(took).await;
            Ok(count.get())
        };
        let read = async || {
            let (reader, response) = oneshot::channel::<Result<u64, ReadError>>();
            ask.send(reader).await.unwrap();
            response.await.unwrap().unwrap()
        };
        let readers = serve(&clock, readers, rounds);
        let test = async {
            let one = async { [read().await, read().await, read().await, read().await] };
            let other = async {
                // It comes when the first round has begun.
                tokio::time::sleep(took / 2).await;
                [read().await, read().await]
            };
            // They share each round, until one of them stays away: the next round does not wait for long.
            assert_eq!(tokio::join!(one, other), ([1, 2, 3, 4], [2, 3]));
        };
        tokio::select! {
            () = readers => panic!("there may be more readers"),
            () = test => {}
        }
    }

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
