//! The kinds of alerts.

/// What an alert is about. Its name is stored and sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlertKind {
    /// A job's latest deployment has failed or was rolled back.
    DeploymentFailed,
    /// A replica keeps crashing.
    CrashLoop,
    /// The latest run of a periodic job has failed.
    RunFailed,
    /// A scheduled backup has failed or is overdue.
    BackupFailed,
    /// A node is down.
    NodeLost,
    /// A manager does not respond to the leader.
    ManagerLost,
    /// A certificate is about to expire, or has.
    CertificateExpiring,
    /// The disk of a node or a manager is nearly full.
    DiskFilling,
    /// The tunnel between two ready nodes is dead, or loses large packets.
    TunnelFailed,
    /// A stack stays down or degraded, and no other alert says why.
    StackUnhealthy,
    /// A volume lacks the standby copy or the automatic promotion that its settings ask for.
    StandbyFailed,
    /// The data of a volume has vanished on a node that is up.
    VolumeLost,
    /// A copy has taken the place of a volume.
    VolumePromoted,
    /// The gateway of a ready node does not work, or a floating address does not.
    GatewayFailed,
    /// Visitors cannot reach a route of a job that is in no stack.
    SiteUnhealthy,
    /// A stack or a job would not survive the loss of a machine, although it promises to.
    PromiseBroken,
    /// A commit of a source cannot be deployed, or its repository stays unreadable.
    SourceFailed,
    /// The tag of a service names a new image, which is left to a user.
    ImageUpdate,
    /// A new image could not be deployed or was rolled back, or a tag cannot be checked.
    ImageUpdateFailed,
    /// The runtime of a ready node does not respond.
    RuntimeFailed,
    /// A manager finds no leader. It is never stored, because nothing can be.
    QuorumLost,
}

impl AlertKind {
    /// Every kind.
    pub const ALL: [Self; 21] = [
        Self::DeploymentFailed,
        Self::CrashLoop,
        Self::RunFailed,
        Self::BackupFailed,
        Self::NodeLost,
        Self::ManagerLost,
        Self::CertificateExpiring,
        Self::DiskFilling,
        Self::TunnelFailed,
        Self::StackUnhealthy,
        Self::StandbyFailed,
        Self::VolumeLost,
        Self::VolumePromoted,
        Self::GatewayFailed,
        Self::SiteUnhealthy,
        Self::PromiseBroken,
        Self::SourceFailed,
        Self::ImageUpdate,
        Self::ImageUpdateFailed,
        Self::RuntimeFailed,
        Self::QuorumLost,
    ];

    /// Its name in messages and filters.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DeploymentFailed => "deployment-failed",
            Self::CrashLoop => "crash-loop",
            Self::RunFailed => "run-failed",
            Self::BackupFailed => "backup-failed",
            Self::NodeLost => "node-lost",
            Self::ManagerLost => "manager-lost",
            Self::CertificateExpiring => "certificate-expiring",
            Self::DiskFilling => "disk-filling",
            Self::TunnelFailed => "tunnel-failed",
            Self::StackUnhealthy => "stack-unhealthy",
            Self::StandbyFailed => "standby-failed",
            Self::VolumeLost => "volume-lost",
            Self::VolumePromoted => "volume-promoted",
            Self::GatewayFailed => "gateway-failed",
            Self::SiteUnhealthy => "site-unhealthy",
            Self::PromiseBroken => "promise-broken",
            Self::SourceFailed => "source-failed",
            Self::ImageUpdate => "image-update",
            Self::ImageUpdateFailed => "image-update-failed",
            Self::RuntimeFailed => "runtime-failed",
            Self::QuorumLost => "quorum-lost",
        }
    }

    /// The kind with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }

    /// Whether its alerts can belong to a namespace.
    #[must_use]
    pub const fn is_namespaced(self) -> bool {
        !matches!(
            self,
            Self::NodeLost
                | Self::ManagerLost
                | Self::DiskFilling
                | Self::TunnelFailed
                | Self::GatewayFailed
                | Self::RuntimeFailed
                | Self::QuorumLost
        )
    }
}
