//! The tasks of this node, from their assignment to their removal.
//!
//! The [`worker`] applies assignments to the [`ledger`] and starts a [`runner`] for each container. A runner asks the pure
//! [`step`] what to do, does it in a runtime, and hands each new status to the [`reporter`].

pub(crate) mod clone_marker;
pub(crate) mod console;
pub(crate) mod core;
pub(crate) mod health;
pub(crate) mod lease;
pub(crate) mod ledger;
pub(crate) mod orphans;
pub(crate) mod prepared;
pub(crate) mod reporter;
mod runner;
mod start;
pub mod step;
pub(crate) mod worker;
