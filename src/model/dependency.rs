//! The order in which jobs start and are removed, and the cycles that prevent one.
//!
//! A job is any key, and a function gives its direct dependencies. Nothing here recurses, so a chain may be of any length.

use std::collections::{BTreeMap, BTreeSet};

/// What a [`walk`] meets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<K> {
    /// A dependency that closes no cycle.
    Dependency {
        /// The job that has it.
        of: K,
        /// The job that it names.
        on: K,
    },
    /// A cycle, in which each job depends on the next and the last is the first again. The walk ignores its last link.
    Cycle(Vec<K>),
    /// A job whose dependencies have all been walked.
    Ready(K),
}

/// Walks depth first from each root, taking roots and dependencies in the order given. Each job is ready once.
pub fn walk<K, D>(
    roots: impl IntoIterator<Item = K>,
    mut dependencies: impl FnMut(K) -> D,
) -> impl Iterator<Item = Step<K>>
where
    K: Copy + Ord,
    D: IntoIterator<Item = K>,
{
    let mut roots = roots.into_iter();
    // Each job on the path waits for the next, and has its remaining dependencies.
    let mut path: Vec<(K, D::IntoIter)> = Vec::new();
    let mut marks: BTreeMap<K, Mark> = BTreeMap::new();
    std::iter::from_fn(move || {
        if path.is_empty() {
            let root = roots.find(|root| !marks.contains_key(root))?;
            marks.insert(root, Mark::OnPath(0));
            path.push((root, dependencies(root).into_iter()));
        }
        let (job, remaining) = path.last_mut()?;
        let job = *job;
        let Some(next) = remaining.next() else {
            path.pop();
            marks.insert(job, Mark::Ready);
            return Some(Step::Ready(job));
        };
        match marks.get(&next) {
            Some(&Mark::OnPath(start)) => {
                let members = path.iter().skip(start).map(|(member, _)| *member);
                return Some(Step::Cycle(members.chain([next]).collect()));
            }
            Some(Mark::Ready) => {}
            None => {
                marks.insert(next, Mark::OnPath(path.len()));
                path.push((next, dependencies(next).into_iter()));
            }
        }
        Some(Step::Dependency { of: job, on: next })
    })
}

/// How far a walk has come with a job.
enum Mark {
    /// It is at this index of the path.
    OnPath(usize),
    Ready,
}

/// The roots and all that they depend on, each after its dependencies. Independent roots keep their order, and a cycle
/// is cut where the walk meets it.
pub fn start_order<K, D>(roots: impl IntoIterator<Item = K>, dependencies: impl FnMut(K) -> D) -> Vec<K>
where
    K: Copy + Ord,
    D: IntoIterator<Item = K>,
{
    let ready = |step| if let Step::Ready(job) = step { Some(job) } else { None };
    walk(roots, dependencies).filter_map(ready).collect()
}

/// The cycles that [`start_order`] cuts, as in [`Step::Cycle`].
pub fn cycles<K, D>(
    roots: impl IntoIterator<Item = K>,
    dependencies: impl FnMut(K) -> D,
) -> impl Iterator<Item = Vec<K>>
where
    K: Copy + Ord,
    D: IntoIterator<Item = K>,
{
    walk(roots, dependencies)
        .filter_map(|step| if let Step::Cycle(cycle) = step { Some(cycle) } else { None })
}

/// A cycle from `job` back to itself, through the first of its dependencies that leads to one.
///
/// The state machine names this cycle in a rejection, so the choice among several must not change: beyond `job`, the
/// last dependency is tried first.
pub fn cycle_through<K, D>(job: K, mut dependencies: impl FnMut(K) -> D) -> Option<Vec<K>>
where
    K: Copy + Ord,
    D: IntoIterator<Item = K>,
{
    let in_search_order = |other: K| {
        let mut direct: Vec<K> = dependencies(other).into_iter().collect();
        if other != job {
            direct.reverse();
        }
        direct
    };
    cycles([job], in_search_order).find(|cycle| cycle.first() == Some(&job))
}

/// Groups jobs for removal. Each wave has those that no remaining job depends on, in the order given.
pub fn removal_waves<K, D>(
    jobs: impl IntoIterator<Item = K>,
    mut dependencies: impl FnMut(K) -> D,
) -> Vec<Vec<K>>
where
    K: Copy + Ord,
    D: IntoIterator<Item = K>,
{
    let mut remaining: Vec<K> = jobs.into_iter().collect();
    let mut waves = Vec::new();
    while !remaining.is_empty() {
        let needed: BTreeSet<K> = remaining.iter().copied().flat_map(&mut dependencies).collect();
        // In a cycle no job can go first, so all go together.
        let is_cycle = remaining.iter().all(|job| needed.contains(job));
        waves.push(remaining.extract_if(.., |job| is_cycle || !needed.contains(job)).collect());
    }
    waves
}

#[cfg(test)]
mod tests;
