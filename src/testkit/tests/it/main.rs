//! Integration tests.

#![cfg(test)]

mod survival;
mod synchronous;
mod world;
