//! The statuses that wait to be written, at most one for each task: pure.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map},
    sync::Arc,
};

use quorate_base::time::Mono;
use quorate_model::{NodeId, TaskId};
use quorate_state::Report;

use super::Source;
use crate::agents::dispatcher::urgency::Urgency;

/// The most statuses in one write.
pub(super) const MAX_WRITE: usize = 500;
/// The size at which a write is full, and the largest status. Twice this fits in a log entry.
pub(super) const MAX_WRITE_BYTES: usize = 512 << 10;

/// A status to write.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) report: Report,
    /// Its encoded size.
    pub(super) bytes: usize,
    pub(super) urgency: Urgency,
}

/// The statuses of one write.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) source: Arc<Source>,
    pub(super) reports: Vec<Report>,
}

/// The most urgent first, and then in order of arrival.
type Rank = (Reverse<Urgency>, u64);

/// The statuses of all nodes.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    nodes: BTreeMap<NodeId, Waiting>,
    /// Each key of `nodes` once.
    by_arrival: VecDeque<NodeId>,
    prompt: PromptNodes,
    arrivals: u64,
}

/// The nodes that have prompt statuses.
#[derive(Debug, Default)]
struct PromptNodes {
    by_urgency: BTreeMap<Rank, NodeId>,
    by_age: BTreeSet<(Mono, NodeId)>,
}

/// The statuses of one node.
#[derive(Debug)]
struct Waiting {
    source: Arc<Source>,
    /// Each with the arrival of the task's first waiting status.
    entries: BTreeMap<TaskId, (u64, Entry)>,
    /// Its key in `by_urgency`.
    rank: Option<Rank>,
    /// Its time in `by_age`: since when it has had prompt statuses.
    prompt_since: Option<Mono>,
}

impl Backlog {
    /// Adds statuses. A task's newer one replaces the one that waits.
    pub(super) fn add(&mut self, source: &Arc<Source>, entries: Vec<Entry>, now: Mono) {
        let waiting = self.nodes.entry(source.node).or_insert_with(|| {
            self.by_arrival.push_back(source.node);
            Waiting { source: source.clone(), entries: BTreeMap::new(), rank: None, prompt_since: None }
        });
        waiting.source = source.clone();
        let mut rank = waiting.rank;
        for entry in entries {
            self.arrivals += 1;
            let kept = match waiting.entries.entry(entry.report.task) {
                btree_map::Entry::Vacant(vacant) => vacant.insert((self.arrivals, entry)),
                btree_map::Entry::Occupied(occupied) => {
                    let kept = occupied.into_mut();
                    if entry.report.status.seq > kept.1.report.status.seq {
                        kept.1 = Entry { urgency: entry.urgency.max(kept.1.urgency), ..entry };
                    }
                    kept
                }
            };
            rank = rank.into_iter().chain(prompt_rank(kept)).min();
        }
        waiting.set_rank(rank, &mut self.prompt);
        if rank.is_some() && waiting.prompt_since.is_none() {
            waiting.prompt_since = Some(now);
            self.prompt.by_age.insert((now, source.node));
        }
    }

    /// Since when prompt statuses have been waiting. Those of large jobs are expected to wait, and ration no other work.
    pub(super) fn waiting_since(&self) -> Option<Mono> {
        self.prompt.by_age.first().map(|(since, _)| *since)
    }

    /// Drops the node's statuses.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(waiting) = self.nodes.get_mut(&node) {
            waiting.entries.clear();
            waiting.set_rank(None, &mut self.prompt);
        }
    }

    /// Takes statuses of the node that has waited longest.
    pub(super) fn take_oldest(&mut self) -> Option<Batch> {
        loop {
            let node = self.by_arrival.pop_front()?;
            let mut waiting = self.nodes.remove(&node)?;
            let batch = waiting.take(|(arrival, _)| Some(*arrival), &mut self.prompt);
            if !waiting.entries.is_empty() {
                self.by_arrival.push_back(node);
                self.nodes.insert(node, waiting);
            }
            if !batch.reports.is_empty() {
                return Some(batch);
            }
        }
    }

    /// Takes the prompt statuses of the node that has the most urgent one.
    pub(super) fn take_most_urgent(&mut self) -> Option<Batch> {
        let (_, node) = self.prompt.by_urgency.first_key_value()?;
        let waiting = self.nodes.get_mut(node)?;
        Some(waiting.take(prompt_rank, &mut self.prompt))
    }
}

impl Waiting {
    /// Takes the statuses for which `order` gives a key, lowest first, as far as they fit in one write.
    fn take<K: Ord>(
        &mut self,
        order: impl Fn(&(u64, Entry)) -> Option<K>,
        prompt: &mut PromptNodes,
    ) -> Batch {
        let mut chosen: Vec<(K, TaskId)> =
            self.entries.iter().filter_map(|(task, entry)| Some((order(entry)?, *task))).collect();
        chosen.sort_unstable();
        let mut reports = Vec::with_capacity(chosen.len().min(MAX_WRITE));
        let mut bytes = 0;
        for (_, entry) in chosen.iter().take(MAX_WRITE).filter_map(|(_, task)| self.entries.remove(task)) {
            bytes += entry.bytes;
            reports.push(entry.report);
            if bytes >= MAX_WRITE_BYTES {
                break;
            }
        }
        self.set_rank(self.entries.values().filter_map(prompt_rank).min(), prompt);
        Batch { source: self.source.clone(), reports }
    }

    fn set_rank(&mut self, rank: Option<Rank>, prompt: &mut PromptNodes) {
        if let Some(old) = std::mem::replace(&mut self.rank, rank) {
            prompt.by_urgency.remove(&old);
        }
        prompt.by_urgency.extend(rank.map(|rank| (rank, self.source.node)));
        if let Some(since) = self.prompt_since.take_if(|_| rank.is_none()) {
            prompt.by_age.remove(&(since, self.source.node));
        }
    }
}

fn prompt_rank((arrival, entry): &(u64, Entry)) -> Option<Rank> {
    entry.urgency.is_prompt().then_some((Reverse(entry.urgency), *arrival))
}
