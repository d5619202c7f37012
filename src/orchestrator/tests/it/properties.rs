//! Random histories. Convergence is checked here without updates, and with them by `quorate-testkit`.

use std::{collections::BTreeSet, time::Duration};

use proptest::prelude::*;
use quorate_model::{
    JobId, JobKind, JobSpec, JobStatus, Name, NodeStatus, RestartCondition, Settings, TaskId, TaskState,
};
use quorate_orchestrator::{Passes, Takeover, Tick, reconcile, registry};
use quorate_state::{Command, Receipt, State, lab};

use crate::cluster::Cluster;

const NODES: u32 = 4;
/// How soon a lost task that waits for room notices some.
const ROOM_RECHECK: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
enum Op {
    Service { job: u8, replicas: u32, image: u8 },
    Batch { job: u8, completions: u32, parallelism: u32 },
    Delete { job: u8, purge: bool },
    Node { node: u8, down: bool },
    End { pick: u8, state: u8 },
    Obey,
    Pass,
    OneReconciler { pick: u8 },
    Wait { seconds: u64 },
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        3 => (0..3_u8, 0..12_u32, 0..3_u8).prop_map(|(job, replicas, image)| Op::Service { job, replicas, image }),
        1 => (0..2_u8, 1..6_u32, 1..4_u32)
            .prop_map(|(job, completions, parallelism)| Op::Batch { job, completions, parallelism }),
        1 => (0..5_u8, any::<bool>()).prop_map(|(job, purge)| Op::Delete { job, purge }),
        2 => (0..NODES as u8, any::<bool>()).prop_map(|(node, down)| Op::Node { node, down }),
        3 => (any::<u8>(), 0..4_u8).prop_map(|(pick, state)| Op::End { pick, state }),
        3 => Just(Op::Obey),
        4 => Just(Op::Pass),
        2 => any::<u8>().prop_map(|pick| Op::OneReconciler { pick }),
        1 => (1..900_u64).prop_map(|seconds| Op::Wait { seconds }),
    ]
}

fn service(job: u8, replicas: u32, image: u8) -> JobSpec {
    let spec = lab::spec(&format!("s{job}"), JobKind::Service { replicas }).unwrap();
    let mut spec = lab::with_image(spec, &format!("app:{image}"));
    // One service that restarts for ever, one that gives up, one that ends for good.
    match job {
        0 => {}
        1 => spec.reschedule.attempts = Some(2),
        _ => spec.restart.condition = RestartCondition::OnFailure,
    }
    spec
}

fn act(cluster: &mut Cluster, op: &Op) {
    match *op {
        Op::Service { job, replicas, image } => {
            cluster.lab.job(service(job, replicas, image)).ok();
        }
        Op::Batch { job, completions, parallelism } => {
            let kind = JobKind::Batch { completions, parallelism };
            cluster.lab.job(lab::spec(&format!("b{job}"), kind).unwrap()).ok();
        }
        Op::Delete { job, purge } => {
            let name: Name = ["s0", "s1", "s2", "b0", "b1"][usize::from(job)].parse().unwrap();
            let namespace = Name::default_namespace();
            cluster.lab.done(Command::DeleteJob { namespace, name, purge, expect: None }).ok();
        }
        Op::Node { node, down } => {
            let status = if down { NodeStatus::Down } else { NodeStatus::Ready };
            cluster.judge(cluster.nodes[usize::from(node)], status);
        }
        Op::End { pick, state } => end(cluster, pick, state),
        Op::Obey => {
            cluster.step_agents();
        }
        Op::Pass => {
            cluster.pass();
        }
        Op::OneReconciler { pick } => {
            let all = registry();
            let outcome = cluster.ask(all[usize::from(pick) % all.len()].as_ref());
            outcome.commands.into_iter().for_each(|c| cluster.run(c));
        }
        Op::Wait { seconds } => cluster.lab.pass(Duration::from_secs(seconds)),
    }
}

/// A task on a ready node exits.
fn end(cluster: &mut Cluster, pick: u8, state: u8) {
    let ends = [TaskState::Complete, TaskState::Shutdown, TaskState::Failed, TaskState::Rejected];
    let view = &cluster.lab.state;
    let ready = |node| view.node(node).is_some_and(|n| n.status == NodeStatus::Ready);
    let living: Vec<TaskId> = view
        .tasks()
        .filter(|t| !t.status.state.is_terminal() && t.node.is_some_and(ready))
        .map(|t| t.id)
        .collect();
    if !living.is_empty() {
        cluster.end(living[usize::from(pick) % living.len()], ends[usize::from(state)]);
    }
}

/// The jobs with a task that is still wanted on a down node.
fn jobs_with_lost_tasks(state: &State) -> BTreeSet<JobId> {
    state.tasks().filter(|task| task.is_live() && state.is_lost(task)).map(|task| task.job).collect()
}

/// Whether `commands` are those of a full pass that leaves out some of the `waiting` jobs.
fn only_leaves_out(waiting: &BTreeSet<JobId>, state: &State, tick: &Tick<'_>, commands: &[Command]) -> bool {
    let mut selections: Vec<BTreeSet<JobId>> = vec![state.jobs().map(|job| job.id).collect()];
    for job in waiting {
        let without_it: Vec<_> = selections.iter().map(|jobs| jobs - &BTreeSet::from([*job])).collect();
        selections.extend(without_it);
    }
    selections.iter().any(|jobs| reconcile(state, &Tick { jobs: Some(jobs), ..*tick }).commands == commands)
}

/// What holds for a cluster at rest in which all nodes are back and every back-off has passed.
fn at_rest(cluster: &Cluster) -> Result<(), TestCaseError> {
    let state = &cluster.lab.state;
    for job in state.jobs() {
        let spec = job.spec().unwrap();
        let live = cluster.live(job.id);
        for (slot, task) in &live {
            prop_assert!(job.is_current(task.version), "{} slot {slot}: {task:?}", job.key());
            let settled = task.status.state == TaskState::Running || task.explanation.is_some();
            prop_assert!(settled, "{} slot {slot} neither runs nor says why: {task:?}", job.key());
        }
        match (job.status, spec.kind) {
            (JobStatus::Active, JobKind::Service { replicas }) => {
                let open: BTreeSet<u32> = state.tasks_of(job.id).map(|t| t.slot.0).collect();
                prop_assert_eq!(open.len(), replicas as usize, "{}", job.key());
                let endless =
                    spec.reschedule.attempts.is_none() && spec.restart.condition == RestartCondition::Any;
                prop_assert!(!endless || live.len() == replicas as usize, "{}", job.key());
            }
            (JobStatus::Active, JobKind::Batch { completions, parallelism }) => {
                let wanted = parallelism.min(completions - job.succeeded);
                prop_assert_eq!(live.len(), wanted as usize, "{}", job.key());
            }
            (JobStatus::Active, _) => prop_assert!(false, "no global job was submitted"),
            (JobStatus::Purging, _) => prop_assert!(false, "{} is not forgotten", job.key()),
            (JobStatus::Complete | JobStatus::Failed | JobStatus::Stopped, _) => {
                prop_assert!(live.is_empty(), "{}", job.key());
            }
        }
        let history = state.settings().task_history as usize;
        let slots: BTreeSet<_> = state.tasks_of(job.id).map(|t| t.slot).collect();
        for slot in slots {
            let ended = state.tasks_of_slot(job.id, slot).filter(|t| t.status.state.is_terminal()).count();
            prop_assert!(ended <= history.max(1), "{} keeps {ended} ended tasks", job.key());
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn every_history_converges(ops in prop::collection::vec(op(), 0..40), task_history in 0..3_u32) {
        let mut cluster = Cluster::new(NODES);
        let settings = Settings { task_history, ..Settings::default() };
        cluster.lab.done(Command::UpdateSettings { settings }).unwrap();
        for mut op in ops {
            // An update can fail, and then stays unfinished.
            if let Op::Service { image, .. } = &mut op {
                *image = 0;
            }
            act(&mut cluster, &op);
        }
        for node in cluster.nodes.clone() {
            cluster.judge(node, NodeStatus::Ready);
        }
        cluster.converge();
        cluster.wait_out();
        at_rest(&cluster)?;
    }

    #[test]
    fn reconcilers_are_idempotent(ops in prop::collection::vec(op(), 0..25)) {
        let mut cluster = Cluster::new(NODES);
        for op in &ops {
            act(&mut cluster, op);
            for reconciler in registry() {
                let mut copy = cluster.clone();
                let first = copy.ask(reconciler.as_ref());
                prop_assert_eq!(&first, &cluster.ask(reconciler.as_ref()), "deterministic");
                first.commands.into_iter().for_each(|c| copy.run(c));
                // A service's steps and the assessment of their result take a pass each.
                if reconciler.name() == "service" {
                    copy.settle();
                }
                let again = copy.ask(reconciler.as_ref()).commands;
                prop_assert!(again.is_empty(), "{} after {op:?}: {again:?}", reconciler.name());
            }
        }
    }

    /// An incremental pass yields the same commands as a full pass.
    #[test]
    fn a_pass_over_what_was_touched_misses_nothing(ops in prop::collection::vec(op(), 0..40)) {
        let mut cluster = Cluster::new(NODES);
        let mut passes = Passes::default();
        let takeover = Takeover { at: cluster.lab.now, revision: cluster.lab.at.index };
        passes.pass(&cluster.lab.state, cluster.lab.now, &[]);
        // After the first pass, which resets it.
        passes.assume_prepared(true);
        for op in &ops {
            let waiting = jobs_with_lost_tasks(&cluster.lab.state);
            act(&mut cluster, op);
            let tick = Tick { takeover, is_simulated: true, ..Tick::full(cluster.lab.now) };
            let all = reconcile(&cluster.lab.state, &tick);
            let some = passes.pass(&cluster.lab.state, cluster.lab.now, &cluster.overdue);
            // Room can appear without a change to the job that waits for it, so that job looks again on a timer.
            let looks_again = some.wake_at.is_some_and(|at| at <= tick.now.saturating_add(ROOM_RECHECK));
            let is_only_late = some.commands != all.commands
                && looks_again
                && only_leaves_out(&waiting, &cluster.lab.state, &tick, &some.commands);
            if !is_only_late {
                prop_assert_eq!(&some.commands, &all.commands, "after {:?}", op);
            }
            prop_assert!(all.wake_at.is_none_or(|at| some.wake_at.is_some_and(|early| early <= at)), "{op:?}");
            let whole = some.commands.into_iter().map(|command| {
                let outcome = cluster.lab.apply(command).outcome;
                outcome.as_ref().is_ok_and(Receipt::is_whole)
            });
            // All of them are run, whatever came of the others.
            if whole.filter(|whole| !whole).count() > 0 {
                passes.retry();
            }
        }
    }
}
