//! State shared by all parts of a manager: the read path, the write path, and the routing of requests to the leader.

pub(crate) mod backup_status;
#[cfg(test)]
pub(crate) mod fixtures;
pub(crate) mod floor;
pub(crate) mod key_store;
pub(crate) mod outbound;
pub(crate) mod pages;
mod plans;
pub mod proposer;
mod reads;
pub(crate) mod routing;
pub(crate) mod scans;
mod survival;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{tasks::TaskGroup, time::Clock};
use quorate_model::{ClusterVersion, Name};
use quorate_pki::Security;
use quorate_raft::{FloorBlockers, Node};
use quorate_state::{Actor, Command, Rejection, Request, State, pb::ImageOperation};
use quorate_wire::{
    api::session_token,
    common,
    status::{ApiError, Reason},
};
use tokio_util::sync::CancellationToken;

use self::{
    backup_status::BackupStatus,
    key_store::KeyStore,
    plans::Plans,
    proposer::{Proposer, WriteError},
};
use crate::request::{RETRY_AFTER, deadline};

/// A member that has not responded to the leader for this long counts as lost.
pub(crate) const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

/// Shared by services and duties; cheap to clone.
#[derive(Clone)]
pub struct Core {
    /// This manager's name.
    pub name: Name,
    /// Consensus.
    pub node: Node,
    /// The write path.
    pub proposer: Proposer,
    /// The transport security mode.
    pub security: Security,
    /// This manager's copy of the data key.
    pub(crate) keys: KeyStore,
    /// The outcome of its scheduled backups.
    pub(crate) backups: BackupStatus,
    /// The plans that are being computed.
    pub(crate) plans: Plans,
    /// The members that keep the cluster below the version floor.
    pub(crate) floor_blockers: Arc<Mutex<FloorBlockers>>,
    /// See [`crate::ManagerConfig::suspect_for`].
    pub(crate) suspect_for: Option<Duration>,
    /// The clock, checked against the other managers'.
    pub clock: Clock,
    /// Cancelled when this manager starts draining.
    pub leaving: CancellationToken,
}

impl Core {
    /// Starts the proposer in `group`.
    pub(crate) fn start(
        name: Name,
        node: Node,
        security: Security,
        keys: KeyStore,
        clock: Clock,
        group: &TaskGroup,
    ) -> Self {
        let clock = node.checked_clock(clock);
        Self {
            proposer: Proposer::start(node.clone(), clock.clone(), group),
            name,
            node,
            security,
            keys,
            backups: BackupStatus::default(),
            plans: Plans::default(),
            floor_blockers: Arc::default(),
            suspect_for: None,
            clock,
            leaving: CancellationToken::new(),
        }
    }

    /// Caps a timeout at the time remaining for the current request.
    pub(crate) fn at_most(&self, limit: Duration) -> Duration {
        deadline::at_most(&self.clock, limit)
    }

    /// Like [`Self::at_most`], for a wait that involves other managers and so takes longer in a slow cluster.
    pub(crate) fn cluster_wait(&self, limit: Duration) -> Duration {
        self.at_most(self.node.extend_deadline(limit))
    }

    /// Describes slow disks, slow links and starved CPUs, if there are any.
    pub(crate) fn slowness(&self) -> Option<String> {
        let notices = self.node.slowness().into_iter();
        let causes: Vec<String> =
            notices.map(|notice| format!("{}: {}", notice.manager, notice.message)).collect();
        (!causes.is_empty()).then(|| causes.join("; "))
    }

    /// The error of a manager that knows no leader.
    #[must_use]
    pub fn no_leader(&self) -> ApiError {
        let mut text =
            "no leader is known: an election is in progress, or a majority of the managers is unreachable"
                .to_owned();
        if let Some(finding) = self.node.rollback_finding() {
            text = format!("manager {}: {finding}", self.name);
        } else if let Some(causes) = self.slowness() {
            text = format!("{text} ({causes})");
        }
        ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER).with("manager", self.name.as_str())
    }

    /// Commits an operation, and returns the revision of the write.
    pub(crate) async fn submit_operation(
        &self,
        actor: Actor,
        request: Option<Request>,
        command: Command,
    ) -> Result<u64, ApiError> {
        let bytes = if let Command::Operation(operation) = &command { operation.encoded_len() } else { 0 };
        let written = self.proposer.submit(actor, request, command, bytes).await;
        Ok(written.map_err(|error| self.write_failed(error))?.revision.0)
    }

    /// Records what the leader has found out about images, ahead of the write that uses them.
    pub(crate) async fn record_images(&self, operation: ImageOperation) -> Result<(), ApiError> {
        if operation != ImageOperation::default() {
            Box::pin(self.submit_operation(Actor::Manager(self.name.clone()), None, operation.into()))
                .await?;
        }
        Ok(())
    }

    /// Converts a write failure into an API error.
    #[must_use]
    pub fn write_failed(&self, error: WriteError) -> ApiError {
        let error = match error {
            WriteError::Rejected(Rejection::NeedsVersion { version, .. })
                if version < ClusterVersion::FLOOR =>
            {
                self.below_floor()
            }
            WriteError::Rejected(rejection) => ApiError::from(rejection),
            WriteError::NotLeader => {
                let leader = self.node.leadership().borrow().leader.clone();
                let mut error =
                    ApiError::new(Reason::NotLeader, "this manager is not the leader").after(RETRY_AFTER);
                if let Some(leader) = leader {
                    error = error
                        .with("leader", &leader.name)
                        .with("leader_address", self.api_address(&leader.name));
                }
                error
            }
            WriteError::Unknown => ApiError::new(
                Reason::CommitTimeout,
                "the outcome is unknown: the write may or may not have been committed; retry with the same \
                 request ID to find out",
            ),
            error @ WriteError::Overloaded => {
                ApiError::new(Reason::Overloaded, error.to_string()).after(proposer::RETRY_AFTER)
            }
            error @ (WriteError::TooLarge { .. } | WriteError::TooLargeForLinks { .. }) => {
                ApiError::new(Reason::SpecTooLarge, error.to_string())
            }
            WriteError::Stopped => ApiError::new(Reason::ShuttingDown, "this manager is stopping"),
        };
        error.with("manager", self.name.as_str())
    }

    /// Where clients reach the named manager; empty when it is not known.
    #[must_use]
    pub fn api_address(&self, name: &str) -> String {
        self.node.view().manager_named(name).map(|m| m.api_addr.clone()).unwrap_or_default()
    }

    /// Response metadata: this manager's identity and the freshness of `state`.
    #[must_use]
    pub fn meta(&self, state: &State) -> common::ResponseMeta {
        let now = self.node.leadership().borrow().clone();
        let leader = now.leader.map(|l| l.name).unwrap_or_default();
        let cluster_id = state.cluster().map(|c| c.to_string()).unwrap_or_default();
        let revision = state.applied().index;
        // Without an identity there is nothing to bind a token to.
        let session_token =
            if cluster_id.is_empty() { String::new() } else { session_token(&cluster_id, revision) };
        common::ResponseMeta {
            cluster_id,
            manager: self.name.to_string(),
            leader_address: state.manager_named(&leader).map(|m| m.api_addr.clone()).unwrap_or_default(),
            leader,
            term: now.term.0,
            applied_revision: revision.0,
            last_contact: self.last_contact().map(common::duration),
            session_token,
            members_revision: self.node.members_revision().0,
        }
    }

    /// Sleeps for up to `interval`. Tasks that poll in an idle manager use this, so that they wake it once and not in turn.
    pub(crate) async fn tick(&self, interval: Duration) {
        self.clock.sleep(self.node.until_tick(interval)).await;
    }

    /// Time since the last contact with a leader, if any. Zero on the leader. On a leader that lost its quorum, the
    /// time since it last had one.
    #[must_use]
    pub fn last_contact(&self) -> Option<Duration> {
        if self.node.leadership().borrow().me {
            return Some(Duration::ZERO);
        }
        self.node.status().last_leader_contact
    }
}
