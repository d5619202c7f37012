//! Placing one group.

use std::cmp::Reverse;

use quorate_model::{NodeId, Strategy, TaskId};

use crate::{
    group::{Affinity, Group, Need},
    ledger::Ledger,
    spread::{Member, Queue},
};

/// Places tasks of the group, oldest first, until no node fits; returns how many.
pub(crate) fn place(
    ledger: &mut Ledger<'_>,
    group: &Group<'_>,
    need: &Need,
    placed: &mut Vec<(TaskId, NodeId)>,
) -> usize {
    let mut scores = Scores::new(ledger, group, need);
    let candidates = ledger.candidates(&need.class);
    let taken = ledger.taken_ports(&need.ports);
    let open = |ledger: &Ledger<'_>, at: u32| {
        (fits(ledger, need, &scores, at) && !taken.contains(&at))
            .then(|| scores.key(ledger, &group.affinity, at))
    };
    let spread = group.spec.spread();
    if let ([task], []) = (&group.tasks[..], &spread[..]) {
        let best = candidates.iter().filter_map(|at| open(ledger, *at)).min();
        let Some(best) = best else { return 0 };
        take(ledger, group, need, &mut scores, position(best), *task, placed);
        return 1;
    }
    let keys = candidates.iter().filter_map(|at| open(ledger, *at));
    let mut queue = if spread.is_empty() {
        Queue::Nodes(keys.map(Reverse).collect())
    } else {
        // Tasks on full nodes count too.
        let mut members: Vec<Member> =
            scores.wanted.iter().enumerate().map(|(at, tasks)| (at, *tasks, None)).collect();
        keys.for_each(|key| members[position(key) as usize].2 = Some(key));
        Queue::new(ledger, &spread, &members)
    };
    for (done, task) in group.tasks.iter().enumerate() {
        let Some(best) = queue.best() else { return done };
        let at = position(best);
        take(ledger, group, need, &mut scores, at, *task, placed);
        // The node's host port is now taken, so it cannot run another of these tasks.
        let has_room = need.ports.is_empty() && fits(ledger, need, &scores, at);
        queue.advance(has_room.then(|| scores.key(ledger, &group.affinity, at)));
    }
    group.tasks.len()
}

fn take(
    ledger: &mut Ledger<'_>,
    group: &Group<'_>,
    need: &Need,
    scores: &mut Scores,
    at: u32,
    task: TaskId,
    placed: &mut Vec<(TaskId, NodeId)>,
) {
    ledger.take(group.job, need, at);
    crate::volumes::take(ledger, group, at);
    let index = at as usize;
    scores.wanted[index] += 1;
    if let Some(holding) = scores.holding.get_mut(index) {
        *holding += 1;
    }
    placed.push((task, ledger.nodes[index].id));
}

/// Checks capacity and task limits: besides host ports, the only filters that a placement affects.
fn fits(ledger: &Ledger<'_>, need: &Need, scores: &Scores, at: u32) -> bool {
    let index = at as usize;
    need.reserve().fits(ledger.free[index])
        && ledger.free_slots[index] > 0
        && !need.volume_obstacles.contains_key(&at)
        && need.limit.is_none_or(|limit| scores.holding[index] < limit.per_node)
}

/// The job's task counts per node, as dense arrays while one group is placed.
struct Scores {
    strategy: Strategy,
    wanted: Vec<u32>,
    /// Empty unless the job bounds its tasks per node.
    holding: Vec<u32>,
}

impl Scores {
    fn new(ledger: &mut Ledger<'_>, group: &Group<'_>, need: &Need) -> Self {
        let nodes = ledger.nodes.len();
        let mut wanted = vec![0; nodes];
        let mut holding = if need.limit.is_some() { vec![0; nodes] } else { Vec::new() };
        for (at, copies) in ledger.copies(group.job) {
            let index = *at as usize;
            wanted[index] = copies.wanted;
            if let Some(slot) = holding.get_mut(index) {
                *slot = copies.holding;
            }
        }
        Self { strategy: need.strategy, wanted, holding }
    }

    /// The smaller the better; the position in the low bits makes it unique and is the last tie-break.
    fn key(&self, ledger: &Ledger<'_>, affinity: &Affinity<'_>, at: u32) -> u128 {
        let index = at as usize;
        let (load, tasks) = (ledger.load[index], ledger.tasks[index]);
        let [first, second, third] = match self.strategy {
            Strategy::Spread => [self.wanted[index], load, tasks],
            Strategy::Binpack => [(u32::MAX >> 4) - load, u32::MAX - tasks, 0],
        };
        let ranked = affinity.volume_node.is_some() || !affinity.failed_on.is_empty();
        let first = if ranked { affinity.rank(ledger.nodes[index].id) << 28 | first } else { first };
        u128::from(first) << 96 | u128::from(second) << 64 | u128::from(third) << 32 | u128::from(at)
    }
}

fn position(key: u128) -> u32 {
    (key & u128::from(u32::MAX)) as u32
}
