//! Integration tests.

#![cfg(test)]

#[cfg(feature = "otel")]
mod collector;
mod documents;
mod logging;
mod recorder;
