//! Integration tests.

#![cfg(test)]

mod invalid;
mod mirror;
mod mounts;
mod pack;
mod round_trip;
mod support;
mod unpack;
