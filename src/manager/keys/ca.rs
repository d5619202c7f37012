//! The certificate authority: enrollment of nodes, its API, and authentication of certificates.

mod authenticate;
mod departure;
pub(crate) mod duty;
mod enrollment;
mod gate;
mod roles;
mod service;
mod signer;
mod views;
mod writes;

use quorate_pki::{PkiError, Role};
use quorate_state::pb::{CaNodeUpdate, ca_node_update::Change, ca_operation::Kind as Op};
use quorate_wire::status::{ApiError, Reason};

pub use self::authenticate::{Peer, authenticate, speaks_for};
pub use self::signer::restore_identity;
pub(crate) use self::{gate::Gate, service::api_routes};

/// An upper estimate of an operation's size.
const OPERATION_BYTES: usize = 4096;

fn node_role(manager: bool) -> Role {
    if manager { Role::Manager } else { Role::Agent }
}

fn update_node(name: &str, change: Change) -> Op {
    Op::UpdateNode(CaNodeUpdate { name: name.to_owned(), expect: 0, change: Some(change) })
}

fn millis(span: std::time::Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn internal(error: impl ToString) -> ApiError {
    ApiError::new(Reason::Internal, error.to_string())
}

fn bad_request(error: PkiError) -> ApiError {
    ApiError::new(Reason::ArgumentInvalid, error.to_string())
}
