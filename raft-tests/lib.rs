//! Consensus, storage and durability tests.
//!
//! `tests/it` runs in-process clusters: real gRPC on loopback, one runtime per manager so that a kill is
//! abrupt, and sled or an in-memory disk. The simulation in `sim` checks the invariants in [`rules`], and
//! [`mutants`] verifies that those checks detect known bugs.

pub mod mutants;
pub mod rules;
