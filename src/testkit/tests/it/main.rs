//! Integration tests.

#![cfg(test)]

mod survival;
mod world;
