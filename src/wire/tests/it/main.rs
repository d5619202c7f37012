//! Integration tests of `quorate-wire`.

#![cfg(test)]

mod agent;
mod api;
mod catalogue;
mod common;
mod diff;
mod golden;
mod network;
mod options;
mod store;
