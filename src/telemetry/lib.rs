//! Logging, metrics and tracing.
//!
//! [`logging`] configures log output. [`metrics`] defines every metric, [`recorder`] renders them for Prometheus
//! and [`process`] samples this process. [`admin`] serves them over HTTP. [`trace`] creates and exports spans.

pub mod admin;
#[cfg(feature = "prometheus")]
pub mod certificate_metrics;
#[cfg(feature = "prometheus")]
pub mod job_metrics;
pub mod logging;
pub mod metrics;
pub mod process;
#[cfg(feature = "prometheus")]
pub mod recorder;
#[cfg(feature = "prometheus")]
pub mod route_metrics;
#[cfg(feature = "prometheus")]
pub mod stack_metrics;
pub mod trace;
#[cfg(feature = "prometheus")]
pub mod volume_metrics;
