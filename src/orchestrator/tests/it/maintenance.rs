//! Drains, placement rules that keep holding, volumes and node removal.

use std::time::Duration;

use quorate_model::{
    ClusterVersion, Constraint, JobKind, JobSpec, Manager, NodeId, NodeStatus, RaftId, Revision, TaskState,
};
use quorate_orchestrator::{DrainStep, drain_report};
use quorate_state::{
    Command,
    lab::{self, with_image},
    pb::{self, rollout_operation::Kind},
};

use crate::{
    cluster::{batch, service},
    scenario::{Scenario, apply, drain, release, reserving, with_volume},
};

const N0: NodeId = NodeId(0);

fn steps(s: &Scenario) -> Vec<DrainStep> {
    drain_report(&s.cluster.lab.state, N0, false).into_iter().map(|task| task.step).collect()
}

fn drained(s: &Scenario) -> bool {
    s.cluster.lab.state.node(N0).unwrap().drain.as_ref().unwrap().completed_at.is_some()
}

fn constrained(mut spec: JobSpec, text: &str) -> JobSpec {
    spec.placement.constraints.push(Constraint::parse("constraint", text).unwrap());
    spec
}

#[test]
fn a_drain_starts_replacements_first_and_stops_global_tasks_last() {
    let mut s = Scenario::new(2, service(4));
    s.run(apply(lab::spec("monitor", JobKind::Global).unwrap()), 1);
    s.run(drain("n0", None), 9);
    assert_eq!(steps(&s), [DrainStep::Replacing, DrainStep::Waiting, DrainStep::Global]);
    s.wait(11);
    assert_eq!((steps(&s), drained(&s), s.nodes(), s.fewest), (vec![], true, vec![1; 4], 4));
}

#[test]
fn what_cannot_move_is_reported_and_runs_until_the_deadline() {
    for (spec, step) in [
        (reserving(service(2), 600), DrainStep::Blocked),
        (with_volume(service(2)), DrainStep::Blocked),
        (batch(2, 2), DrainStep::Finishing),
    ] {
        let mut s = Scenario::new(2, spec);
        assert_eq!(steps(&s), [step]);
        s.run(drain("n0", Some(60)), 59);
        assert_eq!((steps(&s), drained(&s), s.fewest), (vec![step], false, 2));
        s.wait(1);
        assert!(drained(&s));
        s.run(Kind::Undrain(pb::NodeUndrain { node: "n0".into() }), 1);
        assert_eq!(s.ready().len(), 2);
    }
}

#[test]
fn a_drain_and_an_update_share_one_budget() {
    let mut spec = service(4);
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    spec.job_options.migrate.get_or_insert_default().parallelism = "100%".into();
    let mut s = Scenario::new(2, spec.clone());
    s.run(apply(with_image(spec.clone(), "unready")), 1);
    s.run(drain("n0", None), 60);
    assert!(!drained(&s), "the update has used up the budget");
    s.run(apply(spec), 60);
    assert_eq!((drained(&s), s.ready().len(), s.fewest), (true, 4, 3));
}

#[test]
fn a_waiting_canary_does_not_block_a_drain() {
    let mut s = Scenario::new(2, service(2));
    s.run(apply(release(service(2), "app:2", |u| u.canary = "100%".into())), 20);
    s.run(drain("n0", None), 30);
    assert_eq!((drained(&s), s.serving("app:1"), s.serving("app:2"), s.fewest), (true, 2, 2, 2));
}

#[test]
fn only_the_tasks_that_break_a_rule_move() {
    let mut s = Scenario::new(3, service(3));
    let before = s.ids();
    s.run(apply(constrained(service(3), "node.labels.disk != hdd")), 20);
    assert_eq!(s.ids(), before);
    let set = [("disk".to_owned(), "hdd".to_owned())].into();
    s.run(Kind::Label(pb::NodeLabel { node: "n0".into(), set, remove: vec![] }), 10);
    assert_eq!((s.nodes(), &s.ids()[1..]), (vec![1, 1, 2], &before[1..]));
    let mut spread = service(3);
    spread.placement.max_per_node = 1;
    s.run(apply(spread), 10);
    assert_eq!((s.nodes(), s.status(3), s.fewest), (vec![1, 0, 2], "successful", 3));
}

#[test]
fn a_role_constraint_follows_the_managers() {
    let spec = constrained(service(1), "node.role == worker");
    let mut s = Scenario::new(2, spec);
    let manager = Manager {
        id: RaftId(1),
        name: "n0".parse().unwrap(),
        api_addr: String::new(),
        agent_addr: String::new(),
        raft_addr: String::new(),
        binary_version: String::new(),
        can_follow: ClusterVersion::NEWEST,
        voter: true,
        gave_up: None,
        changed: Revision(0),
    };
    assert_eq!(s.nodes(), [0]);
    s.run(Command::UpsertManager { manager }, 10);
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn a_task_stays_with_its_volume() {
    let mut s = Scenario::new(2, constrained(with_volume(service(1)), "node.name == n1"));
    let mut spec = with_image(with_volume(service(1)), "app:2");
    s.run(Kind::Cordon(pb::NodeCordon { node: "n1".into(), cordoned: true }), 0);
    s.run(apply(spec.clone()), 10);
    for replicas in [0, 1] {
        s.cluster.scale(replicas);
        s.wait(1);
    }
    assert_eq!((s.nodes(), s.serving("app:2")), (vec![1], 1));
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    s.cluster.lab.pass(Duration::from_secs(100 * 3600));
    s.wait(1);
    let why = s.cluster.live(s.job)[&0].explanation.as_ref().unwrap().to_string();
    assert!(why.contains("is down") && why.contains("volume is on n1"), "{why}");
    spec.job_options.placement.get_or_insert_default().allow_fresh_volume = true;
    s.run(apply(spec), 1);
    assert_eq!(s.nodes(), [0]);
}

#[test]
fn rescheduling_prefers_the_node_that_failed_longest_ago() {
    for spec in [service(1), batch(1, 1)] {
        let mut s = Scenario::new(3, spec);
        for next in [1, 2, 0, 1] {
            s.cluster.end(s.ids()[0], TaskState::Failed);
            s.wait(40);
            assert_eq!(s.nodes(), [next]);
        }
    }
}

#[test]
fn only_dead_nodes_are_removed_or_collected() {
    let mut s = Scenario::new(3, service(3));
    let remove = || Kind::RemoveNode(pb::NodeRemove { node: "n0".into(), force: false });
    assert!(s.refused(remove()).contains("n0 is still up"));
    s.cluster.judge(N0, NodeStatus::Down);
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    s.run(remove(), 1);
    assert_eq!((s.nodes(), s.cluster.lab.state.nodes().count()), (vec![2; 3], 2));
    s.cluster.lab.pass(Duration::from_secs(72 * 3600));
    s.wait(0);
    assert_eq!(s.cluster.lab.state.nodes().count(), 1);
    let mut snapshot = quorate_state::Builder::default();
    s.cluster.lab.state.records().for_each(|record| snapshot.push(record).unwrap());
}
