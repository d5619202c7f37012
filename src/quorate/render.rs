//! Pure functions that render API responses as text.

pub(crate) mod access;
pub(crate) mod backup;
pub(crate) mod caps;
pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod deployment;
pub(crate) mod dns;
pub(crate) mod drain;
pub(crate) mod floating;
pub(crate) mod gateway;
pub(crate) mod history;
pub(crate) mod image;
pub(crate) mod incident;
pub(crate) mod job;
pub(crate) mod manager;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod notification;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod quota;
pub(crate) mod raft;
#[cfg(feature = "server")]
pub(crate) mod recovery;
pub(crate) mod run;
pub(crate) mod scheduling;
pub(crate) mod secret;
pub(crate) mod source;
pub(crate) mod stack;
pub(crate) mod style;
pub(crate) mod survival;
pub(crate) mod table;
pub(crate) mod task;
pub(crate) mod task_screen;
pub(crate) mod terminal;
pub(crate) mod usage;
pub(crate) mod volume;
mod volume_backup;
pub(crate) mod volume_policy;
pub(crate) mod volume_transfer;
pub(crate) mod words;
mod zones;

pub(crate) use style::Style;
