//! Placing one group.

use std::{collections::BTreeSet, rc::Rc};

use quorate_model::{NodeId, TaskId};

use crate::{
    group::{Group, Need},
    ledger::Ledger,
    queue::Queue,
    rules::Rules,
    score::{Key, Rank, Scores},
    spread::{self, Level},
};

/// Places tasks of the group, oldest first, until no node fits; returns how many.
pub(crate) fn place(
    ledger: &mut Ledger<'_>,
    group: &Group<'_>,
    need: &Need,
    placed: &mut Vec<(TaskId, NodeId)>,
) -> usize {
    let mut placer = Placer::new(ledger, group, need);
    if let [task] = group.tasks[..] {
        let Some(best) = placer.best(ledger) else { return 0 };
        placed.push((task, placer.take(ledger, best.rest.position())));
        return 1;
    }
    let mut queue = Queue::new(&placer.levels, placer.fitting(ledger));
    let mut done = 0;
    while let Some((task, best)) = group.tasks.get(done).zip(queue.best(&placer.levels)) {
        let at = best.rest.position();
        // A placement on another node may have used up this one's `distinct` domain.
        if placer.rules.broken(at).is_some() {
            queue.advance(None);
            continue;
        }
        placed.push((*task, placer.take(ledger, at)));
        done += 1;
        // The node's host port is now taken, so it cannot run another of these tasks.
        let has_room = need.ports.is_empty() && fits(ledger, need, &placer.scores, at);
        queue.advance(has_room.then(|| placer.key(ledger, at)));
    }
    done
}

/// The filters and scores of one group.
pub(crate) struct Placer<'a> {
    group: &'a Group<'a>,
    need: &'a Need,
    candidates: Rc<[u32]>,
    /// The positions at which a host port was taken to begin with.
    taken: BTreeSet<u32>,
    pub(crate) rules: Rules,
    pub(crate) scores: Scores,
    pub(crate) levels: Vec<Level>,
}

impl<'a> Placer<'a> {
    pub(crate) fn new(ledger: &mut Ledger<'_>, group: &'a Group<'a>, need: &'a Need) -> Self {
        let candidates = ledger.candidates(&need.class);
        Self {
            group,
            need,
            taken: ledger.taken_ports(&need.ports),
            rules: Rules::new(ledger, &need.rules),
            scores: Scores::new(ledger, group, need),
            levels: spread::levels(ledger, group, &candidates),
            candidates,
        }
    }

    /// Whether a candidate passes the filters that depend on other tasks.
    fn is_open(&self, ledger: &Ledger<'_>, at: u32) -> bool {
        fits(ledger, self.need, &self.scores, at)
            && !self.taken.contains(&at)
            && self.rules.broken(at).is_none()
    }

    #[inline]
    pub(crate) fn key(&self, ledger: &Ledger<'_>, at: u32) -> Key {
        self.scores.key(ledger, &self.group.affinity, at)
    }

    /// The keys of all nodes that fit.
    pub(crate) fn fitting(&self, ledger: &Ledger<'_>) -> Vec<Key> {
        self.candidates
            .iter()
            .filter(|at| self.is_open(ledger, **at))
            .map(|at| self.key(ledger, *at))
            .collect()
    }

    /// The best node for a single task, without building a queue.
    pub(crate) fn best(&self, ledger: &mut Ledger<'_>) -> Option<Rank> {
        // Among nodes that agree in every spread attribute, the key decides.
        let attributes: Vec<_> = self.levels.iter().map(|level| level.rule.attribute.clone()).collect();
        let cells = ledger.topology.domains(&ledger.nodes, &attributes);
        let mut leaders = vec![Key::NONE; cells.count()];
        for at in self.candidates.iter().copied() {
            let key = self.key(ledger, at);
            let leader = &mut leaders[cells.of(at)];
            if key < *leader && self.is_open(ledger, at) {
                *leader = key;
            }
        }
        leaders.into_iter().filter(|key| *key != Key::NONE).map(|key| spread::rank(&self.levels, key)).min()
    }

    fn take(&mut self, ledger: &mut Ledger<'_>, at: u32) -> NodeId {
        let group = self.group;
        let index = at as usize;
        ledger.take(group.job, self.need, at);
        ledger.occupants.record(group, at);
        crate::volumes::take(ledger, group, at);
        self.rules.record(at);
        self.levels.iter_mut().for_each(|level| level.record(at));
        self.scores.wanted[index] += 1;
        if let Some(holding) = self.scores.holding.get_mut(index) {
            *holding += 1;
        }
        ledger.nodes[index].id
    }
}

/// Checks capacity and task limits.
fn fits(ledger: &Ledger<'_>, need: &Need, scores: &Scores, at: u32) -> bool {
    let index = at as usize;
    need.reserve().fits(ledger.free[index])
        && ledger.free_slots[index] > 0
        && (need.devices.is_empty()
            || ledger.devices.shortage(at, ledger.nodes[index], &need.devices).is_none())
        && !need.has_obstacle(at)
        && need.limit.is_none_or(|limit| scores.holding[index] < limit.per_node)
}
