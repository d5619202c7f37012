//! Services with thousands of replicas.

use quorate_model::{JobId, JobKind, NodeFacts, Resources, TaskId, TaskState};
use quorate_orchestrator::Passes;
use quorate_state::lab::{self, Lab};

/// A service of 6,000 assigned tasks on three nodes.
fn assigned() -> (Lab, Passes, JobId, Vec<TaskId>) {
    let mut lab = Lab::new();
    let mut passes = Passes::default();
    passes.assume_prepared(true);
    for number in 0..3 {
        let facts = lab::facts(Resources { cpu_millis: 1_000_000, memory_bytes: 8 << 40 });
        lab.node_with(number, NodeFacts { max_tasks: 0, ..facts }).unwrap();
    }
    let job = lab.job(lab::spec("web", JobKind::Service { replicas: 6_000 }).unwrap()).unwrap();
    while pass(&mut lab, &mut passes) > 0 {}
    let tasks = lab.state.tasks_of(job).map(|task| task.id).collect();
    (lab, passes, job, tasks)
}

/// Applies one pass and returns the number of its commands.
fn pass(lab: &mut Lab, passes: &mut Passes) -> usize {
    let commands = passes.pass(&lab.state, lab.now, &[]).commands;
    for command in &commands {
        lab.done(command.clone()).unwrap();
    }
    commands.len()
}

#[test]
fn each_node_gets_an_equal_run_of_consecutive_tasks() {
    let (lab, _, job, _) = assigned();
    let nodes: Vec<_> = lab.state.tasks_of(job).map(|task| task.node.unwrap()).collect();
    assert_eq!(nodes.chunk_by(PartialEq::eq).map(<[_]>::len).collect::<Vec<_>>(), [2_000; 3]);
}

#[test]
fn starts_are_assessed_on_a_timer() {
    let (mut lab, mut passes, job, tasks) = assigned();
    for task in tasks {
        lab.report(task, TaskState::Running).unwrap();
    }
    let deferred = passes.pass(&lab.state, lab.now, &[]);
    assert_eq!(deferred.commands, []);
    lab.now = deferred.wake_at.unwrap().saturating_add(quorate_model::update::FIRST_MIN_HEALTHY);
    pass(&mut lab, &mut passes);
    assert!(!lab.state.deployment(&lab.job_record(job).unwrap()).unwrap().is_open());
}

#[test]
fn a_failure_among_starts_is_replaced_at_once() {
    let (mut lab, mut passes, _, tasks) = assigned();
    lab.report(tasks[0], TaskState::Running).unwrap();
    lab.report(tasks[1], TaskState::Failed).unwrap();
    pass(&mut lab, &mut passes);
    assert_eq!(lab.state.task_count(), tasks.len() + 1);
}
