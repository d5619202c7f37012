//! The order of the nodes that fit.

use quorate_model::{
    Strategy,
    affinity::{MAX_AFFINITIES, MAX_SPREAD, MAX_WEIGHT},
};
use quorate_state::image::copies::holders_of_all;

use crate::{
    group::{Affinity, CUT_OFF_RANK, Group, Need},
    ledger::Ledger,
    rules::{BoundRule, Census},
};

/// One point of weight, in the unit of [`Rank::cost`].
pub(crate) const POINT: i64 = 1_000_000_000;
/// The most points that the three lists of affinities give or take.
const MAX_POINTS: i32 = 3 * MAX_AFFINITIES as i32 * MAX_WEIGHT as i32;
const FIELD_BITS: u32 = 27;
const FIELD_MAX: u32 = (1 << FIELD_BITS) - 1;
/// The highest bit of the field with a node's load, so that it outweighs any load.
const LACKS_IMAGES: u32 = 1 << (FIELD_BITS - 1);
const POINTS_SHIFT: u32 = 4 * FIELD_BITS;
const HISTORY_SHIFT: u32 = POINTS_SHIFT + 16;

/// What ranks a node apart from spread, packed so that it compares quickly: history, affinity points, three fields
/// for the strategy, and the position. Smaller is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(u128);

impl Key {
    /// Worse than any node.
    pub(crate) const NONE: Self = Self(u128::MAX);

    pub(crate) fn position(self) -> u32 {
        self.0 as u32 & FIELD_MAX
    }
}

/// All that ranks a node, most significant first. Smaller is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// See [`Affinity::rank`].
    pub(crate) history: u32,
    /// The job's tasks in the node's domain, for each plain spread.
    pub(crate) tasks: [u32; MAX_SPREAD],
    /// The negated points of affinities and weighted spreads.
    pub(crate) cost: i64,
    /// The strategy and the position.
    pub(crate) rest: Key,
}

impl From<Key> for Rank {
    fn from(Key(key): Key) -> Self {
        Self {
            history: (key >> HISTORY_SHIFT) as u32,
            tasks: [0; MAX_SPREAD],
            cost: (i64::from((key >> POINTS_SHIFT) as u16) - i64::from(MAX_POINTS)) * POINT,
            rest: Key(key & ((1 << POINTS_SHIFT) - 1)),
        }
    }
}

/// The job's task counts and affinity points per node, as dense arrays while one group is placed.
pub(crate) struct Scores {
    strategy: Strategy,
    pub(crate) wanted: Vec<u32>,
    /// Empty unless the job bounds its tasks per node.
    pub(crate) holding: Vec<u32>,
    /// Empty unless the job has affinities.
    points: Vec<i32>,
    /// Whether the job's tasks depend on tunnels, and those of some node fail.
    pub(crate) minds_cut_off: bool,
    /// Whether each node lacks the job's images. Empty unless the tasks fail over and some node has them.
    pub(crate) lacks_images: Vec<bool>,
}

impl Scores {
    pub(crate) fn new(ledger: &mut Ledger<'_>, group: &Group<'_>, need: &Need) -> Self {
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
        let mut points = Vec::new();
        for preference in preferences(ledger, group) {
            points.resize(nodes, 0);
            for (sum, applies) in points.iter_mut().zip(preference.applies) {
                *sum += preference.weight * i32::from(applies);
            }
        }
        let minds_cut_off = need.class.network.address && !ledger.cut_off.is_empty();
        let holders = group.affinity.fails_over.then(|| holders_of_all(ledger.view, group.spec));
        let lacks_images = match holders.filter(|holders| !holders.is_empty()) {
            Some(holders) => ledger.nodes.iter().map(|node| !holders.contains(&node.id)).collect(),
            None => Vec::new(),
        };
        Self { strategy: need.strategy, wanted, holding, points, minds_cut_off, lacks_images }
    }

    #[inline]
    pub(crate) fn key(&self, ledger: &Ledger<'_>, affinity: &Affinity<'_>, at: u32) -> Key {
        let index = at as usize;
        let load = ledger.load[index];
        let tasks = ledger.tasks[index];
        let transfer = if self.lacks_images.get(index) == Some(&true) { LACKS_IMAGES } else { 0 };
        let fields = match self.strategy {
            Strategy::Spread => [self.wanted[index], transfer | load, tasks, at],
            Strategy::Binpack => [transfer | (LACKS_IMAGES - 1 - load), FIELD_MAX - tasks, 0, at],
        };
        let history = if affinity.ranks_nodes() { affinity.rank(ledger.nodes[index].id) } else { 1 };
        let is_cut_off = self.minds_cut_off && ledger.cut_off.contains(&ledger.nodes[index].id);
        // The node with the task's data stays first.
        let history = if is_cut_off && history > 0 { CUT_OFF_RANK } else { history };
        let missed = MAX_POINTS.abs_diff(self.points.get(index).copied().unwrap_or(0));
        let head = u128::from(history << (HISTORY_SHIFT - POINTS_SHIFT) | missed);
        Key(fields.into_iter().fold(head, |key, field| key << FIELD_BITS | u128::from(field)))
    }
}

/// A weighted affinity to nodes or to a job.
pub(crate) struct Preference {
    pub(crate) name: &'static str,
    pub(crate) condition: String,
    pub(crate) weight: i32,
    /// Whether the node at each position gets the weight.
    pub(crate) applies: Vec<bool>,
}

pub(crate) fn preferences(ledger: &mut Ledger<'_>, group: &Group<'_>) -> Vec<Preference> {
    let mut all = Vec::new();
    for (constraint, weight) in group.spec.affinities() {
        let condition = constraint.to_string();
        let applies = ledger.topology.matches(&ledger.nodes, constraint).to_vec();
        all.push(Preference { name: "affinity", condition, weight, applies });
    }
    for (rule, weight) in group.spec.job_rules().filter(|(_, weight)| *weight != 0) {
        let condition = format!("job {} runs {}", rule.job, rule.place());
        let rule = BoundRule::new(ledger.view, group, rule);
        let census = Census::new(ledger, &rule);
        let applies = (0..ledger.nodes.len() as u32).map(|at| census.near(at) > 0).collect();
        all.push(Preference { name: "job-affinity", condition, weight, applies });
    }
    if let Some(applies) = crate::volumes::near_stack(ledger, group) {
        // The lowest weight, so that it decides only what the job's own affinities leave open.
        let condition = "has volumes of the stack".to_owned();
        all.push(Preference { name: "affinity", condition, weight: 1, applies });
    }
    if let Some(applies) = crate::machine::last_used(ledger, group) {
        // It outweighs the stack's other volumes.
        all.push(Preference {
            name: "affinity",
            condition: "ran this replica last".to_owned(),
            weight: 2,
            applies,
        });
    }
    all
}
