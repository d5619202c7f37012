//! Finds a move that evens out a service.
//!
//! A move either lowers the job's [`Balance`], or keeps it and narrows the gap in load between its two nodes. No
//! sequence of such moves can repeat a placement; ADR 0029 has the proof.

use std::{cmp::Reverse, collections::BTreeSet};

use quorate_model::{Node, NodeId, Resources, Task, TaskId, affinity::MAX_SPREAD};
use quorate_state::State;

use crate::{
    claims::Claims,
    group::{Affinity, Group, Need},
    ledger::{FULL, Ledger, load},
    place::Placer,
    score::{self, Key, POINT, Rank},
    spread,
};

/// How many differently placed tasks one search tries, worst first.
const MAX_SOURCES: usize = 64;

/// A task and a better node for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The task.
    pub task: TaskId,
    /// Its destination.
    pub to: NodeId,
    /// What improves, in words.
    pub gain: String,
}

/// The part of a [`Rank`] that depends only on the node and the job's own tasks. Smaller is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Balance {
    spread: [u32; MAX_SPREAD],
    cost: i64,
    copies: u32,
}

/// The best move of one of `tasks`, which are placed replicas of one version of a job, to a node that `accept`s it.
/// The destination passes every filter while the task still runs.
#[must_use]
pub fn next_move(view: &State, tasks: &[&Task], accept: &dyn Fn(&Node) -> bool) -> Option<Move> {
    let first = tasks.first()?;
    let spec = view.placement_spec(first)?;
    let affinity =
        Affinity { volume_slot: crate::volumes::slot(view, spec, first.slot), ..Affinity::default() };
    let group = Group { job: first.job, spec, priority: spec.priority, affinity, tasks: vec![first.id] };
    let mut ledger = Ledger::new(view);
    let mut claims = Claims::new(view);
    claims.hold_nominated(&mut ledger, view.nominees().map(|task| task.id));
    claims.hold(&mut ledger, &view.claimants().map(|task| task.id).collect::<Vec<_>>());
    let need = Need::of(view, &ledger, &group);
    let placer = Placer::new(&mut ledger, &group, &need);
    let mut attraction = vec![0; ledger.nodes.len()];
    for preference in
        score::preferences(&mut ledger, &group).into_iter().filter(|one| one.name == "job-affinity")
    {
        for (sum, applies) in attraction.iter_mut().zip(preference.applies) {
            *sum += i64::from(preference.weight) * i64::from(applies);
        }
    }
    let targets = placer.fitting(&ledger);
    let mut search = Search { ledger: &ledger, placer, reserve: need.reserve(), attraction, targets };
    search.sources(tasks).into_iter().find_map(|(at, task)| {
        search.placer.levels.iter_mut().for_each(|level| level.forget(at));
        let found = search.destination(at, task, accept);
        search.placer.levels.iter_mut().for_each(|level| level.record(at));
        found
    })
}

struct Search<'a, 'v> {
    ledger: &'a Ledger<'v>,
    placer: Placer<'a>,
    reserve: Resources,
    /// Each node's points from affinities to other jobs. They can veto a move but never cause one, because a job
    /// that seeks another which avoids it would chase it forever.
    attraction: Vec<i64>,
    targets: Vec<Key>,
}

impl Search<'_, '_> {
    fn rank(&self, at: u32) -> Rank {
        spread::rank(&self.placer.levels, self.placer.key(self.ledger, at))
    }

    fn balance(&self, rank: Rank) -> Balance {
        let index = rank.rest.position() as usize;
        let cost = rank.cost + self.attraction[index] * POINT;
        Balance { spread: rank.tasks, cost, copies: self.placer.scores.wanted[index] }
    }

    /// The tasks to try, with their positions. Of those that are placed alike, the one on the busiest node.
    fn sources<'t>(&self, tasks: &[&'t Task]) -> Vec<(u32, &'t Task)> {
        let placed = tasks.iter().filter_map(|task| Some((self.ledger.position(task.node?)?, *task)));
        let mut sources: Vec<_> = placed.collect();
        sources.sort_by_cached_key(|(at, task)| Reverse((self.rank(*at), task.slot)));
        let mut seen = BTreeSet::new();
        sources.retain(|(at, task)| {
            let domains: Vec<_> = self.placer.levels.iter().map(|level| level.domains.of(*at)).collect();
            let vetoes = (self.attraction[*at as usize], task.tracking.failed_on().to_vec());
            seen.len() < MAX_SOURCES && seen.insert((self.balance(self.rank(*at)), domains, vetoes))
        });
        sources
    }

    /// The scheduler's first choice among the nodes that are worth the move. The spread levels must not count `task`.
    fn destination(&self, at: u32, task: &Task, accept: &dyn Fn(&Node) -> bool) -> Option<Move> {
        let from = at as usize;
        let mut own = self.balance(self.rank(at));
        own.copies = own.copies.saturating_sub(1);
        let worthwhile = |rank: &Rank| {
            let to = rank.rest.position() as usize;
            let other = self.balance(*rank);
            (other < own || (other == own && self.relieves(from, to)))
                && self.attraction[to] >= self.attraction[from]
                && !task.tracking.failed_on().contains(&self.ledger.nodes[to].id)
                && accept(self.ledger.nodes[to])
        };
        let others = self.targets.iter().filter(|key| key.position() != at);
        let best = others.map(|key| spread::rank(&self.placer.levels, *key)).filter(worthwhile).min()?;
        let to = best.rest.position();
        let gain = self.gain((at, own), (to, self.balance(best)));
        Some(Move { task: task.id, to: self.ledger.nodes[to as usize].id, gain })
    }

    /// Whether the destination ends up no busier than the source does, and a tenth below where the source was. A task
    /// that reserves nothing is weighed by task counts.
    fn relieves(&self, from: usize, to: usize) -> bool {
        let ledger = self.ledger;
        let (before, source, destination) = if self.reserve == Resources::default() {
            (ledger.tasks[from], ledger.tasks[from].saturating_sub(1), ledger.tasks[to] + 1)
        } else {
            let usage = |index: usize| ledger.view.usage(ledger.nodes[index].id);
            let with = |index: usize, usage: Resources| {
                let capacity = ledger.nodes[index].facts.allocatable();
                load(capacity, capacity.minus(usage))
            };
            (
                ledger.load[from],
                with(from, usage(from).minus(self.reserve)),
                with(to, usage(to).plus(self.reserve)),
            )
        };
        let narrows = destination <= source && source < before && ledger.load[to] <= ledger.load[from];
        narrows && u64::from(destination) * 10 <= u64::from(before) * 9
    }

    fn gain(&self, (from, own): (u32, Balance), (to, other): (u32, Balance)) -> String {
        let versus = |what: &str, here: u32, there: u32| format!("{what}: {here} vs {there}");
        let mut plain = self.placer.levels.iter().filter(|level| level.rule.weight.is_none());
        let [source, destination] = [from, to].map(|at| at as usize);
        if let Some(level) = plain.find(|level| level.tasks(to) < level.tasks(from)) {
            versus(&format!("replicas per {}", level.rule.attribute), level.tasks(from) + 1, level.tasks(to))
        } else if other.cost < own.cost {
            format!(
                "affinity and weighted spread: {:.1} more points",
                (own.cost - other.cost) as f64 / POINT as f64
            )
        } else if other.copies < own.copies {
            versus("replicas per node", own.copies + 1, other.copies)
        } else if self.reserve == Resources::default() {
            versus("tasks per node", self.ledger.tasks[source], self.ledger.tasks[destination])
        } else {
            let percent = |index: usize| f64::from(self.ledger.load[index]) * 100.0 / FULL as f64;
            format!("reserved CPU or memory: {:.0}% vs {:.0}%", percent(source), percent(destination))
        }
    }
}
