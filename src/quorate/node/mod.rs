//! A node: an agent and, depending on its role, a manager, in one process with one identity.

pub(crate) mod daemon;
pub(crate) mod detect;
pub(crate) mod dir;
pub(crate) mod leftovers;
pub(crate) mod options;
pub(crate) mod setup;
pub(crate) mod systemd;
