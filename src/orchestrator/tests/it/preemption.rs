//! Preemption. Each pass here starts from the state alone, as a new leader's does.

use quorate_model::{JobId, JobKind, JobSpec, NodeStatus, RestartCondition, TaskId, TaskState};
use quorate_state::preemption::configure;

use crate::{
    cluster::{Cluster, service},
    devices::{offer, with_gpus},
    scenario::drain,
};

fn job(priority: u8, replicas: u32, cpu_millis: u64) -> JobSpec {
    let mut spec = JobSpec { name: format!("p{priority}").parse().unwrap(), priority, ..service(replicas) };
    spec.containers.values_mut().for_each(|container| container.reserve.cpu_millis = cpu_millis);
    spec
}

/// Nodes of one CPU that run `jobs`, with preemption on.
fn running(nodes: u32, jobs: &[JobSpec]) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    offer(&mut cluster, "a");
    for spec in jobs {
        cluster.submit(spec.clone());
        cluster.converge();
    }
    cluster.run(configure(true));
    cluster
}

/// Submits a job, without letting any victim stop.
fn contend(cluster: &mut Cluster, spec: JobSpec) -> JobId {
    let job = cluster.submit(spec);
    cluster.settle();
    job
}

fn victims(cluster: &Cluster) -> Vec<TaskId> {
    cluster
        .lab
        .state
        .tasks()
        .filter(|task| task.tracking.preempted_by().is_some())
        .map(|task| task.id)
        .collect()
}

/// Converges, and returns the running tasks of `job` and the priorities of all victims.
fn result(cluster: &mut Cluster, job: JobId) -> (usize, Vec<u8>) {
    cluster.converge();
    let state = &cluster.lab.state;
    assert_eq!(state.nominees().count(), 0);
    let priorities = victims(cluster).iter().map(|id| state.priority_of(state.task(*id).unwrap())).collect();
    (cluster.count(job, TaskState::Running), priorities)
}

#[test]
fn only_necessary_victims_of_the_lowest_priority_are_stopped() {
    let mut once = JobSpec { kind: JobKind::Batch { completions: 1, parallelism: 1 }, ..job(1, 1, 1000) };
    once.restart.condition = RestartCondition::Never;
    let mut single = job(90, 2, 500);
    single.placement.max_per_node = 1;
    let gpu = |priority| with_gpus(job(priority, 1, 100), 1);
    let cases = [
        ("a gap of 9", 1, vec![job(50, 1, 1000)], job(59, 1, 100), (0, vec![])),
        ("a gap of 10", 1, vec![job(50, 1, 1000)], job(60, 1, 100), (1, vec![50])),
        ("lowest first", 2, vec![job(30, 1, 1000), job(20, 2, 500)], job(35, 1, 1000), (1, vec![20, 20])),
        ("across nodes", 2, vec![job(25, 1, 1000), job(20, 2, 500)], job(90, 1, 1000), (1, vec![20, 20])),
        ("fewest", 1, vec![job(20, 3, 100), job(25, 1, 700)], job(90, 1, 600), (1, vec![25])),
        ("shared room", 2, vec![job(20, 2, 1000)], job(90, 3, 300), (3, vec![20])),
        ("no use", 1, vec![job(20, 1, 500), job(85, 1, 500)], job(90, 1, 600), (0, vec![])),
        ("at most once", 1, vec![once], job(90, 1, 100), (0, vec![])),
        ("maxPerNode", 1, vec![job(20, 2, 500)], single, (1, vec![20])),
        ("a device", 1, vec![job(20, 1, 100), gpu(25)], gpu(90), (1, vec![25])),
    ];
    for (case, nodes, jobs, spec, expected) in cases {
        let mut cluster = running(nodes, &jobs);
        let id = contend(&mut cluster, spec);
        assert_eq!(result(&mut cluster, id), expected, "{case}");
    }
}

#[test]
fn capacity_is_held_while_victims_stop_one_by_one() {
    let mut cluster = running(1, &[job(20, 6, 250)]);
    let high = contend(&mut cluster, job(90, 1, 750));
    let stopping = victims(&cluster);
    for victim in &stopping {
        assert_eq!(cluster.count(high, TaskState::Pending), 1);
        cluster.end(*victim, TaskState::Shutdown);
        cluster.settle();
        assert_eq!(victims(&cluster), stopping);
    }
    assert_eq!(result(&mut cluster, high), (1, vec![20; 3]));
    let victim = cluster.lab.state.task(stopping[0]).unwrap();
    assert_eq!(victim.tracking.preempted_by().unwrap().task, cluster.live(high)[&0].id);
    let successor = &cluster.live(victim.job)[&victim.slot.0];
    assert_eq!((successor.attempt, successor.not_before.as_millis()), (0, 0));
}

#[test]
fn the_successors_of_victims_are_placed_together_unless_one_does_not_stop() {
    for is_stuck in [false, true] {
        let mut cluster = running(1, &[job(20, 2, 500)]);
        contend(&mut cluster, job(90, 1, 1000));
        let [first, second] = victims(&cluster)[..] else { panic!("two victims") };
        let victim = cluster.lab.state.task(first).unwrap().clone();
        let is_placed = |cluster: &Cluster| cluster.live(victim.job)[&victim.slot.0].node.is_some();
        cluster.end(first, TaskState::Shutdown);
        // The nominee may take one of them.
        (0..2).for_each(|_| cluster.join());
        cluster.settle();
        assert!(!is_placed(&cluster));
        if is_stuck {
            cluster.lab.pass(std::time::Duration::from_secs(20));
        } else {
            cluster.end(second, TaskState::Shutdown);
        }
        cluster.settle();
        assert!(is_placed(&cluster));
    }
}

#[test]
fn a_nomination_moves_when_its_node_goes_down() {
    let mut cluster = running(2, &[job(20, 2, 1000)]);
    let high = contend(&mut cluster, job(90, 1, 1000));
    cluster.judge(cluster.live(high)[&0].tracking.nominated().unwrap(), NodeStatus::Down);
    assert_eq!(result(&mut cluster, high), (1, vec![20, 20]));
}

#[test]
fn a_hold_ends_with_its_job_its_node_or_the_setting() {
    let endings: [fn(&mut Cluster); 3] =
        [|c| c.delete("p90", false), |c| c.judge(c.nodes[0], NodeStatus::Down), |c| c.run(configure(false))];
    for end in endings {
        let mut cluster = running(1, &[job(20, 1, 1000)]);
        contend(&mut cluster, job(90, 1, 1000));
        assert_eq!(cluster.lab.state.nominees().count(), 1);
        end(&mut cluster);
        cluster.settle();
        assert_eq!(cluster.lab.state.nominees().count(), 0);
    }
}

#[test]
fn a_stale_plan_stops_nothing() {
    let changes: [fn(&mut Cluster); 2] = [
        |c| c.run(configure(false)),
        |c| {
            c.submit(JobSpec { priority: 85, ..job(20, 1, 1000) });
        },
    ];
    for change in changes {
        let mut cluster = running(1, &[job(20, 1, 1000)]);
        cluster.run(configure(false));
        let high = contend(&mut cluster, job(90, 1, 1000));
        cluster.run(configure(true));
        let plan = cluster.commands("placement").pop().unwrap();
        change(&mut cluster);
        assert!(!cluster.lab.done(plan).unwrap().is_whole());
        assert_eq!(result(&mut cluster, high), (0, vec![]));
    }
}

#[test]
fn a_dry_run_counts_only_the_victims_that_it_adds() {
    let mut cluster = running(1, &[job(20, 4, 250)]);
    let low = cluster.lab.state.jobs().next().unwrap().id;
    let planned = |cluster: &Cluster, spec: JobSpec| {
        let outcome = quorate_orchestrator::dry_run(&cluster.lab.state, spec.into(), cluster.lab.now);
        Vec::from_iter(outcome.unwrap().preempted)
    };
    assert_eq!(planned(&cluster, job(29, 2, 250)), []);
    assert_eq!(planned(&cluster, job(90, 2, 250)), [(low, 2)]);
    contend(&mut cluster, job(90, 2, 250));
    assert_eq!(planned(&cluster, job(90, 3, 250)), [(low, 1)]);
}

#[test]
fn an_adopted_task_remembers_that_its_replacement_preempted() {
    let mut cluster = running(2, &[job(90, 1, 800), job(10, 1, 800)]);
    let urgent = cluster.submit(job(90, 1, 800));
    let first = cluster.live(urgent)[&0].clone();
    cluster.judge(first.node.unwrap(), NodeStatus::Down);
    cluster.settle();
    let [victim] = victims(&cluster)[..] else { panic!("the replacement needs one victim") };
    cluster.end(victim, TaskState::Shutdown);
    cluster.settle();
    cluster.judge(first.node.unwrap(), NodeStatus::Ready);
    cluster.settle();
    let adopted = &cluster.live(urgent)[&0];
    assert_eq!(adopted.id, first.id);
    assert!(!cluster.lab.state.may_take_victims(adopted));
}

#[test]
fn a_slot_that_fails_after_preempting_does_not_preempt_again() {
    let mut cluster = running(1, &[job(10, 1, 800)]);
    let urgent = contend(&mut cluster, job(90, 1, 800));
    cluster.converge();
    cluster.end(cluster.live(urgent)[&0].id, TaskState::Failed);
    cluster.converge();
    cluster.wait_out();
    assert_eq!(victims(&cluster).len(), 1);
    assert!(cluster.live(urgent)[&0].is_unplaced());
    // A corrected version has a new chance.
    cluster.submit(quorate_state::lab::with_image(job(90, 1, 800), "app:2"));
    cluster.converge();
    assert_eq!(victims(&cluster).len(), 2);
}

#[test]
fn a_failing_slot_that_is_moved_and_then_lost_does_not_preempt_again() {
    let mut cluster = running(1, &[job(10, 1, 800)]);
    let urgent = contend(&mut cluster, job(90, 1, 800));
    cluster.converge();
    cluster.end(cluster.live(urgent)[&0].id, TaskState::Failed);
    cluster.converge();
    cluster.wait_out();
    cluster.join();
    cluster.settle();
    let retry = cluster.live(urgent)[&0].id;
    cluster.join();
    cluster.run(drain("n1", None).into());
    cluster.settle();
    cluster.end(retry, TaskState::Rejected);
    cluster.settle();
    let moved = cluster.live(urgent)[&0].clone();
    assert_eq!(moved.attempt, 0);
    cluster.judge(moved.node.unwrap(), NodeStatus::Down);
    cluster.settle();
    assert_eq!(victims(&cluster).len(), 1);
}
