//! Specifications of jobs as clients send and read them.

use prost::Message;
use quorate_model::{JobSpec, Name, batch::Schedule, job::MAX_SPEC_BYTES, quantity};

use super::confidential::check_not_hidden;
use crate::{ApiError, Reason, generated::api as pb};

/// Checks the size of a client's spec, then converts and validates it.
///
/// # Errors
/// `SPEC_TOO_LARGE`, or `JOB_INVALID` with all violations.
pub fn accept_spec(sent: Option<pb::JobSpec>) -> Result<JobSpec, ApiError> {
    let mut sent = sent.unwrap_or_default();
    let size = sent.encoded_len();
    if size > MAX_SPEC_BYTES {
        let most = quantity::memory(MAX_SPEC_BYTES as u64);
        return Err(ApiError::new(
            Reason::SpecTooLarge,
            format!("the specification has {size} bytes, but the limit is {most}"),
        ));
    }
    let checked = check_not_hidden(&mut sent).and_then(|()| JobSpec::try_from(sent));
    let checked = checked.and_then(|spec| spec.validate().map(|()| spec));
    let checked =
        checked.and_then(|spec| Schedule::check(&spec).map(|()| spec).map_err(|error| error.invalid.into()));
    checked.map_err(|list| ApiError::invalid(Reason::JobInvalid, "the job", list))
}

/// A namespace from a client; empty = the default one.
///
/// # Errors
/// `ARGUMENT_INVALID` if it is not a valid name.
pub fn namespace(text: &str) -> Result<Name, ApiError> {
    if text.is_empty() {
        return Ok(Name::default_namespace());
    }
    Name::parse("namespace", text)
        .map_err(|invalid| ApiError::invalid(Reason::ArgumentInvalid, "the request", invalid.into()))
}
