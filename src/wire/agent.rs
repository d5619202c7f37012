//! The agents' protocol, and its conversions for both sides.

mod assignment;
mod devices;
mod ledger;
mod network;
mod payload;
mod volumes;

pub use crate::generated::agent::*;
pub use assignment::{AssignedTask, Wanted, Workload, assignment, member_hash, set_hash};
pub use network::{endpoint, network_map, network_update};
pub use quorate_state::Report;
