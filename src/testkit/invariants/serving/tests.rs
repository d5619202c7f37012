use quorate_model::{Constraint, JobId, NodeId, NodeStatus, Slot, TaskId};
use quorate_state::{
    lab,
    pb::{Nomination, SlotAction},
    preemption,
};

use super::*;
use crate::{
    invariants::fixture::{Case, service, with_task},
    world::Preemptor,
};

fn stop(case: &mut Case, desired: TaskState) -> String {
    let command = Command::SetDesired { desired, tasks: vec![TaskId(0)] };
    case.step(command, INVARIANT.step, |_| {}).err().unwrap_or_default()
}

#[test]
fn trips_on_a_stop_without_an_order_or_a_successor() {
    assert!(stop(&mut Case::serving(service(1)), TaskState::Shutdown).contains("without a successor"));
    assert!(stop(&mut Case::serving(service(1)), TaskState::Remove).contains("nobody scaled"));
    let mut dead = Case::serving(service(1));
    dead.agents[0].containers.clear();
    assert_eq!(stop(&mut dead, TaskState::Shutdown), "", "only the containers show what serves");
}

#[test]
fn trips_on_a_silent_node_unless_the_job_promises_a_single_instance() {
    for single_instance in [false, true] {
        let mut spec = service(1);
        spec.job_options.on_node_loss.get_or_insert_default().single_instance = single_instance;
        let mut case = Case::serving(spec);
        let down = Command::SetNodeStatus { node: NodeId(0), status: NodeStatus::Down, reason: "x".into() };
        case.lab.done(down).unwrap();
        assert_eq!(stop(&mut case, TaskState::Shutdown).contains("node is silent"), !single_instance);
    }
}

#[test]
fn trips_on_a_successor_that_fits_nowhere() {
    for (cpu_millis, fits) in [(1_000, true), (1_001, false)] {
        let mut case = Case::serving(service(1));
        let mut spec = service(1);
        spec.containers.values_mut().for_each(|container| container.reserve.cpu_millis = cpu_millis);
        case.lab.job(spec).unwrap();
        let replace = case.slot_change(SlotAction::Replace, TaskId(0));
        let verdict = case.step(replace, INVARIANT.step, |_| {}).err().unwrap_or_default();
        assert_eq!(verdict.contains("fits on no node"), !fits, "{verdict}");
        assert_eq!(verdict.is_empty(), fits, "{verdict}");
    }
}

#[test]
fn trips_on_a_global_update_that_matches_no_node() {
    let mut spec = lab::spec("monitor", JobKind::Global).unwrap();
    let mut case = Case::serving(spec.clone());
    spec.placement.constraints.push(Constraint::parse("constraint", "node.labels.role == typo").unwrap());
    case.lab.job(spec).unwrap();
    assert!(stop(&mut case, TaskState::Remove).contains("matches no node"));
}

#[test]
fn trips_on_a_scale_down_that_keeps_a_crashing_replica() {
    for crashes in [false, true] {
        let mut case = Case::serving(service(2));
        case.create(JobId(0), 1, 1);
        case.start(TaskId(1), NodeId(1));
        case.lab.state = with_task(&case.lab.state, TaskId(1), |task| task.attempt = 1);
        case.agents[1].containers.values_mut().for_each(|container| container.crashes = crashes);
        case.lab.job(service(1)).unwrap();
        assert_eq!(stop(&mut case, TaskState::Remove).contains("keeps the crashing t1"), crashes);
    }
}

#[test]
fn trips_on_a_second_victim_of_a_slot_that_never_started() {
    for failed in [false, true] {
        let spec = JobSpec { name: "api".parse().unwrap(), priority: 90, ..service(1) };
        let mut case = Case::with_pending(spec.clone());
        case.lab.done(preemption::configure(true)).unwrap();
        case.journal.preemptors.insert((JobId(1), Slot(0)), Preemptor { spec: spec.into(), failed });
        let nomination = Nomination { task: 1, node: Some(0), victims: vec![0], previous: None };
        let verdict = case.step(preemption::preempt(vec![nomination]), INVARIANT.step, |_| {});
        assert_eq!(verdict.is_err_and(|why| why.contains("has never started")), failed);
    }
}
