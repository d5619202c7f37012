//! Polling for a condition, with a timeout.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_base::{Clock, format_duration};

use crate::term::Note;

/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of one poll.
pub enum Poll<T> {
    /// It holds.
    Done(T),
    /// Not yet; the text says what is missing and is part of the error when time runs out.
    NotYet(String),
}

impl<T> Poll<T> {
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
pub async fn until<T>(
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
        clock.sleep(POLL_INTERVAL).await;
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
    async fn gives_up_with_what_was_missing() {
        let seen: Result<()> =
            until("a leader", Duration::from_secs(2), async || Ok(Poll::NotYet("m1 knows none".to_owned())))
                .await;
        assert_eq!(seen.unwrap_err().to_string(), "timed out waiting for a leader after 2s: m1 knows none");
    }
}
