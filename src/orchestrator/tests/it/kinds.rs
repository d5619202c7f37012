//! Global jobs, dependencies and the policies for a lost node.

use quorate_model::{
    JobKind, JobSpec, NodeId, NodeStatus, RestartCondition, TaskState,
    options::{Dependency, NodeLossOptions, OneOffOptions},
};
use quorate_state::{
    Command, TaskOrder,
    lab::{self, with_image},
    pb::{self, rollout_operation::Kind},
};

use crate::{
    cluster::{batch, service},
    scenario::{Scenario, apply},
};

fn after(mut spec: JobSpec, job: &str, condition: &str) -> JobSpec {
    spec.job_options.depends_on.push(Dependency {
        job: job.into(),
        condition: condition.into(),
        ..Dependency::default()
    });
    spec
}

/// A one-replica service whose node has just gone down.
fn lost(edit: impl FnOnce(&mut NodeLossOptions)) -> Scenario {
    let mut spec = service(1);
    edit(spec.job_options.on_node_loss.get_or_insert_default());
    let mut s = Scenario::new(2, spec);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s
}

#[test]
fn a_global_job_follows_the_nodes_and_updates_within_its_budget() {
    let spec = lab::spec("web", JobKind::Global).unwrap();
    let mut s = Scenario::new(3, spec.clone());
    s.run(Kind::Cordon(pb::NodeCordon { node: "n0".into(), cordoned: true }), 0);
    s.run(apply(with_image(spec, "app:2")), 30);
    assert_eq!((s.status(2), s.serving("app:2"), s.fewest), ("successful", 3, 2));
    s.cluster.join();
    for (status, nodes) in [(NodeStatus::Down, vec![0, 2, 3]), (NodeStatus::Ready, vec![0, 1, 2, 3])] {
        s.cluster.judge(NodeId(1), status);
        s.wait(0);
        assert_eq!(s.nodes(), nodes);
    }
}

#[test]
fn a_global_batch_runs_once_on_each_node_including_later_ones() {
    let mut s = Scenario::new(2, lab::spec("cleanup", JobKind::GlobalBatch).unwrap());
    for nodes in [vec![0, 1], vec![2]] {
        assert_eq!((s.nodes(), s.job_status()), (nodes, "active"));
        s.ids().into_iter().for_each(|task| s.cluster.end(task, TaskState::Complete));
        s.wait(10);
        assert_eq!(s.job_status(), "complete");
        s.cluster.join();
        s.wait(0);
    }
}

#[test]
fn a_new_job_fails_at_its_deadline_but_still_starts_after_its_dependencies() {
    let mut s = Scenario::new(1, after(after(service(2), "db", "healthy"), "import", "completed"));
    let db = lab::spec("db", JobKind::Service { replicas: 1 }).unwrap();
    let import = s.cluster.submit(after(batch(1, 1), "db", ""));
    s.wait(1);
    assert_eq!(s.cluster.lab.state.task_count(), 0);
    s.run(apply(with_image(db.clone(), "unready")), 700);
    s.cluster.end(s.cluster.live(import)[&0].id, TaskState::Complete);
    s.wait(0);
    assert_eq!(s.deployment(1).progress.as_ref().unwrap().waiting, "waiting for db to be healthy");
    assert_eq!((s.status(1), s.ready().len()), ("failed", 0));
    s.run(apply(db.clone()), 4);
    assert_eq!((s.status(1), s.ready().len()), ("successful", 2));
    assert!(s.refused(apply(after(db, "import", ""))).contains("dependency cycle: db -> import -> db"));
    assert!(s.refused(apply(after(service(2), "db", "completed"))).contains("never completes"));
}

#[test]
fn a_lost_task_is_replaced_only_after_its_wait() {
    // Two leases, the stop grace period and the margin.
    for (mut s, seconds) in
        [(lost(|o| o.single_instance = true), 25), (lost(|o| o.replace_after = "1m".into()), 60)]
    {
        s.wait(seconds - 1);
        assert!(s.ready().is_empty());
        assert!(
            s.cluster.lab.state.waiting_reason(&s.cluster.live(s.job)[&0]).unwrap().contains("node is down")
        );
        s.wait(1);
        assert_eq!(s.nodes(), [1]);
    }
}

#[test]
fn on_return_chooses_the_task_that_stays() {
    for (on_return, stays) in [("", 1), ("stop-newer", 0)] {
        let mut s = lost(|o| o.on_return = on_return.into());
        s.wait(60);
        assert_eq!(s.nodes(), [1]);
        s.cluster.judge(NodeId(0), NodeStatus::Ready);
        s.wait(10);
        assert_eq!(s.nodes(), [stays]);
    }
}

#[test]
fn a_one_off_task_that_is_stopped_is_not_replaced() {
    let mut spec = batch(1, 1);
    spec.restart.condition = RestartCondition::Never;
    spec.task_options.one_off = Some(OneOffOptions { job: "web".to_owned(), ..OneOffOptions::default() });
    let mut s = Scenario::new(2, spec);
    let task = s.ids()[0];
    s.run(Command::OrderTask { task, order: TaskOrder::Stop, expect: None }, 10);
    assert_eq!((s.job_status(), s.cluster.lab.state.task_count()), ("failed", 1));
}

#[test]
fn a_batch_without_retries_runs_once() {
    for (returns, status) in [(true, "complete"), (false, "failed")] {
        let mut spec = batch(1, 1);
        spec.restart.condition = RestartCondition::Never;
        let mut s = Scenario::new(2, spec.clone());
        let task = s.ids()[0];
        s.cluster.judge(NodeId(0), NodeStatus::Down);
        s.wait(25);
        if returns {
            s.cluster.judge(NodeId(0), NodeStatus::Ready);
            s.cluster.end(task, TaskState::Complete);
        }
        s.cluster.lab.pass(s.cluster.lab.state.settings().orphan_after);
        s.wait(1);
        s.run(apply(JobSpec { labels: [("team".into(), "a".into())].into(), ..spec }), 10);
        assert_eq!((s.job_status(), s.cluster.lab.state.task_count()), (status, 1));
    }
}
