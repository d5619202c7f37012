//! The scheduler, its verdicts and the state machine against a brute-force reading of docs/reference/scheduling.md.

use std::collections::BTreeSet;

use proptest::{collection::vec, option, prelude::*, sample::select};
use quorate_model::{JobSpec, Node, NodeId, Task};
use quorate_scheduler::assess;
use quorate_state::{Command, State, lab::Lab};

use crate::rules::{cluster, job, plan, prefer, related, spread, submit};

const TOPOLOGIES: &[&str] = &["node.name", "node.labels.zone", "node.labels.rack"];

#[derive(Debug, Clone)]
struct Case {
    /// A divisor of 1000, which keeps all points exact.
    replicas: u32,
    binpack: bool,
    distinct: Option<(&'static str, usize)>,
    /// The weight of zone a.
    affinity: i32,
    /// The attribute, the weight, and whether the value a has a target of 80%.
    spreads: Vec<(&'static str, u32, bool)>,
    /// The other job, the topology, whether the rule attracts, and the weight.
    rule: Option<(usize, &'static str, bool, u32)>,
}

fn case() -> impl Strategy<Value = Case> {
    (
        select(vec![1_u32, 2, 4, 5, 8]),
        any::<bool>(),
        option::weighted(0.3, (select(TOPOLOGIES), 1..3_usize)),
        select(vec![0_i32, -30, 70]),
        vec((select(TOPOLOGIES), select(vec![(0_u32, false), (20, false), (90, false), (60, true)])), 0..4),
        option::of((0..4_usize, select(TOPOLOGIES), any::<bool>(), select(vec![0_u32, 40]))),
    )
        .prop_map(|(replicas, binpack, distinct, affinity, spreads, rule)| {
            let spreads =
                spreads.into_iter().map(|(over, (weight, target))| (over, weight, target)).collect();
            Case { replicas, binpack, distinct, affinity, spreads, rule }
        })
}

fn spec(number: usize, case: &Case) -> JobSpec {
    let distinct = case.distinct.map(|(over, limit)| format!("distinct {over} limit {limit}"));
    let mut spec = job(&format!("j{number}"), case.replicas, distinct.as_deref().as_slice(), |p| {
        p.affinities.extend((case.affinity != 0).then(|| prefer("node.zone == a", case.affinity)));
        for (over, weight, target) in &case.spreads {
            p.spread.push(spread(over, *weight, target.then_some(("a", 80)).as_slice()));
        }
        if let Some((other, topology, attracts, weight)) = case.rule {
            let list = if attracts { &mut p.job_affinities } else { &mut p.job_anti_affinities };
            list.push(related(&format!("j{other}"), topology, weight));
        }
    });
    spec.placement.strategy = case.binpack.then_some(quorate_model::Strategy::Binpack);
    spec
}

fn value<'a>(node: &'a Node, attribute: &str) -> Option<&'a str> {
    attribute.strip_prefix("node.labels.").map_or(Some(node.name.as_str()), |key| node.label(key))
}

fn job_number(state: &State, task: &Task) -> usize {
    state.job(task.job).unwrap().name.as_str()[1..].parse().unwrap()
}

/// The tasks of a job on the nodes that agree with `node` in all of `attributes`.
fn tasks(state: &State, job: usize, node: &Node, attributes: &[&str]) -> usize {
    let nodes =
        state.tasks().filter(|task| job_number(state, task) == job).filter_map(|task| state.node_of(task));
    nodes.filter(|other| attributes.iter().all(|one| value(other, one) == value(node, one))).count()
}

fn is_near(state: &State, job: usize, node: &Node, topology: &str) -> bool {
    value(node, topology).is_some() && tasks(state, job, node, &[topology]) > 0
}

fn is_candidate(case: &Case, node: &Node) -> bool {
    node.label("quorate.pool").is_none() && case.distinct.is_none_or(|(over, _)| value(node, over).is_some())
}

fn fits(state: &State, cases: &[Case], job: usize, node: &Node) -> bool {
    is_candidate(&cases[job], node)
        && state.tasks_on(node.id).count() < 10
        && cases[job].distinct.is_none_or(|(over, limit)| tasks(state, job, node, &[over]) < limit)
        && cases.iter().enumerate().all(|(owner, case)| match case.rule {
            Some((other, over, attracts, 0)) if owner == job => is_near(state, other, node, over) == attracts,
            Some((other, over, false, 0)) if other == job => !is_near(state, owner, node, over),
            _ => true,
        })
}

/// Smaller is better.
fn rank(state: &State, case: &Case, job: usize, node: &Node) -> (Vec<usize>, i64, [i64; 2], NodeId) {
    let mut points = if node.label("zone") == Some("a") { f64::from(case.affinity) } else { 0.0 };
    if let Some((other, over, attracts, weight)) = case.rule
        && is_near(state, other, node, over)
    {
        points += f64::from(weight) * if attracts { 1.0 } else { -1.0 };
    }
    let mut plain = Vec::new();
    let mut counts = Vec::new();
    for &(over, weight, target) in &case.spreads {
        if weight == 0 {
            plain.push(over);
            counts.push(tasks(state, job, node, &plain));
            continue;
        }
        let values = state.nodes().filter(|one| is_candidate(case, one)).map(|one| value(one, over));
        let unlisted: BTreeSet<_> = values.filter(|value| !target || *value != Some("a")).collect();
        let rest = if target { 0.2 } else { 1.0 };
        let share = if unlisted.contains(&value(node, over)) { rest / unlisted.len() as f64 } else { 0.8 };
        let used = tasks(state, job, node, &[over]) as f64 + 0.5;
        points += f64::from(weight) * (1.0 - used / (share * f64::from(case.replicas)));
    }
    let own = tasks(state, job, node, &["node.name"]) as i64;
    let all = state.tasks_on(node.id).count() as i64;
    (counts, (-points * 1e6).round() as i64, if case.binpack { [-all, 0] } else { [own, all] }, node.id)
}

fn check_pass(lab: &mut Lab, cases: &[Case]) {
    let planned = plan(lab);
    let mut placed = Vec::new();
    let pending: Vec<_> = lab.state.unplaced().cloned().collect();
    for task in pending {
        let state = lab.state.clone();
        let job = job_number(&lab.state, &task);
        let mut nodes: Vec<_> = state.nodes().filter(|node| fits(&state, cases, job, node)).collect();
        nodes.sort_by_cached_key(|node| rank(&state, &cases[job], job, node));
        let order: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        let verdicts = assess(&state, &task);
        assert_eq!(verdicts.len(), state.nodes().count());
        assert_eq!(
            Vec::from_iter(verdicts.iter().filter(|one| one.outcome.is_ok()).map(|one| one.node)),
            order
        );
        // The state machine must refuse every node that does not fit, and then accept the best.
        let unfit = state.nodes().map(|node| node.id).filter(|node| !order.contains(node));
        let placements = unfit.chain(order.first().copied()).map(|node| (task.id, node)).collect();
        lab.done(Command::AssignTasks { placements }).unwrap();
        let assigned = lab.state.task(task.id).unwrap();
        assert_eq!(assigned.node, order.first().copied());
        assert_eq!(assess(&lab.state, assigned), verdicts, "a task does not count against itself");
        placed.extend(assigned.node.map(|node| (task.id, node)));
    }
    assert_eq!(planned.placed, placed);
    for (why, _) in planned.unplaced {
        assert_eq!(why.reasons.iter().map(|reason| reason.nodes).sum::<u32>(), why.total);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(26), ..ProptestConfig::default() })]

    #[test]
    fn rules_are_those_of_the_brute_force_reading(
        nodes in vec(
            (select(vec!["", "zone=a", "zone=b", "zone=c"]), select(vec!["", "rack=a", "rack=b"]), 0..8_u8),
            0..9,
        ),
        mut cases in vec(case(), 4),
    ) {
        let pool = |draw: u8| if draw == 0 { "quorate.pool=gpu" } else { "" };
        let labels: Vec<_> = nodes.iter().map(|(zone, rack, draw)| [*zone, *rack, pool(*draw)].join(" ")).collect();
        let mut lab = cluster(&labels);
        for (number, case) in cases.iter_mut().enumerate() {
            case.rule.take_if(|rule| rule.0 == number);
        }
        // Two jobs per pass, so that rules meet both stored tasks and those of the same pass.
        for first in [0, 2] {
            submit(&mut lab, spec(first, &cases[first]));
            submit(&mut lab, spec(first + 1, &cases[first + 1]));
            check_pass(&mut lab, &cases);
        }
    }
}
