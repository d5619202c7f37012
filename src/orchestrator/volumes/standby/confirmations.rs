//! Keeps a promotion from overlooking that the copy's node has let the old task run on (ADR 0066).

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{NodeId, NodeStatus};
use quorate_state::{
    State, fencing,
    pb::{StandbyReport, volume_operation::Action},
    volume::{self, groups::Group, standby},
};

use super::Next;
use crate::volumes::first_name;

/// Reports of one confirmation differ by their delays, and each record is an entry in the log.
const TOLERANCE: Duration = Duration::from_secs(1);

/// When one node last confirmed a task of another, according to its heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastConfirmed {
    /// It has sent no recent heartbeat, and may be confirming now.
    Unknown,
    /// It has confirmed none.
    Never,
    /// By the leader's clock.
    At(Timestamp),
}

/// The step that must come before [`super::next`] for a group on a down node, if any. `last_confirmed` takes the node of
/// the copy and that of the group.
#[must_use]
pub fn pending<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    last_confirmed: impl Fn(NodeId, NodeId) -> LastConfirmed,
) -> Option<Next<'a>> {
    let home = volume::node(view, group.node()?)?;
    if home.status != NodeStatus::Down {
        return None;
    }
    let set = standby::promotable(view, group, first_name(group)).ok()?;
    // Such a copy loses no write however long they run on, and its node holds their successors back by itself.
    let is_brief = || group.tasks(view).iter().all(|task| task.control().has_brief_fence());
    match last_confirmed(volume::node(view, set.node())?.id, home.id) {
        LastConfirmed::Unknown => Some(Next::Rest),
        LastConfirmed::At(_) if set.is_in_sync() && is_brief() => None,
        LastConfirmed::At(at) if at.since(fencing::lost_at(home, &set.copies)) > TOLERANCE => {
            Some(Next::Propose(Box::new(Action::StandbyReport(StandbyReport {
                namespace: namespace.to_owned(),
                copies: set.names(),
                confirmed_ms: at.as_millis(),
                ..StandbyReport::default()
            }))))
        }
        LastConfirmed::At(_) | LastConfirmed::Never => None,
    }
}
