//! Jobs and clients that keep a cluster busy during a fault, and record what they observe.

pub mod client;
pub mod jobs;
pub mod probe;
pub mod readers;
pub(crate) mod replicas;
pub mod run;
pub mod standing;
pub mod watcher;
pub mod writers;

/// Namespace of the jobs that writers create.
pub const NAMESPACE: &str = "chaos";
