//! Bootstrap, joining and membership changes.

pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod claims;
pub(crate) mod discovery;
pub(crate) mod roster;
pub(crate) mod version;
