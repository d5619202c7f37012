//! What every handler needs to take a request apart and to respond. Nothing here knows the manager or the caller.

pub(crate) mod deadline;
pub(crate) mod leader;
pub(crate) mod lookup;
pub(crate) mod output;
pub(crate) mod slots;

use std::{ops::RangeInclusive, time::Duration};

use quorate_base::{format_duration, id::RequestId};
use quorate_model::{Invalid, Name};
use quorate_state::{Command, Request};
use quorate_wire::status::{ApiError, Reason};

/// Header that marks a forwarded request, which is never forwarded again.
pub(crate) const FORWARDED_BY: &str = "quorate-forwarded-by";
/// Retry delay suggested during an election.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Maximum size of a forwarded response. Plans and single objects can exceed the default limit.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The user agent of every release before 0.5.0, none of which sends its own version. Later releases require tonic 0.14.11.
const USER_AGENT_BELOW_FLOOR: &str = "tonic/0.14.9";

/// Whether a call has the user agent of the releases below the version floor. A third-party program can have it too.
pub(crate) fn has_user_agent_below_floor(metadata: &tonic::metadata::MetadataMap) -> bool {
    metadata.get("user-agent").is_some_and(|agent| agent == USER_AGENT_BELOW_FLOOR)
}

/// Parses the name in the request's field `path`.
pub(crate) fn name(path: &str, text: &str) -> Result<Name, ApiError> {
    Name::parse(path, text).map_err(invalid)
}

/// Validates a duration, given as seconds and nanoseconds.
pub(crate) fn span(
    path: &str,
    sent: Option<(i64, i32)>,
    range: &RangeInclusive<Duration>,
) -> Result<Option<Duration>, ApiError> {
    let Some((seconds, nanos)) = sent else { return Ok(None) };
    let span =
        u32::try_from(seconds).ok().zip(u32::try_from(nanos).ok()).map(|(s, n)| Duration::new(s.into(), n));
    span.filter(|span| range.contains(span)).map(Some).ok_or_else(|| {
        let min = format_duration(*range.start());
        let max = format_duration(*range.end());
        invalid(Invalid::new(path, format!("must be between {min} and {max}")))
    })
}

/// The error for one invalid field of a request.
pub(crate) fn invalid(one: Invalid) -> ApiError {
    ApiError::invalid(Reason::ArgumentInvalid, "the request", one.into())
}

/// The idempotency key (request ID and command hash) of a write, if it has a request ID.
pub(crate) fn idempotency_key(request_id: &str, command: &Command) -> Result<Option<Request>, ApiError> {
    request_hash_of(request_id, || quorate_wire::store::fingerprint(command))
}

/// Builds an idempotency key with a custom hash, for commands that differ from what the caller sent.
pub(crate) fn request_hash_of(
    request_id: &str,
    fingerprint: impl FnOnce() -> u64,
) -> Result<Option<Request>, ApiError> {
    if request_id.is_empty() {
        return Ok(None);
    }
    let id = RequestId::new(request_id).map_err(|e| invalid(Invalid::new("request_id", e.to_string())))?;
    Ok(Some(Request { id, fingerprint: fingerprint() }))
}
