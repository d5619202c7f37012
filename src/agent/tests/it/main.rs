//! Integration tests.

#![cfg(test)]

mod docker;
mod process;
mod recovery;
mod relay;
mod session;
mod support;
