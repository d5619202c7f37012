//! The candidate nodes of a group, as a tree of heaps with one level per spread attribute.
//!
//! A placement changes the rank of a whole domain, which is a single heap entry. Where two attributes cross, it also
//! worsens entries in other branches. Those remain lower bounds, and are corrected when they reach the top.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
};

use crate::{
    score::{Key, Rank},
    spread::Level,
};

pub(crate) enum Queue {
    Nodes(BinaryHeap<Reverse<Key>>),
    /// The last known rank and the index of each domain's queue, and those queues.
    Domains(BinaryHeap<Reverse<(Rank, usize)>>, Vec<Queue>),
}

impl Queue {
    pub(crate) fn new(levels: &[Level], keys: Vec<Key>) -> Self {
        let Some((level, rest)) = levels.split_first() else {
            return Self::Nodes(keys.into_iter().map(Reverse).collect());
        };
        let mut queues: Vec<Self> =
            split(level, keys).into_iter().map(|keys| Self::new(rest, keys)).collect();
        let ranks = (queues.iter_mut().enumerate())
            .filter_map(|(index, queue)| Some(Reverse((level.add_to(queue.best(rest)?), index))))
            .collect();
        Self::Domains(ranks, queues)
    }

    pub(crate) fn best(&mut self, levels: &[Level]) -> Option<Rank> {
        let (ranks, queues) = match self {
            Self::Nodes(keys) => return keys.peek().map(|key| key.0.into()),
            Self::Domains(ranks, queues) => (ranks, queues),
        };
        let (level, rest) = levels.split_first()?;
        loop {
            let mut top = ranks.peek_mut()?;
            let Reverse((known, index)) = *top;
            match queues[index].best(rest).map(|rank| level.add_to(rank)) {
                Some(rank) if rank == known => return Some(rank),
                Some(rank) => *top = Reverse((rank, index)),
                None => {
                    PeekMut::pop(top);
                }
            }
        }
    }

    /// Replaces the key of the node that [`Self::best`] has just returned, or removes that node.
    pub(crate) fn advance(&mut self, next: Option<Key>) {
        match self {
            Self::Nodes(keys) => {
                keys.pop();
                keys.extend(next.map(Reverse));
            }
            Self::Domains(ranks, queues) => {
                if let Some(Reverse((_, index))) = ranks.peek() {
                    queues[*index].advance(next);
                }
            }
        }
    }
}

/// Groups keys by domain, in a time that depends on the keys and not on the domains of the whole cluster.
fn split(level: &Level, mut keys: Vec<Key>) -> Vec<Vec<Key>> {
    let domain = |key: &Key| level.domains.of(key.position());
    if level.domains.count() >= keys.len() {
        keys.sort_unstable_by_key(domain);
        return keys.chunk_by(|a, b| domain(a) == domain(b)).map(<[Key]>::to_vec).collect();
    }
    let size = keys.len().div_ceil(level.domains.count());
    let mut groups: Vec<Vec<Key>> = (0..level.domains.count()).map(|_| Vec::with_capacity(size)).collect();
    for key in keys {
        groups[domain(&key)].push(key);
    }
    groups.retain(|keys| !keys.is_empty());
    groups
}
