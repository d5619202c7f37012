//! Methods of the volume messages.

use std::sync::LazyLock;

use crate::{
    agent::{DiskFault, NodeVolume},
    common::{
        CopyOf, CopyRole, SyncState, VolumeOptions, VolumeTransfer, VolumeTransferKind, VolumeTransferPhase,
    },
    state::{DiskPair, PairedDisk, VolumeRecord},
};

impl VolumeOptions {
    /// Whether they describe a cluster volume, as opposed to one that only the engine knows.
    #[must_use]
    pub fn is_managed(&self) -> bool {
        let Self {
            managed,
            size,
            class,
            per_slot,
            external,
            shared,
            labels,
            driver: _,
            driver_options: _,
            replication: _,
        } = self;
        *managed || *per_slot || *external || *shared || *size > 0 || !class.is_empty() || !labels.is_empty()
    }

    /// Whether the application replicates the data among its replicas.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        !self.replication.is_empty()
    }

    /// Whether another replica has each write that the application acknowledges.
    #[must_use]
    pub fn is_synchronous(&self) -> bool {
        self.replication == "synchronous"
    }

    /// Whether they choose or configure a driver, which can reach any path on a node.
    #[must_use]
    pub fn has_driver(&self) -> bool {
        !matches!(self.driver.as_str(), "" | "local") || !self.driver_options.is_empty()
    }

    /// Whether the volume keeps data on one node. Other drivers and network file systems do not.
    #[must_use]
    pub fn is_local(&self) -> bool {
        let kind = self.driver_options.get("type").map(String::as_str);
        !self.shared
            && matches!(self.driver.as_str(), "" | "local")
            && !matches!(kind, Some("nfs" | "nfs4" | "cifs" | "smb3" | "ceph" | "tmpfs"))
    }
}

impl NodeVolume {
    /// Its name in the engine. The access rules assign a name with this prefix to the namespace.
    #[must_use]
    pub fn engine_name(&self) -> String {
        match &self.image {
            Some(image) => image.engine_name.clone(),
            None => format!("{}_{}", self.namespace, self.id),
        }
    }

    /// What it is for, if it is a copy of another volume.
    #[must_use]
    pub fn role(&self) -> Option<CopyRole> {
        self.copy.as_ref().map(CopyOf::role)
    }

    /// The ID of the synchronous disk that has its data, if one does.
    #[must_use]
    pub fn disk_id(&self) -> Option<&str> {
        self.disk.as_ref().map(|part| part.disk_id.as_str())
    }

    /// Whether tasks and users may write it. Quorate overwrites or deletes the other copies.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        matches!(self.role(), None | Some(CopyRole::Kept))
    }
}

impl VolumeRecord {
    /// The volume's definition.
    #[must_use]
    pub fn spec(&self) -> &NodeVolume {
        static EMPTY: LazyLock<NodeVolume> = LazyLock::new(NodeVolume::default);
        self.volume.as_ref().unwrap_or(&EMPTY)
    }

    /// The node that holds the data. `None` if the volume is shared or unbound.
    #[must_use]
    pub fn home(&self) -> Option<&str> {
        self.nodes.keys().next().filter(|_| !self.spec().shared).map(String::as_str)
    }
}

impl DiskPair {
    /// The disk that is mounted.
    #[must_use]
    pub fn primary(&self) -> &PairedDisk {
        static EMPTY: LazyLock<PairedDisk> = LazyLock::new(PairedDisk::default);
        self.primary.as_ref().unwrap_or(&EMPTY)
    }

    /// The primary, and the standby if there is one.
    pub fn disks(&self) -> impl Iterator<Item = &PairedDisk> {
        self.primary.iter().chain(&self.standby)
    }

    /// Whether the standby has every synced write.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.state() == SyncState::InSync
    }

    /// The ID of the last standby that the primary can have been connected to. No other can have writes that it lacks.
    #[must_use]
    pub fn last_linked_standby(&self) -> Option<&str> {
        let current = self.standby.as_ref().filter(|_| !self.secret.is_empty());
        let id = current.map_or(&self.former_standby, |disk| &disk.id);
        (!id.is_empty()).then_some(id)
    }
}

impl PairedDisk {
    /// The number of its latest stamp, or 0.
    #[must_use]
    pub fn stamp_number(&self) -> u64 {
        self.stamp.map_or(0, |stamp| stamp.number)
    }
}

impl DiskFault {
    /// Whether the disk may lack data that DRBD believes it to have. As a standby, it must be built anew.
    #[must_use]
    pub const fn is_damage(self) -> bool {
        !matches!(self, Self::Unspecified | Self::FileSystem | Self::Unusable)
    }

    /// What has happened to the disk, as a phrase that follows its name.
    #[must_use]
    pub const fn phrase(self) -> &'static str {
        match self {
            Self::Unspecified => "has failed",
            Self::RolledBack => "has been rolled back to an earlier time",
            Self::Truncated => "has been cut short",
            Self::Removed => "has been removed or replaced",
            Self::Altered => "has been written by another program",
            Self::LostWrites => "has failed to store writes",
            Self::Interrupted => "was stopped while it was catching up",
            Self::FileSystem => "has a file system error",
            Self::Unusable => "cannot be mounted",
        }
    }
}

impl VolumeTransfer {
    /// Whether it has neither succeeded nor failed.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !matches!(self.phase(), VolumeTransferPhase::Succeeded | VolumeTransferPhase::Failed)
    }

    /// Whether it is a move that only takes volumes onto a synchronous disk or off one.
    #[must_use]
    pub fn is_conversion(&self) -> bool {
        self.kind() == VolumeTransferKind::Move && self.source_node == self.node
    }

    /// The names of its volumes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().map(|volume| volume.name.as_str())
    }
}
