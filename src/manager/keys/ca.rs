//! What the CA's duty, its API and the enrollment of nodes share.

pub(crate) mod signer;
pub(crate) mod views;

use quorate_pki::PkiError;
use quorate_state::pb::{CaNodeUpdate, ca_node_update::Change, ca_operation::Kind as Op};
use quorate_wire::status::{ApiError, Reason};

/// An upper estimate of an operation's size.
pub(crate) const OPERATION_BYTES: usize = 4096;

pub(crate) fn update_node(name: &str, change: Change) -> Op {
    Op::UpdateNode(CaNodeUpdate { name: name.to_owned(), expect: 0, change: Some(change) })
}

pub(crate) fn millis(span: std::time::Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn internal(error: impl ToString) -> ApiError {
    ApiError::new(Reason::Internal, error.to_string())
}

pub(crate) fn bad_request(error: PkiError) -> ApiError {
    ApiError::new(Reason::ArgumentInvalid, error.to_string())
}
