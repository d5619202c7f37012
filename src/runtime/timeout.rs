//! Time limits that survive a pause of the agent.

use std::time::Duration;

use quorate_base::Clock;

/// A limit is waited out in this many parts.
const PARTS: u32 = 4;

/// Awaits `future` for at most `span`; `None` when it takes longer.
///
/// A pause of the agent or its machine uses up only one part of the limit. Otherwise every probe in flight would time out
/// as the machine resumes, before the task or the engine could respond.
pub async fn within<T>(clock: &Clock, span: Duration, future: impl Future<Output = T>) -> Option<T> {
    let limit = async {
        for _ in 0..PARTS {
            clock.sleep(span / PARTS).await;
        }
    };
    tokio::select! {
        biased;
        done = future => Some(done),
        () = limit => None,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_base::Timestamp;

    use super::*;

    #[test]
    fn a_pause_uses_up_only_a_part_of_the_limit() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let mut waiting = Box::pin(within(&clock, Duration::from_secs(4), std::future::pending::<()>()));
        for seconds in [3600, 1, 1, 1] {
            assert_eq!((&mut waiting).now_or_never(), None);
            clock.advance(Duration::from_secs(seconds));
        }
        assert_eq!(waiting.now_or_never(), Some(None));
    }
}
