//! Who is calling, what they may do, and what the audit log says about it.
//!
//! ```text
//! gRPC, gRPC-Web, Connect, SSE ──▶ front ──▶ guard ──▶ handler ──▶ proposer (adds the audit context)
//!                                    │         │          └─ router (forwards the caller)
//!                          caller, limits    rules
//! ```
//!
//! This module decides from a view of the state, and the front and the guard in `transport` enforce its decisions. The
//! guard runs the handler with the [`call::Call`] as a task-local value, so handlers take no part. Plaintext modes have
//! no guard.

pub(crate) mod call;
pub(crate) mod caller;
pub(crate) mod certificate;
pub(crate) mod check;
pub(crate) mod confidential;
pub(crate) mod limits;
pub(crate) mod recorder;
pub(crate) mod rules;

pub(crate) use self::call::{
    allows, already_audited, as_current_call, audit_context, author, authorize_step, caller_key,
    can_see_task, can_see_volumes, check_spec, check_users_of, current, forward_caller, grants, is_confined,
    mark_started, principal, unrecorded_start,
};
