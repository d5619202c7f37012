//! Explains how to undo an upgrade that has stopped. Pure.

use std::path::Path;

use semver::Version;

use super::host::STATE_DIR;
use super::survey::Survey;
use crate::commands::cluster::upgrade::observe::Cluster;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WayBack {
    /// The old executable can rejoin.
    RollBack,
    /// The cluster version has risen beyond the old managers.
    Restore,
    /// No manager could say whether it has.
    Unknown,
}

impl WayBack {
    /// For a machine with a manager. `earlier_version` is the cluster version that the old managers had, if known.
    pub(super) fn of_manager(
        machine: &Survey,
        cluster: Option<&Cluster>,
        earlier_version: Option<u32>,
        target: &Version,
    ) -> Self {
        let Some(cluster) = cluster else { return Self::Unknown };
        // The machine's own manager may be about to report the new version.
        let is_held_back = cluster
            .managers()
            .any(|manager| manager.is_older_than(target) && machine.service_of(manager).is_none());
        match earlier_version {
            _ if is_held_back => Self::RollBack,
            Some(earlier) if cluster.version() > earlier => Self::Restore,
            // The version may be about to rise.
            _ => Self::Unknown,
        }
    }

    /// `hosts` are the machines to roll back, in that order.
    pub(super) fn describe(self, hosts: &[&str], backup: Option<&Path>) -> String {
        let backup = backup.map_or("the backup from before the upgrade".into(), Path::to_string_lossy);
        let hosts = hosts.join(", then on ");
        let roll_back = format!("To go back, run this as root on {hosts}:\n  sh {STATE_DIR}/roll-back");
        let restore = format!(
            "only a restore leads back, and it loses later changes:\n  \
             1. as root on every manager: sh {STATE_DIR}/roll-back --for-restore\n  \
             2. restore {backup} with the unlock key: see \"Go back\" in docs/operate/upgrades.md"
        );
        match self {
            Self::RollBack => roll_back,
            Self::Restore => format!("The cluster version has risen, so {restore}"),
            Self::Unknown => {
                format!("{roll_back}\nIf that fails because the cluster version has risen, {restore}")
            }
        }
    }
}
