//! Polling for a condition, with a timeout.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_base::{Clock, format_duration};

use crate::harness::term::Note;

/// The pause between polls, unless the caller chooses one.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of one poll.
pub enum Poll<T> {
    /// It holds.
    Done(T),
    /// Not yet; the text says what is missing and is part of the error when time runs out.
    NotYet(String),
}

impl<T> Poll<T> {
    /// Done once a call succeeds; its error is what is missing.
    pub fn of(attempt: Result<T>) -> Self {
        attempt.map_or_else(|error| Self::NotYet(format!("{error:#}")), Self::Done)
    }

    /// Shows what is missing as the running step's progress.
    pub fn noted(self, note: &Note) -> Self {
        if let Self::NotYet(missing) = &self {
            note.set(missing.as_str());
        }
        self
    }
}

/// Polls until the condition holds.
///
/// # Errors
/// `look` fails, or `limit` expires. A timeout includes what was missing at the last poll.
pub async fn until<T>(what: &str, limit: Duration, look: impl AsyncFnMut() -> Result<Poll<T>>) -> Result<T> {
    until_every(POLL_INTERVAL, what, limit, look).await
}

/// Repeats a call until it succeeds, for example across an election.
///
/// # Errors
/// `limit` expires. The error includes that of the last call.
pub async fn retry<T>(what: &str, limit: Duration, call: impl AsyncFn() -> Result<T>) -> Result<T> {
    until(what, limit, async || Ok(Poll::of(call().await))).await
}

/// Like [`until`], with a pause of `interval` between polls.
///
/// # Errors
/// As [`until`].
pub async fn until_every<T>(
    interval: Duration,
    what: &str,
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<Poll<T>>,
) -> Result<T> {
    let clock = Clock::system();
    let deadline = clock.monotonic().saturating_add(limit);
    loop {
        let missing = match look().await? {
            Poll::Done(value) => return Ok(value),
            Poll::NotYet(missing) => missing,
        };
        if clock.monotonic() >= deadline {
            bail!("timed out waiting for {what} after {}: {missing}", format_duration(limit));
        }
        clock.sleep(interval).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn returns_the_value_of_the_first_look_that_holds() {
        let mut looks = 0;
        let seen = until("third look", Duration::from_secs(1), async || {
            looks += 1;
            Ok(if looks < 3 { Poll::NotYet("too early".to_owned()) } else { Poll::Done(looks) })
        })
        .await;
        assert_eq!(seen.unwrap(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_gives_up_with_the_last_error_and_its_cause() {
        let call = async || Err::<(), _>(anyhow::anyhow!("no leader").context("cannot ask m1"));
        let error = retry("the nodes", Duration::from_secs(1), call).await.unwrap_err();
        assert_eq!(error.to_string(), "timed out waiting for the nodes after 1s: cannot ask m1: no leader");
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_with_what_was_missing() {
        let seen: Result<()> =
            until("a leader", Duration::from_secs(2), async || Ok(Poll::NotYet("m1 knows none".to_owned())))
                .await;
        assert_eq!(seen.unwrap_err().to_string(), "timed out waiting for a leader after 2s: m1 knows none");
    }
}
