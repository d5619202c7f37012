//! The agents' protocol, and its conversions for both sides.

mod assignment;
mod ledger;

pub use crate::generated::agent::*;
pub use assignment::{AssignedTask, Wanted, Workload, assignment, member_hash, set_hash};
pub use quorate_state::Report;
