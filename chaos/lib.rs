//! End-to-end tests on real processes: the demo, fault drills, history checkers and benchmarks.
//!
//! The harness treats Quorate as a black box. It uses the executable, the API and signals, and asks the kernel and the
//! Docker engine what is running.

pub mod all;
pub mod api;
pub mod bed;
pub mod bench;
pub mod check;
mod cli;
pub mod cluster;
pub mod credentials;
pub mod demo;
mod dev;
pub mod drills;
pub mod etcd;
pub mod history;
pub mod http;
mod manual;
pub mod metrics;
pub mod namespaces;
pub mod probe;
pub mod queue;
pub mod readers;
mod replicas;
pub mod report;
pub mod term;
pub mod truth;
pub mod wait;
pub mod watcher;
pub mod workload;

use quorate_base::TaskGroup;

/// The root task group of a harness command. Failures go to standard error.
pub fn task_group(name: &str) -> TaskGroup {
    TaskGroup::new(name, |failure| eprintln!("{failure}"))
}
