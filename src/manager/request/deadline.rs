//! Request deadlines. Handlers time out slightly early, so that the caller receives a specific error.

use std::time::Duration;

use axum::http::HeaderMap;
use quorate_base::time::{Clock, Mono};

/// Maximum time reserved for delivering the response.
const MAX_RESPONSE_MARGIN: Duration = Duration::from_millis(500);

tokio::task_local! {
    static DEADLINE: Option<Mono>;
}

/// Derives the handler's deadline from `grpc-timeout`.
pub(crate) fn of(headers: &HeaderMap, clock: &Clock) -> Option<Mono> {
    let wait = parse_timeout(headers)?;
    let margin = (wait / 10).min(MAX_RESPONSE_MARGIN);
    Some(clock.monotonic().saturating_add(wait.saturating_sub(margin)))
}

/// Runs `call` with `deadline` as the current request's deadline.
pub(crate) fn scope<T>(deadline: Option<Mono>, call: impl Future<Output = T>) -> impl Future<Output = T> {
    DEADLINE.scope(deadline, call)
}

/// Caps a timeout at the time remaining for the current request. Spawned tasks do not inherit the deadline.
pub(crate) fn at_most(clock: &Clock, limit: Duration) -> Duration {
    let deadline = DEADLINE.try_with(|deadline| *deadline).ok().flatten();
    deadline.map_or(limit, |deadline| deadline.since(clock.monotonic()).min(limit))
}

/// Parses `grpc-timeout`: at most eight digits and a unit.
fn parse_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_is_read_and_rubbish_is_no_deadline() {
        let read = |text: &str| {
            parse_timeout(&HeaderMap::from_iter([("grpc-timeout".parse().unwrap(), text.parse().unwrap())]))
        };
        let seconds = Duration::from_secs;
        for (text, wait) in [
            ("2H", seconds(7200)),
            ("3M", seconds(180)),
            ("4S", seconds(4)),
            ("5m", Duration::from_millis(5)),
            ("6u", Duration::from_micros(6)),
            ("7n", Duration::from_nanos(7)),
            ("99999999H", seconds(99_999_999 * 3600)),
        ] {
            assert_eq!(read(text), Some(wait), "{text}");
        }
        for text in ["", "S", "5", "-5S", "123456789S", "5x", "1.5S"] {
            assert_eq!(read(text), None, "{text}");
        }
        assert_eq!(parse_timeout(&HeaderMap::new()), None);
    }

    #[tokio::test]
    async fn request_deadline_caps_timeouts() {
        let clock = Clock::system();
        let limit = Duration::from_secs(5);
        assert_eq!(at_most(&clock, limit), limit, "nobody asks");
        let now = clock.monotonic();
        let late = now.saturating_add(Duration::from_secs(9));
        assert_eq!(scope(Some(late), async { at_most(&clock, limit) }).await, limit);
        assert_eq!(scope(Some(now), async { at_most(&clock, limit) }).await, Duration::ZERO);
    }
}
