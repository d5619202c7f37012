//! Backup, restore and offline recovery.

pub(crate) mod backup;
pub(crate) mod new_epoch;
pub(crate) mod offline;
