//! A node: an agent and, depending on its role, a manager, in one process with one identity.

pub mod address;
mod checks;
pub mod detect;
pub mod dir;
pub mod doctor;
pub mod kept_volumes;
pub mod leftovers;
pub mod options;
pub mod preflight;
pub mod readdress;
mod run;
pub mod systemd;

pub use run::{Startup, run};
