//! Integration tests.

#![cfg(test)]

mod capture;
mod invalid;
mod mirror;
mod mounts;
mod pack;
mod round_trip;
mod shortcuts;
mod support;
mod switch;
mod unpack;
