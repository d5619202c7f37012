//! The agents' protocol, and its conversions for both sides.

mod assignment;
mod awaited_ports;
mod devices;
mod ledger;
mod network;
mod payload;
mod position;
mod status;
pub mod volume_pages;
mod volumes;
mod workload;

pub use crate::generated::agent::*;
pub use assignment::{
    AssignedTask, Wanted, assignment, bare_assignment, bindings, member_hash, set_hash, shared_spec,
};
pub use network::{
    MapChecksums, MapMessage, MapRouter, PartJoiner, endpoint, network_map, network_update, split_response,
};
pub use position::{has_outgrown, is_older_state};
pub use quorate_state::Report;
pub use status::shows_failure;
pub use workload::{SharedSpec, Workload};
