//! Integration tests.

#![cfg(test)]

mod world;
