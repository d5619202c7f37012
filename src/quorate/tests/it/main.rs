//! Integration tests that run the `quorate` executable.

#![cfg(test)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod batches;
mod cli;
mod completion;
mod compose_lifecycle;
mod compose_up;
mod cp;
mod deployments;
mod dev;
mod floor;
mod job_files;
mod logs;
mod recovery;
mod released;
mod resources;
mod scheduling;
mod screens;
mod secrets;
mod secure;
mod sources;
mod support;
mod terminal;
#[cfg(feature = "otel")]
mod trace;
mod waiting;
