//! Keeps one standby copy of each group that asks for it, and promotes it when that is safe.

mod blocker;
pub mod confirmations;
mod conversion;
mod former;
mod handover;
pub mod lag;
mod placement;
pub mod problems;
mod promotion;
mod room;
mod spreading;
pub mod synchronous;
pub mod update;
pub mod warnings;

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{options::StandbyOptions, protection::standby_interval};
use quorate_state::{
    State,
    pb::{FenceSync, StandbyKeep, StandbyRelease, volume_operation::Action},
    promise::fences,
    stack::awaited_restore,
    volume::{
        self, VolumeTransferKind, disks,
        groups::Group,
        policies,
        standby::{self, Set, emptied, shutdown},
        transfers,
    },
};

pub use self::blocker::{Blocker, FailedCopy, Obstacle};
use super::{Moment, first_name, protected};

/// How long the copy of an emptied volume is held, in case its files come back, before it is set aside and a new one is made.
const EMPTIED_HOLD: Duration = Duration::from_secs(60);
/// How often the last update of a shutdown is attempted. The machine is waiting.
const MAX_LAST_ATTEMPTS: u32 = 5;

/// What the leader does next.
#[derive(Debug, Clone)]
pub enum Next<'a> {
    /// Nothing is due.
    Rest,
    /// Something is due, but this prevents it.
    Blocked(Blocker),
    /// Propose this.
    Propose(Box<Action>),
    /// Bring these copies up to date.
    Update(Set<'a>),
}

/// A group whose settings ask for a standby copy.
struct Protected<'a, 'b> {
    view: &'a State,
    namespace: &'b str,
    group: &'b Group<'a>,
    options: StandbyOptions,
    interval: Duration,
}

/// The next step for a group.
#[must_use]
pub fn next<'a>(view: &'a State, namespace: &str, group: &Group<'a>, at: Moment) -> Next<'a> {
    // A node that is away could not confirm the change.
    if is_available(view, group) && !fences::outdated(view, namespace, group).is_empty() {
        let sync = FenceSync { namespace: namespace.to_owned(), name: first_name(group).to_owned() };
        return Next::Propose(Box::new(Action::SyncFences(sync)));
    }
    if let Some(protected) = Protected::new(view, namespace, group) {
        return protected.next(at);
    }
    if disks::is_used_by(group) {
        let is_due = is_available(view, group) && conversion::is_due(view, namespace, group);
        return if is_due { conversion::off(view, namespace, group, at) } else { Next::Rest };
    }
    // A stack that is down takes its settings with it, which is no order to delete anything.
    let is_unwanted = policies::standby(view, namespace, group).disabled || !group.jobs.is_empty();
    if is_unwanted && is_available(view, group) && !is_moving(view, namespace, group) {
        let mut sets = standby::sets(view, group);
        sets.push(former::retired(view, group));
        release(namespace, &sets)
    } else {
        Next::Rest
    }
}

/// The complete set whose update is due while [`next`] makes the first copy of its replacement, which can take hours.
#[must_use]
pub fn due_meanwhile<'a>(view: &'a State, namespace: &str, group: &Group<'a>, at: Moment) -> Option<Set<'a>> {
    let sets = Some(standby::sets(view, group)).filter(|sets| sets.len() > 1)?;
    let protected = Protected::new(view, namespace, group)?;
    let is_replaced = matches!(protected.next(at), Next::Update(first) if first.copied_ms().is_none());
    let older = protected.fallback(&sets).filter(|set| is_replaced && set.copied_ms().is_some())?;
    match protected.update(older, at) {
        Next::Update(set) => Some(set),
        _ => None,
    }
}

impl<'a, 'b> Protected<'a, 'b> {
    fn new(view: &'a State, namespace: &'b str, group: &'b Group<'a>) -> Option<Self> {
        let options = policies::standby(view, namespace, group);
        let interval = standby_interval(&options)?;
        Some(Self { view, namespace, group, options, interval })
    }

    fn next(&self, at: Moment) -> Next<'a> {
        let (view, group) = (self.view, self.group);
        if group.volumes.iter().any(|record| awaited_restore(view, record).is_some()) {
            return Next::Rest;
        }
        if let Some(why) = group.immovable(view) {
            return Next::Blocked(Blocker::Immovable(why));
        }
        // What a failed disk still has may be damaged, and must not reach the only good copy.
        if !is_available(view, group) || group.volumes.iter().any(|record| standby::has_failed_disk(record)) {
            return self.fail_over(at);
        }
        if let Some(step) = self.hand_over(at) {
            return step;
        }
        if let Some(promotion) = self.undo_emptying(at) {
            return promotion;
        }
        if let Some(set) = emptied::held(view, group) {
            return self.settle_emptied(&set, at);
        }
        // A move that a shutdown has overtaken may never finish.
        if group.volumes.iter().any(|record| record.frozen) && !self.is_shutting_down() {
            return Next::Rest;
        }
        if conversion::is_due(view, self.namespace, group) {
            return self.convert(at);
        }
        match disks::of_group(view, group) {
            Some(pair) => self.maintain_pair(pair, at),
            None => self.maintain(at),
        }
    }

    /// Whether the tasks have stopped for a shutdown of their machine, which now waits for the last update.
    fn is_shutting_down(&self) -> bool {
        self.group.node().and_then(|home| shutdown::of_node(self.view, home)).is_some()
    }

    /// Until there is a better one, a copy on another node is worth keeping up to date.
    fn fallback(&self, sets: &[Set<'a>]) -> Option<Set<'a>> {
        let (view, group) = (self.view, self.group);
        let is_usable =
            |set: &&Set<'a>| set.matches(group) && Some(set.node()) != group.node() && set.is_available(view);
        sets.iter().filter(is_usable).max_by_key(|set| set.copied_ms()).cloned()
    }

    /// Creates, updates or releases a set, so that exactly one is current and well placed.
    fn maintain(&self, at: Moment) -> Next<'a> {
        let (view, group) = (self.view, self.group);
        let mut sets = standby::sets(view, group);
        let fallback = self.fallback(&sets);
        let is_quickest = |set: &&Set<'a>| set.copied_ms().is_some() && set.fault().is_none();
        if let Some(set) = fallback.as_ref().filter(is_quickest).filter(|_| self.is_shutting_down()) {
            return self.update(set.clone(), at);
        }
        if let Some(creation) = self.take_back(&sets, at) {
            return creation;
        }

        // The node that had the data last wins. Then a complete set wins over its unfinished replacement.
        let suitable = sets
            .iter()
            .enumerate()
            .filter(|(_, set)| self.suits(set, at) && !self.is_outranked(set, &sets, at));
        let best = suitable.max_by_key(|(position, set)| {
            (volume::is_ready(view, set.node()), set.has_returned().then_some(*position), set.copied_ms())
        });
        let Some(position) = best.map(|(position, _)| position) else {
            // A replacement would discard it before it is complete.
            let is_catching_up = |set: &&Set<'a>| set.has_former_data() && set.fault().is_none();
            if let Some(set) = fallback.as_ref().filter(is_catching_up) {
                return self.update(set.clone(), at);
            }
            return match (self.create(&sets, at), fallback) {
                (Next::Rest | Next::Blocked(_), Some(set)) => self.update(set, at),
                (replacement, _) => replacement,
            };
        };
        let current = sets.remove(position);
        let is_proven = current.copied_ms().is_some() && current.is_available(view);
        if is_proven && !sets.is_empty() && !is_moving(view, self.namespace, group) {
            return release(self.namespace, &sets);
        }
        // Updates go first, so that a move which keeps being refused cannot hold them up.
        match self.update(current.clone(), at) {
            Next::Rest => {
                self.release_retired(at).or_else(|| self.spread_onto(&current, at)).unwrap_or(Next::Rest)
            }
            next => next,
        }
    }

    fn update(&self, set: Set<'a>, at: Moment) -> Next<'a> {
        if let Some(why) = set.copies.iter().find_map(|copy| volume::unavailable(self.view, copy)) {
            return Next::Blocked(Blocker::CopyUnavailable(why));
        }
        let is_due = match shutdown::progress(self.view, self.group, &set) {
            Some(last) if !last.is_final && last.attempts >= MAX_LAST_ATTEMPTS => {
                let error = set.copies.first().map_or("", |copy| &copy.copy_error);
                return Next::Blocked(Blocker::LastChangesUnsent(error.to_owned()));
            }
            Some(last) => !last.is_final,
            None => self.is_due(&set, at.now),
        };
        if is_due && !set.is_synchronous() { Next::Update(set) } else { Next::Rest }
    }

    /// Holds the copies from before a volume was emptied, and then sets them aside.
    fn settle_emptied(&self, set: &Set<'a>, at: Moment) -> Next<'a> {
        let emptied_at = Timestamp::from_millis(set.emptied_ms().unwrap_or(0));
        if at.now.since(emptied_at) < EMPTIED_HOLD && !self.is_shutting_down() {
            return Next::Blocked(Blocker::Emptied);
        }
        let keep = StandbyKeep { namespace: self.namespace.to_owned(), copies: set.names() };
        Next::Propose(Box::new(Action::KeepStandby(keep)))
    }
}

fn is_available(view: &State, group: &Group<'_>) -> bool {
    group.volumes.iter().all(|record| volume::unavailable(view, record).is_none())
}

fn is_moving(view: &State, namespace: &str, group: &Group<'_>) -> bool {
    let transfer = group.names().find_map(|name| transfers::active(view, namespace, name));
    transfer.is_some_and(|one| one.kind() == VolumeTransferKind::Move)
}

/// A new copy is unavailable until its node has created it, which is no fault.
fn is_being_created(view: &State, group: &Group<'_>) -> bool {
    standby::sets(view, group).last().is_some_and(|set| {
        let mut reports = set.copies.iter().flat_map(|copy| copy.nodes.values());
        volume::is_ready(view, set.node()) && set.fault().is_none() && reports.any(|report| !report.created)
    })
}

fn release<'a>(namespace: &str, sets: &[Set<'_>]) -> Next<'a> {
    let copies: Vec<String> = sets.iter().flat_map(Set::names).collect();
    if copies.is_empty() {
        return Next::Rest;
    }
    Next::Propose(Box::new(Action::ReleaseStandby(StandbyRelease {
        namespace: namespace.to_owned(),
        copies,
    })))
}

/// The volumes of a node that is shutting down whose standby copies are not final.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastChanges {
    /// How many the leader is working on.
    pub pending: usize,
    /// How many it can do nothing about.
    pub unsent: usize,
}

/// What a node that has stopped its tasks for a shutdown must wait for.
#[must_use]
pub fn last_changes(view: &State, node: &str, at: Moment) -> LastChanges {
    let mut changes = LastChanges::default();
    for (namespace, group) in protected(view).iter().filter(|(_, group)| group.node() == Some(node)) {
        let Some(protected) = Protected::new(view, namespace, group) else { continue };
        if standby::sets(view, group).iter().any(|set| shutdown::is_final(view, group, set)) {
            continue;
        }
        let in_sync = disks::of_group(view, group).filter(|pair| pair.is_in_sync());
        let is_pending = match (in_sync, protected.next(at)) {
            // It is final once the node has unmounted its disk. If that keeps failing, waiting only delays the promotion.
            (Some(pair), _) => pair.primary().error.is_empty(),
            (None, Next::Update(_) | Next::Propose(_)) => true,
            (None, Next::Rest | Next::Blocked(_)) => {
                is_available(view, group) && is_being_created(view, group)
            }
        };
        let count = if is_pending { &mut changes.pending } else { &mut changes.unsent };
        *count += group.volumes.len();
    }
    changes
}
