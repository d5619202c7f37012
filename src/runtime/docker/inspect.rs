//! Interprets the engine's inspect response.

use std::time::Duration;

use bollard::models::{ContainerInspectResponse, ContainerState, ContainerStateStatusEnum as Status};
use quorate_base::Timestamp;
use quorate_model::StopPolicy;

use crate::fault::Fault;
use crate::observed::{Cause, Exit, Observed, by_signal};

/// The exit code after SIGKILL.
const KILLED: i64 = 137;

/// Converts an inspect response. `was_oom_killed` is true if an OOM event was received.
///
/// # Errors
/// Unavailable if the state is transitional or unknown.
pub(super) fn seen(container: &ContainerInspectResponse, was_oom_killed: bool) -> Result<Observed, Fault> {
    let state = container.state.as_ref();
    match state.and_then(|state| state.status) {
        Some(Status::CREATED) => Ok(Observed::Created),
        Some(Status::RUNNING | Status::PAUSED | Status::RESTARTING | Status::STOPPING) => {
            Ok(Observed::Running {
                instance: container.id.as_deref().unwrap_or_default().into(),
                since: started_at(container),
            })
        }
        Some(Status::EXITED | Status::STOPPED | Status::DEAD) => {
            Ok(Observed::Exited(state.map(|state| exit(state, was_oom_killed)).unwrap_or_default()))
        }
        Some(Status::REMOVING) => Err(Fault::unavailable("the container is being removed")),
        Some(Status::EMPTY) | None => {
            Err(Fault::unavailable("the Docker engine reported no container state"))
        }
    }
}

/// Whether the exit looks like an OOM kill that the engine has not flagged.
pub(super) fn may_be_oom_kill(container: &ContainerInspectResponse) -> bool {
    let limited = container.host_config.as_ref().and_then(|host| host.memory).is_some_and(|bytes| bytes > 0);
    let state = container.state.as_ref();
    limited && state.is_some_and(|state| state.exit_code == Some(KILLED) && state.oom_killed != Some(true))
}

/// When the container last started.
pub(super) fn started_at(container: &ContainerInspectResponse) -> Option<Timestamp> {
    parse_timestamp(container.state.as_ref()?.started_at.as_deref()?)
}

/// When the container last exited.
pub(super) fn finished_at(container: &ContainerInspectResponse) -> Option<Timestamp> {
    parse_timestamp(container.state.as_ref()?.finished_at.as_deref()?)
}

fn exit(state: &ContainerState, was_oom_killed: bool) -> Exit {
    let code = state.exit_code.and_then(|code| i32::try_from(code).ok());
    if state.oom_killed == Some(true) || (was_oom_killed && state.exit_code == Some(KILLED)) {
        let detail = "out of memory: raise its memory limit".to_owned();
        return Exit { code, detail, cause: Cause::OutOfMemory };
    }
    match code {
        // The engine, like shells, adds 128 to the number of the signal.
        Some(code @ 129..=159) => by_signal(code - 128),
        _ => Exit { code, detail: state.error.clone().unwrap_or_default(), ..Exit::default() },
    }
}

/// The stop policy that the container was created with.
pub(super) fn stop_policy(container: &ContainerInspectResponse) -> StopPolicy {
    let default = StopPolicy::default();
    let config = container.config.as_ref();
    let signal = config.and_then(|config| config.stop_signal.clone()).filter(|signal| !signal.is_empty());
    let grace = config.and_then(|config| u64::try_from(config.stop_timeout?).ok()).map(Duration::from_secs);
    StopPolicy { signal: signal.unwrap_or(default.signal), grace: grace.unwrap_or(default.grace) }
}

/// Parses a timestamp such as `2026-11-30T22:10:00.123456789Z`. The engine's zero value, in year 1, is `None`.
pub fn parse_timestamp(text: &str) -> Option<Timestamp> {
    Some(Timestamp::from_millis(unix_nanos(text)? / 1_000_000))
}

/// Parses a timestamp to nanoseconds since the Unix epoch.
pub(super) fn unix_nanos(text: &str) -> Option<u64> {
    text.parse::<jiff::Timestamp>().ok()?.as_nanosecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::ContainerConfig;
    use proptest::prelude::*;

    fn inspected(state: ContainerState) -> ContainerInspectResponse {
        ContainerInspectResponse { id: Some("c1".to_owned()), state: Some(state), ..Default::default() }
    }

    #[test]
    fn states_are_read() {
        let state =
            |status| ContainerState { status: Some(status), exit_code: Some(0), ..Default::default() };
        assert_eq!(seen(&inspected(state(Status::CREATED)), false), Ok(Observed::Created));
        assert_eq!(
            seen(&inspected(state(Status::EXITED)), false),
            Ok(Observed::Exited(Exit { code: Some(0), ..Exit::default() }))
        );
        assert!(seen(&inspected(state(Status::REMOVING)), false).is_err());
        let started_at = Some("2026-11-30T22:10:00.250999Z".to_owned());
        let running = ContainerState { started_at, ..state(Status::PAUSED) };
        let since = Some(Timestamp::from_millis(1_796_076_600_250));
        assert_eq!(seen(&inspected(running), false), Ok(Observed::Running { instance: "c1".into(), since }));
    }

    #[test]
    fn exits_include_their_cause() {
        let end = |code, oom, error: &str| {
            let error = Some(error.to_owned());
            exit(
                &ContainerState { exit_code: Some(code), oom_killed: Some(oom), error, ..Default::default() },
                false,
            )
        };
        assert_eq!(end(3, false, ""), Exit { code: Some(3), ..Exit::default() });
        assert_eq!(end(137, false, "").detail, "killed by SIGKILL");
        assert_eq!(
            (end(137, false, "").cause, end(137, true, "").cause),
            (Cause::Signal(9), Cause::OutOfMemory)
        );
        assert_eq!(end(137, true, "").detail, "out of memory: raise its memory limit");
        assert_eq!(end(255, false, "broken").detail, "broken");
        let late = ContainerState { exit_code: Some(137), ..Default::default() };
        assert_eq!(exit(&late, true).detail, "out of memory: raise its memory limit");
        let other = ContainerState { exit_code: Some(1), ..Default::default() };
        assert_eq!(exit(&other, true).detail, "", "a child of it was killed, and it ended otherwise");
    }

    #[test]
    fn the_policy_of_creation_is_found_again() {
        let config = ContainerConfig {
            stop_signal: Some("SIGINT".to_owned()),
            stop_timeout: Some(3),
            ..ContainerConfig::default()
        };
        let container = ContainerInspectResponse { config: Some(config), ..Default::default() };
        let policy = StopPolicy { signal: "SIGINT".to_owned(), grace: Duration::from_secs(3) };
        assert_eq!(stop_policy(&container), policy);
        assert_eq!(stop_policy(&ContainerInspectResponse::default()), StopPolicy::default());
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in ["0001-01-01T00:00:00Z", "", "2026-13-01T00:00:00Z", "2026-11-30", "2026-11-00T0:0:0Z"] {
            assert_eq!(parse_timestamp(text), None, "{text}");
        }
    }

    #[test]
    fn a_local_time_is_converted() {
        assert_eq!(parse_timestamp("1970-01-01T01:00:00.25+01:00"), Some(Timestamp::from_millis(250)));
    }

    proptest! {
        #[test]
        fn timestamps_round_trip(millis in 0..u64::MAX / 1_000_000) {
            let at = Timestamp::from_millis(millis);
            prop_assert_eq!(parse_timestamp(&at.to_string()), Some(at));
        }
    }
}
