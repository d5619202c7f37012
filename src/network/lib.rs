//! A node's data plane: tunnels, balancing, isolation and DNS.
//!
//! `plan` turns the network map into rules and routes, without IO. [`host`] applies them. [`DataPlane`] drives both and
//! serves DNS, published ports and the gateway: inside the agent in bridge mode, and in the [`daemon`] in overlay mode.

mod budget;
pub mod daemon;
mod dns;
pub mod doctor;
pub mod fencing;
pub mod floating;
mod gateway_limits;
pub mod host;
mod listeners;
mod map;
mod monitor;
mod overlay;
mod plan;
mod plane;
mod probe;
mod proxy;
mod routes;
mod socket;
mod state;
#[cfg(feature = "test-util")]
pub mod test_util;
#[cfg(test)]
mod tests;

pub use gateway_limits::GatewayLimits;
pub use map::Map;
pub use plane::DataPlane;
pub use state::{Config, Desired, Fault, Faults, FloatingCheck, Node, Status, parse_range};
