//! Preserves `placement.spread` when a job is scaled down.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_model::{JobSpec, Node, affinity::SpreadRule};

/// Reorders replicas, which are removed from the front, so that those which remain are spread. `describe` returns a
/// replica's value, which outranks the spread, and its node.
pub(crate) fn reorder<'a, T, V: Ord>(
    spec: &JobSpec,
    replicas: &mut Vec<T>,
    describe: impl Fn(&T) -> (V, Option<&'a Node>),
) {
    let mut rules: Vec<SpreadRule> = spec.spread_rules().collect();
    rules.sort_by_key(|rule| rule.weight.map(Reverse));
    // The sort is stable, so the most important rule goes last.
    for rule in rules.iter().rev() {
        let domains: Vec<_> =
            replicas.iter().map(|one| describe(one).1.map(|node| rule.attribute.of(node))).collect();
        let target = |value: Option<&str>| rule.target(value?);
        let unlisted: BTreeSet<_> =
            domains.iter().flatten().filter(|one| target(one.as_deref()).is_none()).collect();
        let rest = 100_u32.saturating_sub(rule.targets.iter().map(|(_, share)| share).sum());
        let mut kept = BTreeMap::new();
        let mut ranked = Vec::new();
        for (replica, domain) in replicas.drain(..).zip(&domains).rev() {
            let halves: u64 = *kept.entry(domain).and_modify(|halves| *halves += 2).or_insert(1_u64);
            let listed = domain.as_ref().and_then(|value| target(value.as_deref()));
            let (share, sharers) = listed.map_or((rest, unlisted.len() as u64), |share| (share, 1));
            let surplus = (halves * sharers * 10_000).checked_div(u64::from(share)).unwrap_or(u64::MAX);
            ranked.push((surplus, replica));
        }
        ranked.reverse();
        ranked.sort_by_cached_key(|(surplus, replica)| (describe(replica).0, Reverse(*surplus)));
        replicas.extend(ranked.into_iter().map(|(_, replica)| replica));
    }
}
