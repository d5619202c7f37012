//! Turns the decisions about standby copies and moves into orders, and the results of those into commands.
//!
//! The leader, the forecast and the simulator share this. They differ only in their executor, which runs a [`Mirror`], passes its
//! [`Ending`] to [`Runner::conclude`], submits the [`Proposal`], waits for its pause, and releases the key.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::NodeId;
use quorate_state::{
    Resource as _, State,
    pb::{DiskPair, volume_operation::Action},
    volume::{self, VolumeTransfer, VolumeTransferKind, disks, groups::Group},
};

use super::{
    Moment, drain, first_name,
    mirror::{Ending, Mirror},
    moves::passes::Passes,
    protected, protected_in,
    standby::{
        self, Next,
        confirmations::{self, LastConfirmed},
        update::Update,
    },
};

/// The pause after a proposal was refused. Each refusal is an entry in the log.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);

/// When the node of a copy last confirmed a task of the second node. The leader knows this from heartbeats, and not from the log.
pub type Confirmations<'a> = &'a dyn Fn(NodeId, NodeId) -> LastConfirmed;

/// Work for an executor. No other order with its key is given until that is released.
#[derive(Debug, Clone)]
pub struct Order {
    /// What the work is about.
    pub key: String,
    /// What to do.
    pub work: Work,
}

/// What an [`Order`] asks for.
#[derive(Debug, Clone)]
pub enum Work {
    /// Write to the log.
    Propose(Proposal),
    /// Copy between two nodes.
    Mirror(Box<Mirror>),
}

/// The commands with which an order ends, and how long its key stays taken afterwards.
#[derive(Debug, Clone, Default)]
pub struct Proposal {
    /// To be submitted in this order.
    pub actions: Vec<Action>,
    /// The pause if all are applied.
    pub pause: Duration,
    /// The least pause if one is not.
    pub refusal_pause: Duration,
}

impl Proposal {
    /// One command, which is planned again after a while if it is refused.
    #[must_use]
    pub fn of(action: Action) -> Self {
        Self { actions: vec![action], pause: Duration::ZERO, refusal_pause: REFUSAL_PAUSE }
    }

    /// How long the key stays taken.
    #[must_use]
    pub fn pause_after(&self, is_applied: bool) -> Duration {
        if is_applied { self.pause } else { self.pause.max(self.refusal_pause) }
    }
}

/// What one leader has in flight. A new leader starts with an empty one.
#[derive(Debug, Default)]
pub struct Runner {
    taken: BTreeSet<String>,
    /// By the key of each active move.
    moves: BTreeMap<String, Passes>,
}

impl Runner {
    /// The orders that are due by the clock: moves for drains, and the steps of standby copies.
    pub fn plan_copies(&mut self, view: &State, at: Moment, confirmed: Confirmations<'_>) -> Vec<Order> {
        let drains = drain::starts(view, at.now).into_iter().map(|start| Order {
            key: format!("drain {}/{}", start.namespace, start.name),
            work: Work::Propose(Proposal::of(Action::StartMove(start))),
        });
        let groups = protected(view);
        let copies =
            groups.iter().filter_map(|(namespace, group)| of_group(view, namespace, group, at, confirmed));
        // A first copy must not hold up the updates of the complete one that it replaces.
        let older = groups.iter().filter_map(|(namespace, group)| {
            standby::due_meanwhile(view, namespace, group, at)
                .map(|set| Update::order(view, namespace, group, &set))
        });
        drains.chain(copies).chain(older).filter(|order| self.take(&order.key)).collect()
    }

    /// The promotions of synchronous standbys that are due. Nothing else delays them, so the leader asks after every change.
    pub fn plan_failovers(&mut self, view: &State, at: Moment, confirmed: Confirmations<'_>) -> Vec<Order> {
        let has_lost_primary = |pair: &&DiskPair| {
            pair.is_in_sync()
                && pair.standby.as_ref().is_some_and(|disk| !disk.is_connected)
                && !volume::is_ready(view, &pair.primary().node)
        };
        let lost = view.list::<DiskPair>("").filter(has_lost_primary);
        let namespaces: BTreeSet<&str> = lost.map(|pair| pair.namespace.as_str()).collect();
        let mut orders = Vec::new();
        for namespace in namespaces {
            let mut groups = protected_in(view, namespace);
            groups.retain(|group| disks::of_group(view, group).is_some_and(|pair| has_lost_primary(&pair)));
            orders.extend(groups.iter().filter_map(|group| of_group(view, namespace, group, at, confirmed)));
        }
        orders.retain(|order| self.take(&order.key));
        orders
    }

    /// The next step of each move. Stopped tasks may wait for it, so the leader asks after every change.
    pub fn plan_moves(&mut self, view: &State, at: Moment) -> Vec<Order> {
        self.moves.retain(|key, _| view.get::<VolumeTransfer>(key).is_some_and(VolumeTransfer::is_active));
        let is_active_move =
            |transfer: &&VolumeTransfer| transfer.is_active() && transfer.kind() == VolumeTransferKind::Move;
        let mut orders = Vec::new();
        for transfer in view.list::<VolumeTransfer>("").filter(is_active_move) {
            let key = format!("transfer {}", transfer.key());
            if self.take(&key) {
                let work = self.moves.entry(transfer.key()).or_default().next(view, transfer, at);
                orders.push(Order { key, work });
            }
        }
        orders
    }

    /// What follows from the end of a mirror.
    pub fn conclude(&mut self, view: &State, at: Moment, mirror: &Mirror, ending: Ending) -> Proposal {
        let (report, result) = mirror.judge(view, at, ending);
        let mut proposal = match (&mirror.pass, &mirror.update) {
            (Some(pass), _) => {
                self.moves.entry(pass.transfer.key()).or_default().conclude(view, at, pass, result)
            }
            (None, Some(update)) if update.is_wanted(view) => {
                let pause = result.err().map(|error| update.pause_after(&error));
                Proposal { pause: pause.unwrap_or_default(), ..Proposal::default() }
            }
            (None, _) => Proposal::default(),
        };
        // A move may switch to a copy only once that is known to be current.
        proposal.actions.splice(..0, report.map(Action::StandbyReport));
        proposal
    }

    /// Returns false if the key is taken already.
    pub fn take(&mut self, key: &str) -> bool {
        self.taken.insert(key.to_owned())
    }

    /// Lets the next order with this key be given.
    pub fn release(&mut self, key: &str) {
        self.taken.remove(key);
    }
}

/// The order that is due for the standby copy of one group.
pub(crate) fn of_group<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    at: Moment,
    confirmed: Confirmations<'_>,
) -> Option<Order> {
    let pending = confirmations::pending(view, namespace, group, confirmed);
    match pending.unwrap_or_else(|| standby::next(view, namespace, group, at)) {
        Next::Rest | Next::Blocked(_) => None,
        Next::Propose(action) => Some(Order {
            key: format!("standby {namespace}/{}", first_name(group)),
            work: Work::Propose(Proposal::of(*action)),
        }),
        Next::Update(set) => Some(Update::order(view, namespace, group, &set)),
    }
}
