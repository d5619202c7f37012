//! Points in time as arguments.

use quorate_base::{Clock, Timestamp, parse_duration};
use quorate_wire::common::moment;

/// Smaller numbers of seconds since 1970 are most likely ages without a unit.
const MIN_UNIX_SECONDS: u64 = 100_000_000;

/// Parses an age, a date or time in UTC, an RFC 3339 time, or a Unix time.
pub(crate) fn time_arg(text: &str) -> Result<Timestamp, String> {
    let text = text.trim();
    let age = text.strip_suffix(" ago").unwrap_or(text);
    let ago = parse_duration(age).ok().map(|age| Clock::system().now().saturating_sub(age));
    ago.or_else(|| unix_time(text))
        .or_else(|| calendar_time(text))
        .ok_or_else(|| "expected 2h, 2026-01-31, 2026-01-31T08:00:00Z or a Unix time".to_owned())
}

fn unix_time(text: &str) -> Option<Timestamp> {
    let span = std::time::Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
    (span.as_secs() >= MIN_UNIX_SECONDS).then(|| Timestamp::EPOCH.saturating_add(span))
}

fn calendar_time(text: &str) -> Option<Timestamp> {
    let parse = |rest| serde_json::from_value::<pbjson_types::Timestamp>(format!("{text}{rest}").into()).ok();
    ["", "Z", ":00Z", "T00:00:00Z"].into_iter().find_map(parse).map(|at| moment(&at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        for text in ["1970-01-02", "1970-01-02 00:00", "1970-01-02T00:00:00", "1970-01-02T01:00:00+01:00"] {
            assert_eq!(time_arg(text), Ok(Timestamp::from_millis(86_400_000)), "{text}");
        }
        assert_eq!(time_arg("1800000000.25"), Ok(Timestamp::from_millis(1_800_000_000_250)));
        assert!(time_arg("2h ago").unwrap() < time_arg("1h").unwrap());
        for text in ["", "yesterday", "2026-02-30", "5", "-1", "inf", "NaN"] {
            assert!(time_arg(text).is_err(), "{text}");
        }
    }
}
