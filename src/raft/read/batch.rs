//! Batches linearizable reads.
//!
//! A quorum round costs as much CPU as many reads, so concurrent reads on a manager share one, and the leader
//! shares its rounds among all managers.

use std::time::Duration;

use quorate_base::Clock;
use tokio::sync::{mpsc, oneshot};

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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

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
}
