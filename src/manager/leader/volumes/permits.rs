//! Limits the copies that a node works on at a time.
//!
//! A copy takes all its lanes together, and none while it waits. So a busy node or a hanging repository holds up only the copies
//! that need it.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// A kind of work on the named node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Moves(String),
    Standby(String),
    /// The first copy of a standby, which may take hours and so never holds up an update.
    FirstCopies(String),
    Backups(String),
    Repository {
        node: String,
        target: String,
    },
}

impl Lane {
    pub(super) fn of_backup(node: &str, target: &str) -> Lanes {
        [
            Self::Backups(node.to_owned()),
            Self::Repository { node: node.to_owned(), target: target.to_owned() },
        ]
    }

    pub(super) fn of_standby(nodes: [&str; 2], is_first: bool) -> Lanes {
        nodes.map(str::to_owned).map(if is_first { Self::FirstCopies } else { Self::Standby })
    }

    fn limit(&self) -> usize {
        match self {
            Self::Moves(_) | Self::Repository { .. } => 2,
            // More than one repository can take.
            Self::Backups(_) => 3,
            Self::Standby(_) | Self::FirstCopies(_) => 4,
        }
    }
}

/// The lanes of both ends of a copy.
type Lanes = [Lane; 2];

/// The number of copies in each lane.
#[derive(Default)]
pub(super) struct Usage(BTreeMap<Lane, usize>);

impl Usage {
    pub(super) fn has_room(&self, lanes: &Lanes) -> bool {
        lanes.iter().all(|lane| self.0.get(lane).is_none_or(|count| *count < lane.limit()))
    }

    /// Counts a copy if all its lanes have room, and returns whether they had.
    pub(super) fn admit(&mut self, lanes: &Lanes) -> bool {
        let has_room = self.has_room(lanes);
        if has_room {
            for lane in lanes {
                *self.0.entry(lane.clone()).or_default() += 1;
            }
        }
        has_room
    }

    fn release(&mut self, lanes: &Lanes) {
        for lane in lanes {
            match self.0.get_mut(lane) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.0.remove(lane)),
            }
        }
    }
}

#[derive(Default)]
struct Queue {
    usage: Usage,
    /// By ticket, and so oldest first.
    waiting: BTreeMap<u64, Lanes>,
    next_ticket: u64,
}

#[derive(Default)]
pub(super) struct Permits(watch::Sender<Queue>);

impl Permits {
    /// Waits until all the lanes have room.
    pub(super) async fn acquire(&self, lanes: Lanes) -> Permit<'_> {
        let mut ticket = 0;
        self.0.send_modify(|queue| {
            ticket = queue.next_ticket;
            queue.next_ticket += 1;
            if !queue.usage.admit(&lanes) {
                queue.waiting.insert(ticket, lanes.clone());
            }
        });
        // Before the wait, so that a cancelled copy leaves the queue.
        let permit = Permit { permits: self, ticket, lanes };
        // This cannot fail while `self` has the sender.
        drop(self.0.subscribe().wait_for(|queue| !queue.waiting.contains_key(&ticket)).await);
        permit
    }
}

/// Dropping it passes its lanes to the oldest copies that can use them.
pub(super) struct Permit<'a> {
    permits: &'a Permits,
    ticket: u64,
    lanes: Lanes,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.permits.0.send_modify(|Queue { usage, waiting, .. }| {
            let was_admitted = waiting.remove(&self.ticket).is_none();
            if was_admitted {
                usage.release(&self.lanes);
                waiting.retain(|_, lanes| !usage.admit(lanes));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn moving(from: &str, to: &str) -> Lanes {
        [from, to].map(|node| Lane::Moves(node.to_owned()))
    }

    #[test]
    fn moves_that_wait_for_a_busy_node_leave_their_other_node_free() {
        let permits = Permits::default();
        let start = |from, to| permits.acquire(moving(from, to)).now_or_never();
        let [first, _second] = ["x", "y"].map(|from| start(from, "z").unwrap());
        let mut waiting = ["a", "a"].map(|from| permits.acquire(moving(from, "z")).boxed());
        assert!(waiting.iter_mut().all(|copy| copy.now_or_never().is_none()));
        assert!(start("a", "b").is_some());

        drop(first);
        let [older, younger] = waiting;
        assert!(younger.now_or_never().is_none());
        assert!(older.now_or_never().is_some());
        assert!(start("a", "z").is_some(), "the cancelled copy has left the queue");
    }

    #[test]
    fn first_copies_leave_the_lanes_of_updates_free() {
        let mut usage = Usage::default();
        while usage.admit(&Lane::of_standby(["a", "b"], true)) {}
        assert!(usage.admit(&Lane::of_standby(["a", "b"], false)));
    }

    #[test]
    fn a_hanging_repository_holds_up_only_its_own_backups() {
        let mut usage = Usage::default();
        let targets = ["hangs", "hangs", "hangs", "second", "third"];
        let admitted = targets.map(|target| usage.admit(&Lane::of_backup("a", target)));
        assert_eq!(admitted, [true, true, false, true, false]);
        assert!(usage.admit(&moving("a", "b")));
    }
}
