//! Methods of the stored deployment record.

use crate::state::{Deployment, DeploymentStatus, Refresh};

impl DeploymentStatus {
    /// The lower-case display name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Running => "running",
            Self::AwaitingPromotion => "awaiting promotion",
            Self::Paused => "paused",
            Self::Successful => "successful",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
            Self::Cancelled => "cancelled",
        }
    }
}

impl Deployment {
    /// Whether it is running, paused or awaiting promotion.
    #[must_use]
    pub fn in_progress(&self) -> bool {
        use DeploymentStatus::{AwaitingPromotion, Paused, Running};
        matches!(self.status(), Running | Paused | AwaitingPromotion)
    }

    /// Whether it is in progress, or has failed and can be resumed.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.in_progress() || self.status() == DeploymentStatus::Failed
    }

    /// The refresh that must finish before the deployment itself goes on.
    #[must_use]
    pub fn unfinished_refresh(&self) -> Option<&Refresh> {
        self.refresh.as_ref().filter(|refresh| !refresh.finished && self.is_open())
    }
}
