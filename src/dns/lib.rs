//! Reads and changes the records of a DNS zone, by RFC 2136 or a provider's API.

#![cfg_attr(not(feature = "hosted"), allow(dead_code, reason = "the default build shows what nothing uses"))]

mod credentials;
mod exchange;
#[cfg(feature = "hosted")]
mod hosted;
mod limits;
pub mod ownership;
mod propagation;
mod providers;
mod record;
mod rfc2136;
mod zone;

pub use limits::Limits;
pub use providers::Provider;
pub use record::Change;
pub use zone::Zone;

/// Why a zone cannot be opened, read or changed, in words for its operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    fn of(cause: impl std::fmt::Display) -> Self {
        Self(cause.to_string())
    }
}
