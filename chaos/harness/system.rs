//! The local machine: child processes, ports, namespaces, resource usage, and a run's directory with its clean-up.

pub mod machine;
pub mod namespaces;
pub mod ports;
pub mod process;
pub mod procfs;
pub mod scratch;
pub mod sweep;
pub mod usage;
