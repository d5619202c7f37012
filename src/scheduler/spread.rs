//! The queue of candidate nodes, which applies `placement.spread`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use quorate_model::Attribute;

use crate::ledger::Ledger;

/// The bits of a node's key that hold its affinity, which outranks spreading.
const AFFINITY_SHIFT: u32 = 124;

/// A node's position, its tasks of the job, and its key if it can take another.
pub(crate) type Member = (usize, u32, Option<u128>);

/// The keys of nodes; the smallest is the best.
pub(crate) enum Queue {
    Nodes(BinaryHeap<Reverse<u128>>),
    /// One queue for each value of an attribute, by affinity, then tasks of the job, then best key.
    Groups(BTreeMap<(u128, u32, u128), Queue>),
}

impl Queue {
    /// Groups the nodes by each of `attributes` in turn.
    pub(crate) fn new(ledger: &Ledger<'_>, attributes: &[Attribute], members: &[Member]) -> Self {
        let Some((attribute, rest)) = attributes.split_first() else {
            return Self::Nodes(members.iter().filter_map(|(_, _, key)| key.map(Reverse)).collect());
        };
        let mut groups: BTreeMap<Option<&str>, Vec<Member>> = BTreeMap::new();
        for member in members {
            groups.entry(attribute.of(ledger.nodes[member.0])).or_default().push(*member);
        }
        let ranked = groups.values().filter_map(|members| {
            Self::new(ledger, rest, members).ranked(members.iter().map(|(_, tasks, _)| tasks).sum())
        });
        Self::Groups(ranked.collect())
    }

    pub(crate) fn best(&self) -> Option<u128> {
        match self {
            Self::Nodes(keys) => keys.peek().map(|key| key.0),
            Self::Groups(groups) => groups.keys().next().map(|(_, _, key)| *key),
        }
    }

    /// Records a task on the best node, whose key becomes `next`, or which is now full.
    pub(crate) fn advance(&mut self, next: Option<u128>) {
        match self {
            Self::Nodes(keys) => {
                keys.pop();
                keys.extend(next.map(Reverse));
            }
            Self::Groups(groups) => {
                let Some(((_, tasks, _), mut group)) = groups.pop_first() else { return };
                group.advance(next);
                groups.extend(group.ranked(tasks + 1));
            }
        }
    }

    fn ranked(self, tasks: u32) -> Option<((u128, u32, u128), Self)> {
        self.best().map(|key| ((key >> AFFINITY_SHIFT, tasks, key), self))
    }
}
