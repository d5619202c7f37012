//! Logging, metrics and tracing.
//!
//! [`logging`] configures log output. [`metrics`] defines every metric, [`recorder`] renders them for Prometheus
//! and [`process`] samples this process. [`admin`] serves them over HTTP. [`trace`] creates and exports spans.

pub mod admin;
pub mod certificate_metrics;
pub mod job_metrics;
pub mod logging;
pub mod metrics;
pub mod process;
pub mod recorder;
pub mod trace;
