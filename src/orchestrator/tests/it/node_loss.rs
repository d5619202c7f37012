//! A task on a down node may still be serving.

use quorate_model::{JobKind, NodeId, NodeStatus, TaskState, TaskStatus, recorded::tasks::LEASE_LAPSED};
use quorate_state::{
    lab::{self, with_image},
    pb::RolloutVerb,
};

use crate::{
    cluster::{batch, service},
    image_copies::for_arm64,
    scenario::{Scenario, apply, control, drain, release, reserving, with_volume},
};

const N0: NodeId = NodeId(0);

fn set(s: &mut Scenario, node: NodeId, status: NodeStatus, seconds: u64) {
    s.cluster.judge(node, status);
    s.wait(seconds);
}

fn live_count(s: &Scenario) -> usize {
    s.cluster.lab.state.tasks_of(s.job).filter(|task| task.is_live()).count()
}

#[test]
fn a_task_that_can_run_nowhere_else_survives_its_node_being_down() {
    let global = lab::spec("web", JobKind::Global).unwrap();
    for (nodes, spec) in [(1, service(2)), (1, batch(1, 1)), (2, with_volume(service(1))), (2, global)] {
        let mut s = Scenario::new(nodes, spec.clone());
        let before = s.ids();
        set(&mut s, N0, NodeStatus::Down, 60);
        set(&mut s, N0, NodeStatus::Ready, 20);
        assert_eq!((s.ids(), live_count(&s)), (before.clone(), before.len()), "{:?}", spec.kind);
    }
}

#[test]
fn a_lost_task_is_given_up_only_when_its_replacement_is_ready() {
    let mut s = Scenario::new(2, service(1));
    let old = s.ids()[0];
    s.cluster.judge(N0, NodeStatus::Down);
    s.cluster.settle();
    assert_eq!(live_count(&s), 2, "the replacement is placed, but has not started");
    set(&mut s, N0, NodeStatus::Ready, 1);
    assert_eq!((s.ids(), live_count(&s)), (vec![old], 1));
    set(&mut s, N0, NodeStatus::Down, 0);
    assert_eq!((s.nodes(), live_count(&s)), (vec![1], 1));
    set(&mut s, N0, NodeStatus::Ready, 1);
    assert_eq!(
        (s.nodes(), s.cluster.lab.state.task(old).unwrap().status.state),
        (vec![1], TaskState::Shutdown)
    );
}

#[test]
fn a_rollback_keeps_a_lost_canary_that_may_serve_alone() {
    let mut s = Scenario::new(1, service(1));
    let old = s.ids()[0];
    s.run(apply(release(service(1), "app:2", |u| u.canary = "1".into())), 20);
    let canary = *s.ids().last().unwrap();
    s.cluster.end(old, TaskState::Failed);
    set(&mut s, N0, NodeStatus::Down, 10);
    s.run(control(RolloutVerb::Rollback), 10);
    assert!(s.cluster.lab.state.task(canary).unwrap().is_live());
    set(&mut s, N0, NodeStatus::Ready, 30);
    assert_eq!((s.serving("app:1"), s.serving("app:2")), (1, 0));
}

#[test]
fn a_replica_and_its_canary_both_survive_an_outage_of_their_only_node() {
    let mut s = Scenario::new(1, service(1));
    s.run(apply(release(service(1), "app:2", |u| u.canary = "1".into())), 20);
    let before = s.ids();
    set(&mut s, N0, NodeStatus::Down, 30);
    set(&mut s, N0, NodeStatus::Ready, 20);
    assert_eq!((s.ids(), before.len(), s.status(2)), (before, 2, "awaiting promotion"));
}

#[test]
fn draining_a_down_node_gives_up_its_tasks() {
    let mut s = Scenario::new(2, reserving(service(2), 600));
    set(&mut s, N0, NodeStatus::Down, 1);
    s.run(drain("n0", None), 1);
    let node = s.cluster.lab.state.node(N0).unwrap();
    assert!(node.drain.as_ref().unwrap().completed_at.is_some());
}

#[test]
fn a_single_instance_is_adopted_before_its_fence_and_retried_at_once_after_it() {
    let mut spec = service(1);
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    spec.restart.condition = quorate_model::RestartCondition::Never;
    let mut s = Scenario::new(2, spec);
    let before = s.ids();
    set(&mut s, N0, NodeStatus::Down, 5);
    set(&mut s, N0, NodeStatus::Ready, 1);
    assert_eq!(s.ids(), before);
    s.cluster.tell(
        before[0],
        TaskStatus::by_manager(TaskState::Failed, s.cluster.lab.now).with_reason(LEASE_LAPSED),
    );
    s.wait(0);
    assert_eq!(s.ready().len(), 1);
}

#[test]
fn a_global_batch_takes_back_the_task_of_a_returning_node() {
    let mut s = Scenario::new(2, lab::spec("web", JobKind::GlobalBatch).unwrap());
    let tasks = s.ids();
    s.cluster.end(tasks[1], TaskState::Complete);
    set(&mut s, N0, NodeStatus::Down, 5);
    set(&mut s, N0, NodeStatus::Ready, 1);
    assert_eq!((s.ids(), s.job_status()), (vec![tasks[0]], "active"));
}

#[test]
fn nothing_is_stopped_or_placed_on_the_word_of_suspected_nodes() {
    let mut s = Scenario::new(3, service(3));
    let before = s.ids();
    s.passes.suspect(&[NodeId(1), N0]);
    s.run(apply(with_image(service(4), "app:2")), 60);
    assert_eq!((&s.ids()[..3], s.nodes()[3]), (&before[..], 2));
    assert!(s.deployment(2).progress.as_ref().unwrap().waiting.contains("silent nodes"));
    s.passes.suspect(&[]);
    s.wait(60);
    assert_eq!((s.serving("app:2"), s.status(2)), (4, "successful"));
}

#[test]
fn a_drain_does_not_stop_a_single_instance_for_room_on_a_suspected_node() {
    let mut spec = service(1);
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    let mut s = Scenario::new(3, spec);
    s.passes.suspect(&[NodeId(1), NodeId(2)]);
    s.run(drain("n0", None), 30);
    assert_eq!((s.nodes(), s.fewest), (vec![0], 1));
    s.passes.suspect(&[]);
    s.wait(1);
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn preemption_is_no_reason_to_give_up_a_batch_task_that_no_other_node_would_take() {
    let mut spec = batch(1, 1);
    spec.placement
        .constraints
        .push(quorate_model::Constraint::parse("constraint", "node.name == n0").unwrap());
    let mut s = Scenario::new(2, spec);
    s.run(quorate_state::preemption::configure(true), 0);
    let before = s.ids();
    set(&mut s, N0, NodeStatus::Down, 30);
    set(&mut s, N0, NodeStatus::Ready, 1);
    assert_eq!(s.ids(), before);
}

#[test]
fn a_batch_task_is_given_up_only_for_victims_on_a_node_that_runs_its_image() {
    for (architecture, is_kept) in [("x86_64", true), ("aarch64", false)] {
        let mut victim = reserving(service(1), 1000);
        victim.priority = 10;
        let mut s = Scenario::new(0, service(0));
        s.cluster.join_preparing(architecture);
        s.run(apply(victim), 20);
        s.cluster.join_preparing("aarch64");
        let spec = for_arm64(&mut s.cluster, batch(1, 1));
        s.job = s.cluster.submit(spec);
        s.run(quorate_state::preemption::configure(true), 5);
        assert_eq!(s.nodes(), [1]);
        let before = s.ids();
        set(&mut s, NodeId(1), NodeStatus::Down, 30);
        set(&mut s, NodeId(1), NodeStatus::Ready, 1);
        assert_eq!(s.ids() == before, is_kept, "{architecture}");
    }
}

#[test]
fn a_stale_scale_down_keeps_a_displaced_task_whose_node_has_returned() {
    let mut s = Scenario::new(2, reserving(service(2), 600));
    let last = s.ready()[1].clone();
    s.cluster.judge(N0, NodeStatus::Down);
    set(&mut s, NodeId(1), NodeStatus::Down, 1);
    s.cluster.scale(1);
    let plan = s.cluster.commands("service").remove(0);
    s.cluster.judge(last.node.unwrap(), NodeStatus::Ready);
    s.run(plan, 1);
    assert_eq!((s.ids(), live_count(&s)), (vec![last.id], 1));
}
