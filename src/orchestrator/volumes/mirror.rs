//! The order to bring copies on one node up to date with volumes on another.

use std::time::Duration;

use quorate_model::protection::max_pause;
use quorate_state::{
    State,
    pb::StandbyReport,
    volume::{self, groups::Group},
};
use quorate_wire::{
    agent::{CopyResult, MirrorOrder, PauseOrder},
    status::{ApiError, Reason},
};

use super::{Moment, moves::passes::Pass, standby::update::Update};

/// The key in the metadata of an error, for the node on which a copy has failed. One that was only out of reach is not named.
pub const FAILED_NODE: &str = "failed_node";

/// A copy between two nodes, with all its settings resolved.
#[derive(Debug, Clone)]
pub struct Mirror {
    /// The node with the volumes.
    pub sender: End,
    /// The node with the copies.
    pub receiver: End,
    /// In bytes per second, or 0.
    pub limit_rate: u64,
    /// Set if the copies are standby copies.
    pub update: Option<Update>,
    /// Set if it is a part of a move.
    pub pass: Option<Pass>,
}

/// One end of a mirror.
#[derive(Debug, Clone)]
pub struct End {
    /// Its node.
    pub node: String,
    /// What its agent is sent.
    pub order: MirrorOrder,
}

/// How a mirror has ended.
#[derive(Debug)]
pub enum Ending {
    /// The nodes have been asked, with this result and after this time.
    Ran(Result<CopyResult, ApiError>, Duration),
    /// Its move has given it up, which says nothing about the copies.
    Abandoned(ApiError),
}

impl Mirror {
    /// Each end is a node with the engine's names of its volumes. `settings` hold for both.
    pub(super) fn new(ends: [(&str, Vec<String>); 2], settings: &MirrorOrder) -> Self {
        let [sender, mut receiver] = ends.map(|(node, volumes)| End {
            node: node.to_owned(),
            order: MirrorOrder { volumes, compact: true, ..settings.clone() },
        });
        receiver.order.receive = true;
        Self { sender, receiver, limit_rate: 0, update: None, pass: None }
    }

    /// The sender's node and the receiver's.
    #[must_use]
    pub fn nodes(&self) -> [&str; 2] {
        [&self.sender.node, &self.receiver.node]
    }

    /// Whether the copies are not complete yet, so that all the data may have to be read.
    #[must_use]
    pub fn is_first_copy(&self) -> bool {
        !self.sender.order.atomic || self.sender.order.reclaims
    }

    /// The report on a standby copy, and how long the mirror took if it has succeeded.
    pub(super) fn judge(
        &self,
        view: &State,
        at: Moment,
        ending: Ending,
    ) -> (Option<StandbyReport>, Result<Duration, ApiError>) {
        let (result, took) = match ending {
            Ending::Ran(result, took) => (result, took),
            Ending::Abandoned(error) => return (None, Err(error)),
        };
        if self.update.as_ref().is_some_and(|update| !update.is_wanted(view)) {
            return (None, Err(interrupted()));
        }
        let report = self.update.as_ref().map(|update| update.report(&self.receiver.node, &result, at, took));
        // The sender of any other mirror refuses this itself.
        let needs_rest = report.is_some() && self.pass.as_ref().is_some_and(Pass::is_last);
        let result = result.and_then(|done| {
            if done.differs {
                Err(differs(&self.receiver.node))
            } else if needs_rest && !done.unwritten {
                let text =
                    format!("a container on {} still has the volume mounted: stop it", self.sender.node);
                Err(ApiError::new(Reason::ResourceInUse, text))
            } else {
                Ok(took)
            }
        });
        (report, result)
    }
}

/// The error of a copy that is no longer wanted. It counts as no attempt.
#[must_use]
pub fn interrupted() -> ApiError {
    ApiError::new(Reason::AgentUnreachable, "the copy was interrupted")
}

/// Another pass repairs what something else has changed, so this is tried again.
pub(super) fn differs(node: &str) -> ApiError {
    let text =
        format!("the copy on {node} differs from what was sent: check that node's disk and file system");
    ApiError::new(Reason::WrongState, text)
}

/// How the containers of a group are paused.
#[must_use]
pub fn pause(view: &State, group: &Group<'_>, limit: &str) -> PauseOrder {
    let task_ids = group.placed_tasks(view).iter().map(|task| task.id.0).collect();
    PauseOrder { limit_ms: max_pause(limit).as_millis() as u64, task_ids, ..PauseOrder::default() }
}

/// The name in the engine of each of these volumes.
///
/// # Errors
/// If one does not exist.
pub fn engine_names<'a>(
    view: &State,
    namespace: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<Vec<String>, ApiError> {
    let engine_name = |name| view.volume(namespace, name).map(|record| record.spec().engine_name());
    names.map(|name| engine_name(name).ok_or_else(|| volume::not_found(namespace, name).into())).collect()
}
