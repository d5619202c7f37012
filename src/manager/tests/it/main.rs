//! Integration tests against managers with real servers and stores.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod access;
mod admin;
mod agents;
mod backup;
mod bad_input;
mod bad_table;
mod ca;
mod cluster;
mod containers;
mod deadlines;
mod fencing;
mod followed;
mod http;
mod images;
mod members;
mod raft;
mod reads;
mod relays;
mod reports;
mod retries;
mod secrets;
mod semantics;
mod signals;
mod silence;
mod slow_watch;
mod stop;
mod store;
mod survival;
mod traces;
mod transfers;
mod versions;
mod watch;
mod writes;
