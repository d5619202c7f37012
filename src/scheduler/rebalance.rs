//! Finds a move that evens out a service.
//!
//! A move either lowers the job's [`Balance`], or keeps it and narrows the gap in load between its two nodes. No
//! sequence of such moves can repeat a placement; ADR 0029 has the proof.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
};

use quorate_model::{Node, NodeId, Resources, Task, TaskId, affinity::MAX_SPREAD};
use quorate_state::State;

use crate::{
    claims::Claims,
    group::{Affinity, Group, Need},
    ledger::{FULL, Ledger, load},
    place::Placer,
    promotions::Promotions,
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

/// The part of a [`Rank`] that depends only on the node and the job's own tasks. The fields are compared in order, and
/// smaller is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Balance {
    /// The job's tasks in the node's domain, for each plain spread.
    spread: [u32; MAX_SPREAD],
    /// The negated points of node affinities and weighted spreads.
    cost: i64,
    /// The job's tasks on the node.
    copies: u32,
}

/// One end of a move.
#[derive(Clone, Copy)]
struct Site {
    /// The node's position in the ledger.
    position: u32,
    /// Without the task that moves, so that both ends compare alike.
    balance: Balance,
}

/// A task that might move, and the position of its node.
struct Source<'t> {
    position: u32,
    task: &'t Task,
}

/// Tasks that agree in this are placed alike, so only one of them is tried.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Situation {
    balance: Balance,
    /// The node's domain at each spread level.
    domains: Vec<usize>,
    attraction: i64,
    failed_on: Vec<NodeId>,
}

/// How busy the two nodes of a move are, in load or in tasks.
struct Busyness {
    source_before: u32,
    source_after: u32,
    destination_after: u32,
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
    // A move takes no room that is kept for a preemptor, for the successor in an update, or for a promotion.
    let claimants: Vec<TaskId> = view.claimants().map(|task| task.id).collect();
    let mut claims = Claims::new(view);
    claims.hold_nominated(&mut ledger, view.nominees().map(|task| task.id));
    claims.hold(&mut ledger, &claimants);
    Promotions::reserve(&mut ledger);

    let need = Need::of(view, &ledger, &group);
    let placer = Placer::new(&mut ledger, &group, &need);
    let attraction = attraction(&mut ledger, &group);
    let targets = placer.fitting(&ledger);
    let mut search = Search { ledger: &ledger, placer, reserve: need.reserve(), attraction, targets };
    search.sources(tasks).into_iter().find_map(|source| search.try_source(&source, accept))
}

/// Each node's points from the job's affinities to other jobs.
fn attraction(ledger: &mut Ledger<'_>, group: &Group<'_>) -> Vec<i64> {
    let mut points = vec![0; ledger.nodes.len()];
    for preference in score::preferences(ledger, group) {
        if preference.name != "job-affinity" {
            continue;
        }
        for (sum, applies) in points.iter_mut().zip(preference.applies) {
            *sum += i64::from(preference.weight) * i64::from(applies);
        }
    }
    points
}

struct Search<'a, 'v> {
    ledger: &'a Ledger<'v>,
    placer: Placer<'a>,
    /// What one task reserves.
    reserve: Resources,
    /// Each node's points from affinities to other jobs. They can veto a move but never cause one, because a job
    /// that seeks another which avoids it would chase it forever.
    attraction: Vec<i64>,
    /// The nodes that pass every filter.
    targets: Vec<Key>,
}

impl Search<'_, '_> {
    fn rank(&self, position: u32) -> Rank {
        spread::rank(&self.placer.levels, self.placer.key(self.ledger, position))
    }

    fn balance(&self, rank: Rank) -> Balance {
        let index = rank.rest.position() as usize;
        // The rank has subtracted the attraction, which depends on other jobs.
        let cost = rank.cost + self.attraction[index] * POINT;
        Balance { spread: rank.tasks, cost, copies: self.placer.scores.wanted[index] }
    }

    /// Such a task changes no load, so its nodes are weighed by their task counts.
    fn reserves_nothing(&self) -> bool {
        self.reserve == Resources::default()
    }

    /// The tasks to try, from the worst node and then the highest slot. Of those that are placed alike, that leaves the one
    /// on the busiest node.
    fn sources<'t>(&self, tasks: &[&'t Task]) -> Vec<Source<'t>> {
        let locate = |task: &'t Task| Some(Source { position: self.ledger.position(task.node?)?, task });
        let mut sources: Vec<Source<'t>> = tasks.iter().copied().filter_map(locate).collect();
        sources.sort_by_cached_key(|source| Reverse((self.rank(source.position), source.task.slot)));
        let mut seen = BTreeSet::new();
        sources.retain(|source| seen.len() < MAX_SOURCES && seen.insert(self.situation(source)));
        sources
    }

    fn situation(&self, source: &Source<'_>) -> Situation {
        Situation {
            balance: self.balance(self.rank(source.position)),
            domains: self.placer.levels.iter().map(|level| level.domains.of(source.position)).collect(),
            attraction: self.attraction[source.position as usize],
            failed_on: source.task.tracking.failed_on().to_vec(),
        }
    }

    /// Looks for a move with the task taken out of the spread levels, and puts it back for the next search.
    fn try_source(&mut self, source: &Source<'_>, accept: &dyn Fn(&Node) -> bool) -> Option<Move> {
        for level in &mut self.placer.levels {
            level.forget(source.position);
        }
        let found = self.best_move(source, accept);
        for level in &mut self.placer.levels {
            level.record(source.position);
        }
        found
    }

    /// The scheduler's first choice among the nodes that are worth the move. The spread levels must not count the task.
    fn best_move(&self, source: &Source<'_>, accept: &dyn Fn(&Node) -> bool) -> Option<Move> {
        let mut balance = self.balance(self.rank(source.position));
        // Unlike the spread levels, the copies still count the task.
        balance.copies = balance.copies.saturating_sub(1);
        let from = Site { position: source.position, balance };
        let site = |rank: Rank| Site { position: rank.rest.position(), balance: self.balance(rank) };

        // `accept` comes last, because the caller may start a timer for each node that it is asked about.
        let is_worthwhile = |to: Site| {
            self.improves(from, to)
                && !self.is_vetoed(source, to)
                && accept(self.ledger.nodes[to.position as usize])
        };
        let others = self.targets.iter().filter(|key| key.position() != from.position);
        let ranks = others.map(|key| spread::rank(&self.placer.levels, *key));
        let to = site(ranks.filter(|rank| is_worthwhile(site(*rank))).min()?);
        let node = self.ledger.nodes[to.position as usize];
        Some(Move { task: source.task.id, to: node.id, gain: self.describe_gain(from, to) })
    }

    /// The job's own balance outranks the load of the nodes.
    fn improves(&self, from: Site, to: Site) -> bool {
        match to.balance.cmp(&from.balance) {
            Ordering::Less => true,
            Ordering::Equal => self.relieves(from.position as usize, to.position as usize),
            Ordering::Greater => false,
        }
    }

    fn is_vetoed(&self, source: &Source<'_>, to: Site) -> bool {
        let destination = to.position as usize;
        let loses_attraction = self.attraction[destination] < self.attraction[source.position as usize];
        let has_failed_there =
            || source.task.tracking.failed_on().contains(&self.ledger.nodes[destination].id);
        loses_attraction || has_failed_there()
    }

    /// Whether the destination ends up no busier than the source does, and a tenth below where the source was.
    fn relieves(&self, from: usize, to: usize) -> bool {
        let Busyness { source_before, source_after, destination_after } = self.busyness(from, to);
        let frees_source = source_after < source_before;
        let overshoots = destination_after > source_after;
        // This also binds a task that is weighed by counts.
        let goes_to_higher_load = self.ledger.load[to] > self.ledger.load[from];
        let gains_a_tenth = u64::from(destination_after) * 10 <= u64::from(source_before) * 9;
        frees_source && !overshoots && !goes_to_higher_load && gains_a_tenth
    }

    fn busyness(&self, from: usize, to: usize) -> Busyness {
        let ledger = self.ledger;
        if self.reserves_nothing() {
            return Busyness {
                source_before: ledger.tasks[from],
                source_after: ledger.tasks[from].saturating_sub(1),
                destination_after: ledger.tasks[to] + 1,
            };
        }
        let usage = |index: usize| ledger.view.usage(ledger.nodes[index].id);
        let load_with = |index: usize, usage: Resources| {
            let capacity = ledger.nodes[index].facts.allocatable();
            load(capacity, capacity.minus(usage))
        };
        Busyness {
            source_before: ledger.load[from],
            source_after: load_with(from, usage(from).minus(self.reserve)),
            destination_after: load_with(to, usage(to).plus(self.reserve)),
        }
    }

    /// The most significant thing that a move improves. The source's counts include the task again.
    fn describe_gain(&self, from: Site, to: Site) -> String {
        let versus = |what: &str, here: u32, there: u32| format!("{what}: {here} vs {there}");
        let source = from.position as usize;
        let destination = to.position as usize;
        let mut plain_spreads = self.placer.levels.iter().filter(|level| level.rule.weight.is_none());
        if let Some(level) = plain_spreads.find(|level| level.tasks(to.position) < level.tasks(from.position))
        {
            let what = format!("replicas per {}", level.rule.attribute);
            versus(&what, level.tasks(from.position) + 1, level.tasks(to.position))
        } else if to.balance.cost < from.balance.cost {
            let points = (from.balance.cost - to.balance.cost) as f64 / POINT as f64;
            format!("affinity and weighted spread: {points:.1} more points")
        } else if to.balance.copies < from.balance.copies {
            versus("replicas per node", from.balance.copies + 1, to.balance.copies)
        } else if self.reserves_nothing() {
            versus("tasks per node", self.ledger.tasks[source], self.ledger.tasks[destination])
        } else {
            let percent = |index: usize| f64::from(self.ledger.load[index]) * 100.0 / FULL as f64;
            format!("reserved CPU or memory: {:.0}% vs {:.0}%", percent(source), percent(destination))
        }
    }
}
