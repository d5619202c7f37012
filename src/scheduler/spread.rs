//! What `placement.spread` adds to the rank of a node.

use std::{rc::Rc, slice};

use quorate_model::affinity::SpreadRule;

use crate::{
    group::Group,
    ledger::Ledger,
    score::{Key, POINT, Rank},
    topology::Domains,
};

/// The cost of a domain whose share is zero, which makes it the last resort.
const NO_SHARE: i64 = 1_000_000 * POINT;

/// One entry of `placement.spread` while a group is placed.
pub(crate) struct Level {
    pub(crate) rule: SpreadRule,
    pub(crate) domains: Rc<Domains>,
    /// The job's tasks in each domain, including those on nodes that are full.
    tasks: Vec<u32>,
    kind: Kind,
}

enum Kind {
    /// With its index in [`Rank::tasks`]. Its domains subdivide those of the plain spreads before it.
    Plain(usize),
    /// With the weight, and for each domain the cost of half a task, or 0 if it has no share.
    Weighted(i64, Vec<i64>),
}

/// The levels of a group, coarsest first.
pub(crate) fn levels(ledger: &mut Ledger<'_>, group: &Group<'_>, candidates: &[u32]) -> Vec<Level> {
    let mut levels = Vec::new();
    let mut plain = Vec::new();
    for rule in group.spec.spread_rules() {
        let (kind, domains) = if let Some(weight) = rule.weight {
            let domains = ledger.topology.domains(&ledger.nodes, slice::from_ref(&rule.attribute));
            let weight = i64::from(weight) * POINT;
            let per_percent = weight * 50 / i64::from(group.spec.kind.width().max(1));
            (Kind::Weighted(weight, steps(ledger, &rule, &domains, candidates, per_percent)), domains)
        } else {
            plain.push(rule.attribute.clone());
            (Kind::Plain(plain.len() - 1), ledger.topology.domains(&ledger.nodes, &plain))
        };
        let mut tasks = vec![0; domains.count()];
        for (at, copies) in ledger.copies(group.job) {
            tasks[domains.of(*at)] += copies.wanted;
        }
        levels.push(Level { rule, domains, tasks, kind });
    }
    levels.sort_by_key(|level| level.domains.count());
    levels
}

/// Divides `per_percent` by each domain's percentage. The unlisted domains that have a candidate share the rest.
fn steps(
    ledger: &Ledger<'_>,
    rule: &SpreadRule,
    domains: &Domains,
    candidates: &[u32],
    per_percent: i64,
) -> Vec<i64> {
    let target = |at: &u32| rule.target(&rule.attribute.of(ledger.nodes[*at as usize])?);
    let targets: Vec<Option<u32>> = domains.samples.iter().map(target).collect();
    let mut unlisted: Vec<bool> = targets.iter().map(Option::is_none).collect();
    let most = unlisted.iter().filter(|unlisted| **unlisted).count();
    let sharers =
        candidates.iter().filter(|at| std::mem::take(&mut unlisted[domains.of(**at)])).take(most).count();
    let rest = 100_u32.saturating_sub(rule.targets.iter().map(|(_, share)| share).sum());
    let step = |target: Option<u32>| match target {
        Some(share) => per_percent.checked_div(share.into()),
        None => per_percent.saturating_mul(sharers.max(1) as i64).checked_div(rest.into()),
    };
    targets.into_iter().map(|target| step(target).unwrap_or(0)).collect()
}

impl Level {
    /// The job's tasks in the domain of a position.
    pub(crate) fn tasks(&self, at: u32) -> u32 {
        self.tasks[self.domains.of(at)]
    }

    /// The negation of `weight × (1 − (tasks + ½) / desired)`. The half task makes this the Sainte-Laguë method, which
    /// keeps the proportions at every replica count.
    pub(crate) fn cost(&self, at: u32) -> i64 {
        let Kind::Weighted(weight, steps) = &self.kind else { return 0 };
        let tasks = i64::from(self.tasks(at));
        match steps[self.domains.of(at)] {
            0 => NO_SHARE + tasks * POINT,
            step => step.saturating_mul(2 * tasks + 1).min(NO_SHARE) - weight,
        }
    }

    pub(crate) fn add_to(&self, mut rank: Rank) -> Rank {
        let at = rank.rest.position();
        match self.kind {
            Kind::Plain(index) => rank.tasks[index] = self.tasks(at),
            Kind::Weighted(..) => rank.cost += self.cost(at),
        }
        rank
    }

    /// Undoes [`Self::record`].
    pub(crate) fn forget(&mut self, at: u32) {
        let tasks = &mut self.tasks[self.domains.of(at)];
        *tasks = tasks.saturating_sub(1);
    }

    /// Accounts for a task of the group.
    pub(crate) fn record(&mut self, at: u32) {
        self.tasks[self.domains.of(at)] += 1;
    }
}

/// The complete rank of a node.
pub(crate) fn rank(levels: &[Level], key: Key) -> Rank {
    levels.iter().fold(key.into(), |rank, level| level.add_to(rank))
}
