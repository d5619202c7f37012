//! What lies between a socket and a service: protocols, limits, the enforcement of access, and probes.
//!
//! ```text
//! API port:             http (front) ──▶ rpc ──▶ guard (intake) ──▶ hold ──▶ service
//! agent and peer ports:                  rpc ──▶ gate ──▶ service
//! admin port:           admin
//! ```
//!
//! These are layers around `Routes`, so none of them imports a service.

pub(crate) mod admin;
pub(crate) mod front;
pub(crate) mod gate;
pub(crate) mod guard;
pub(crate) mod health;
pub(crate) mod hold;
pub(crate) mod http;
pub(crate) mod intake;
pub(crate) mod port_use;
pub(crate) mod rpc;
