//! Pools, `distinct` and the rules between jobs during updates, drains and label changes.

use quorate_model::{
    Constraint, JobKind, JobSpec,
    options::{JobAffinity, Spread},
};
use quorate_state::{
    lab,
    pb::{self, rollout_operation::Kind},
};

use crate::{
    cluster::service,
    scenario::{Scenario, apply, drain, release},
};

fn label(node: &str, key: &str, value: &str) -> Kind {
    let set = [(key.to_owned(), value.to_owned())].into();
    Kind::Label(pb::NodeLabel { node: node.into(), set, remove: vec![] })
}

pub(crate) fn constrained(mut spec: JobSpec, text: &str) -> JobSpec {
    spec.placement.constraints.push(Constraint::parse("constraint", text).unwrap());
    spec
}

pub(crate) fn related(mut spec: JobSpec, job: &str, attracts: bool) -> JobSpec {
    let placement = spec.job_options.placement.get_or_insert_default();
    let list = if attracts { &mut placement.job_affinities } else { &mut placement.job_anti_affinities };
    list.push(JobAffinity { job: job.into(), ..JobAffinity::default() });
    spec
}

fn db() -> JobSpec {
    lab::spec("db", JobKind::Service { replicas: 1 }).unwrap()
}

#[test]
fn a_start_first_update_needs_no_spare_distinct_host() {
    let spec = constrained(service(3), "distinct_hosts");
    let mut s = Scenario::new(3, spec.clone());
    s.run(apply(release(spec, "app:2", |update| update.order = "start-first".into())), 60);
    assert_eq!((s.serving("app:2"), s.nodes(), s.fewest), (3, vec![0, 1, 2], 3));
}

#[test]
fn distinct_holds_through_a_drain_and_a_label_change() {
    let mut s = Scenario::new(4, constrained(service(2), "distinct node.labels.rack"));
    for (node, rack) in [("n0", "a"), ("n1", "b"), ("n2", "b"), ("n3", "a")] {
        s.run(label(node, "rack", rack), 10);
    }
    assert_eq!(s.nodes(), [0, 1]);
    s.fewest = 2;
    s.run(drain("n0", None), 20);
    assert_eq!(s.nodes(), [3, 1]);
    s.run(label("n1", "rack", "a"), 20);
    assert_eq!((s.nodes(), s.fewest), (vec![3, 2], 2));
}

#[test]
fn a_job_waits_for_its_affinity_and_follows_it() {
    let mut s = Scenario::new(3, related(service(1), "db", true));
    assert!(s.nodes().is_empty());
    s.run(apply(constrained(db(), "node.name == n1")), 20);
    assert_eq!(s.nodes(), [1]);
    s.run(apply(constrained(db(), "node.name == n2")), 30);
    assert_eq!(s.nodes(), [2]);
}

#[test]
fn jobs_that_follow_each_other_do_not_trade_places() {
    let mut s = Scenario::new(2, service(1));
    s.run(apply(db()), 20);
    let before = s.ids();
    s.cluster.lab.job(related(db(), service(1).name.as_str(), true)).unwrap();
    s.run(apply(related(service(1), "db", true)), 30);
    assert_eq!(s.ids(), before);
}

#[test]
fn a_new_anti_affinity_moves_only_the_tasks_that_break_it() {
    let mut s = Scenario::new(2, service(2));
    let before = s.ids();
    s.run(apply(db()), 20);
    s.run(apply(related(service(2), "db", false)), 20);
    assert_eq!((s.nodes(), s.ids()[1], s.status(2), s.fewest), (vec![1, 1], before[1], "successful", 2));
}

#[test]
fn a_node_that_joins_a_pool_keeps_only_the_jobs_that_ask_for_it() {
    let global = lab::spec("monitor", JobKind::Global).unwrap();
    for (spec, expected) in [
        (service(2), vec![1, 1]),
        (global.clone(), vec![1]),
        (constrained(global, "node.pool is set"), vec![0, 1]),
    ] {
        let mut s = Scenario::new(2, spec);
        s.run(label("n0", "quorate.pool", "gpu"), 20);
        assert_eq!(s.nodes(), expected);
    }
}

#[test]
fn scaling_down_keeps_the_spread() {
    let mut s = Scenario::new(4, service(4));
    for (node, zone) in [("n0", "a"), ("n1", "a"), ("n2", "a"), ("n3", "b")] {
        s.run(label(node, "zone", zone), 0);
    }
    let mut spec = service(2);
    let spread = Spread { attribute: "node.zone".into(), ..Spread::default() };
    spec.job_options.placement.get_or_insert_default().spread.push(spread);
    s.run(apply(spec), 10);
    assert_eq!(s.nodes(), [0, 3]);
}
