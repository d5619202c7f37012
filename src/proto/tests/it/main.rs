//! Integration tests of `quorate-proto`.

#![cfg(test)]

mod footprint;
mod network;
