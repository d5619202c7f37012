//! What drills, benchmarks and the demo share: real clusters, their clients, faults and workloads.
//!
//! The harness treats Quorate as a black box. It uses the executable, the API and signals, and asks the kernel and the
//! Docker engine what is running.
//!
//! A module imports only those before it in this order: [`term`], [`wait`], [`system`], [`clients`], [`history`],
//! [`runtime`], [`faults`], [`bed`], [`cluster`], [`truth`], [`workload`], [`target`], [`repair`].

pub mod bed;
pub mod clients;
pub mod cluster;
pub mod faults;
pub mod history;
pub mod repair;
pub mod runtime;
pub mod system;
pub mod target;
pub mod term;
pub mod truth;
pub mod wait;
pub mod workload;

use quorate_base::TaskGroup;

/// The root task group of a harness command. Failures go to standard error.
pub fn task_group(name: &str) -> TaskGroup {
    TaskGroup::new(name, |failure| eprintln!("{failure}"))
}
