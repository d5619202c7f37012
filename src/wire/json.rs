//! What serving JSON needs besides the conversions of `quorate-methods`: errors in Connect's format, and encoded messages.

mod codec;
mod failure;

use crate::status::{ApiError, Reason};

pub use codec::Encoded;
pub use failure::{Failure, code_word, http_status};

/// Refuses a request that would take more than `limit` bytes of memory once decoded.
///
/// # Errors
/// [`Reason::ArgumentInvalid`]
pub fn check_footprint(bytes: usize, limit: usize) -> Result<(), ApiError> {
    if bytes <= limit {
        return Ok(());
    }
    let message = format!(
        "invalid request message: it is malformed, or has so many entries that it would take more than {} MiB of \
         memory: split it",
        limit >> 20
    );
    Err(ApiError::new(Reason::ArgumentInvalid, message))
}

#[cfg(test)]
mod tests;
