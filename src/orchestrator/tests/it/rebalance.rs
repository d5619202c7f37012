//! Rebalancing: suggested, on command and automatic.

use quorate_base::Rng;
use quorate_model::{
    JobId, JobKind, JobSpec, NodeId, NodeStatus, TaskId, TaskState,
    options::{JobAffinity, Spread},
};
use quorate_orchestrator::{Passes, suggest_moves};
use quorate_state::{
    lab,
    pb::{self, RebalanceStatus as Status, rollout_operation::Kind},
};

use crate::{
    cluster::service,
    scenario::{Scenario, apply, drain, reserving, with_volume},
};

fn control(s: &Scenario, cancel: bool) -> Kind {
    Kind::Rebalance(pb::RebalanceControl { jobs: jobs(s).iter().map(|job| job.0).collect(), cancel })
}

fn jobs(s: &Scenario) -> Vec<JobId> {
    s.cluster.lab.state.jobs().map(|job| job.id).collect()
}

fn record(s: &Scenario) -> &pb::Rebalance {
    s.cluster.lab.state.rebalance(s.job).unwrap()
}

fn tasks_per_node(s: &Scenario) -> Vec<u32> {
    s.cluster.nodes.iter().map(|node| s.cluster.lab.state.active_task_count(*node)).collect()
}

fn automatic(mut spec: JobSpec, after: &str) -> JobSpec {
    let migrate = spec.job_options.migrate.get_or_insert_default();
    migrate.rebalance = "auto".into();
    migrate.rebalance_after = after.into();
    spec
}

/// A job on one node, and a second node that has just joined.
fn skewed(spec: JobSpec) -> Scenario {
    let mut s = Scenario::new(1, spec);
    s.cluster.join();
    s
}

#[test]
fn the_suggested_moves_start_first_and_survive_a_new_leader() {
    let mut s = skewed(service(6));
    s.cluster.join();
    s.wait(400);
    let moves = suggest_moves(&s.cluster.lab.state, &[s.job]).moves;
    assert_eq!((tasks_per_node(&s), moves.len()), (vec![6, 0, 0], 4));
    assert_eq!(moves[0].gain, "replicas per node: 6 vs 0");
    s.run(control(&s, false), 9);
    assert_eq!(tasks_per_node(&s), [6, 1, 0]);
    s.passes = Passes::default();
    s.wait(120);
    assert_eq!((tasks_per_node(&s), s.fewest), (vec![2, 2, 2], 6));
    assert_eq!((record(&s).status(), record(&s).moved), (Status::Complete, 4));
    assert!(moves.iter().all(|one| !s.ids().contains(&one.task)));
    s.cluster.delete("web", true);
    s.wait(5);
    assert_eq!(s.cluster.lab.state.count::<pb::Rebalance>(), 0);
}

#[test]
fn single_replicas_even_out_the_load_without_overshooting() {
    let mut s = Scenario::new(1, service(1));
    for name in ["a", "b", "c", "d", "e"] {
        s.run(apply(lab::spec(name, JobKind::Service { replicas: 1 }).unwrap()), 1);
    }
    s.cluster.join();
    for job in jobs(&s) {
        s.run(Kind::Rebalance(pb::RebalanceControl { jobs: vec![job.0], cancel: false }), 1);
    }
    s.wait(20);
    assert_eq!(tasks_per_node(&s), [3, 3]);
}

#[test]
fn the_state_machine_enforces_the_budget() {
    let mut spec = service(8);
    spec.job_options.migrate.get_or_insert_default().parallelism = "all".into();
    let mut s = skewed(spec);
    let step = |s: &Scenario, count| {
        let tasks = s.ids().into_iter().take(count);
        Kind::RebalanceStep(pb::RebalanceStep {
            job: s.job.0,
            seen: s.cluster.lab.at.index.0,
            status: Status::Running.into(),
            moves: tasks.map(|task| pb::RebalanceMove { task: task.0, node: 1, replacement: 0 }).collect(),
            ..Default::default()
        })
    };
    s.refused(step(&s, 1));
    s.cluster.lab.done(control(&s, false).into()).unwrap();
    s.refused(step(&s, 3));
    s.wait(1);
    s.refused(step(&s, 1));
    assert_eq!(tasks_per_node(&s), [8, 2], "a quarter of the replicas");
}

#[test]
fn tasks_with_local_data_and_jobs_that_opt_out_stay() {
    let mut fresh = with_volume(service(4));
    let mut never = service(4);
    fresh.job_options.placement.get_or_insert_default().allow_fresh_volume = true;
    never.job_options.migrate.get_or_insert_default().rebalance = "never".into();
    for (spec, why) in [(with_volume(service(4)), "volumes"), (fresh, "volumes"), (never, "never")] {
        let mut s = skewed(spec);
        assert!(suggest_moves(&s.cluster.lab.state, &[s.job]).skipped[0].1.contains(why));
        s.run(control(&s, false), 30);
        assert_eq!(tasks_per_node(&s), [4, 0]);
    }
    assert!(automatic(with_volume(service(4)), "").validate().is_err());
}

#[test]
fn an_interrupted_move_keeps_the_old_task() {
    let interrupted = |interrupt: fn(&mut Scenario)| {
        let mut s = skewed(service(4));
        let before = s.ids();
        s.run(control(&s, false), 3);
        interrupt(&mut s);
        s.wait(60);
        assert_eq!((s.ids(), s.fewest, record(&s).moved), (before, 4, 0));
        record(&s).status()
    };
    assert_eq!(interrupted(|s| s.run(control(s, true), 0)), Status::Cancelled);
    assert_eq!(interrupted(|s| s.run(drain("n1", None), 0)), Status::Failed);
    assert_eq!(interrupted(|s| s.cluster.judge(NodeId(1), NodeStatus::Down)), Status::Failed);
    assert_eq!(interrupted(crash), Status::Failed);
}

fn crash(s: &mut Scenario) {
    let replacement = TaskId(record(s).moves[0].replacement);
    s.cluster.end(replacement, TaskState::Failed);
}

#[test]
fn a_deployment_takes_over() {
    let mut s = skewed(service(4));
    s.run(control(&s, false), 3);
    s.run(apply(lab::with_image(service(4), "app:2")), 60);
    assert_eq!((record(&s).status(), s.serving("app:2"), s.fewest), (Status::Cancelled, 4, 3));
}

#[test]
fn automatic_moves_wait_for_a_stable_node_and_back_off_after_a_failure() {
    let mut s = skewed(automatic(service(4), "30s"));
    s.wait(29);
    assert_eq!(tasks_per_node(&s), [4, 0]);
    s.wait(1);
    crash(&mut s);
    s.wait(59);
    assert_eq!((tasks_per_node(&s), record(&s).status()), (vec![4, 0], Status::Failed));
    s.wait(30);
    assert_eq!((tasks_per_node(&s), record(&s).status(), s.fewest), (vec![2, 2], Status::Complete, 4));
}

/// A job that seeks the next one and avoids the previous one, if it has affinities.
fn random_job(rng: &mut Rng, number: u32) -> JobSpec {
    let kind = JobKind::Service { replicas: rng.between(1, 5) as u32 };
    let mut spec = reserving(lab::spec(&format!("s{number}"), kind).unwrap(), rng.between(10, 90));
    let rule = |other| JobAffinity { job: format!("s{other}"), weight: 50, ..Default::default() };
    let placement = spec.job_options.placement.get_or_insert_default();
    let weight = if rng.chance(0.5) { 0 } else { 40 };
    placement.spread.push(Spread { attribute: "node.labels.zone".into(), weight, ..Default::default() });
    if rng.chance(0.5) {
        placement.job_affinities.push(rule(number + 1));
        placement.job_anti_affinities.push(rule(number - 1));
    }
    automatic(spec, "1s")
}

#[test]
fn automatic_rebalancing_of_random_clusters_comes_to_rest() {
    for seed in 0..20 {
        let mut rng = Rng::seeded(seed);
        let mut s = Scenario::new(2, automatic(reserving(service(6), 10), "1s"));
        for number in 1..=4 {
            s.run(apply(random_job(&mut rng, number)), 0);
        }
        (0..rng.between(1, 4)).for_each(|_| s.cluster.join());
        for node in 0..s.cluster.nodes.len() {
            let set = [("zone".to_owned(), rng.below(3).to_string())].into();
            s.run(Kind::Label(pb::NodeLabel { node: format!("n{node}"), set, remove: Vec::new() }), 0);
        }
        s.wait(300);
        let settled = s.cluster.lab.at;
        s.wait(100);
        assert_eq!((s.cluster.lab.at, s.fewest), (settled, 6), "seed {seed}");
        assert_eq!(suggest_moves(&s.cluster.lab.state, &jobs(&s)), Default::default(), "seed {seed}");
        assert!(!tasks_per_node(&s).contains(&0), "seed {seed}");
    }
}
