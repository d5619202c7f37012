//! The machine that the agent runs on: its data directory, its facts, its usage and its reboots.

pub(crate) mod boot;
pub(crate) mod data_dir;
pub(crate) mod facts;
pub(crate) mod machine;
