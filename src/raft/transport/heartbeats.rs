//! Pipelines heartbeats.
//!
//! openraft sends one heartbeat at a time, so a long round trip or a lost response would delay the next one.
//! Here the calls outlive their interval, and a response to an earlier heartbeat counts for the current one.
//! That is safe because reads use no lease, and heartbeats commit nothing.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::errors::RPCError;
use openraft::raft::{AppendError, AppendResult};

use crate::types::{LogId, TypeConfig};

/// A call ends after this many intervals, which bounds the backlog at a frozen member.
pub(crate) const MAX_INTERVALS: u32 = 64;

type Outcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// The heartbeats in flight to one member.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    sent: u64,
    /// Each yields its number, the log id that it claimed the member has, and its outcome.
    open: FuturesUnordered<BoxFuture<'static, (u64, Option<LogId>, Outcome)>>,
}

impl Heartbeats {
    /// Starts `call` and waits up to `patience` for it. Returns the most useful outcome of any heartbeat that
    /// ended meanwhile.
    pub(crate) async fn send(
        &mut self,
        previous: Option<LogId>,
        call: impl Future<Output = Outcome> + Send + 'static,
        patience: Duration,
    ) -> Option<Outcome> {
        self.sent += 1;
        let current = self.sent;
        self.open.push(Box::pin(async move { (current, previous, call.await) }));
        let mut best: Option<Outcome> = None;
        let collect = async {
            while let Some((number, claimed, outcome)) = self.open.next().await {
                // openraft would attribute the conflict to the current heartbeat's log id.
                let misleads =
                    matches!(outcome, Ok(Err(AppendError::Conflict { .. }))) && claimed != previous;
                if !misleads && best.as_ref().is_none_or(|best| rank(&outcome) >= rank(best)) {
                    best = Some(outcome);
                }
                if number == current {
                    break;
                }
            }
        };
        let _still_open = tokio::time::timeout(patience, collect).await;
        match best {
            // openraft requires an acknowledgement of the log id that the current heartbeat carries.
            Some(Ok(Ok(_))) => Some(Ok(Ok(previous))),
            other => other,
        }
    }
}

fn rank(outcome: &Outcome) -> u8 {
    match outcome {
        Err(_) => 0,
        Ok(Err(AppendError::HigherVote(_))) => 2,
        Ok(_) => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    const PATIENCE: Duration = Duration::from_millis(30);

    #[expect(clippy::result_large_err, reason = "the error type is openraft's")]
    async fn after(millis: u64, response: AppendResult<TypeConfig>) -> Outcome {
        tokio::time::sleep(Duration::from_millis(millis)).await;
        Ok(response)
    }

    #[tokio::test(start_paused = true)]
    async fn responses_that_take_several_intervals_still_count() {
        let mut heartbeats = Heartbeats::default();
        let mut answered = Vec::new();
        for _ in 0..5 {
            answered.push(heartbeats.send(None, after(100, Ok(None)), PATIENCE).await.is_some());
        }
        assert_eq!(answered, [false, false, false, true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_conflict_counts_only_for_the_log_id_that_caused_it() {
        for (index, reported) in [(5, true), (6, false)] {
            let mut heartbeats = Heartbeats::default();
            let conflict = after(40, Err(AppendError::Conflict { log_id: log_id(1, 5), hint: None }));
            assert!(heartbeats.send(Some(log_id(1, 5)), conflict, PATIENCE).await.is_none());
            let outcome = heartbeats.send(Some(log_id(1, index)), std::future::pending(), PATIENCE).await;
            assert_eq!(outcome.is_some(), reported);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_success_acknowledges_the_current_heartbeat() {
        let earlier = Some(log_id(1, 5));
        let current = Some(log_id(1, 6));
        let mut heartbeats = Heartbeats::default();
        assert!(heartbeats.send(earlier, after(40, Ok(earlier)), PATIENCE).await.is_none());
        let outcome = heartbeats.send(current, std::future::pending(), PATIENCE).await;
        assert_eq!(outcome.unwrap().unwrap(), Ok(current));
    }
}
