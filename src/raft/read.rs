//! Linearizable reads.

pub(crate) mod batch;
pub(crate) mod confirm;
