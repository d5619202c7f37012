//! Estimates the work of replicating and applying a command. Pure logic.

use quorate_state::{
    Command, State,
    pb::{
        operation::Area, preemption_operation::Action as Preemption, rollout_operation::Kind as Rollout,
        stack_operation::Action as Stack,
    },
};

use super::entry::Edited;

/// An amount of work. Changing one task costs 1, and so does one KiB in the log.
pub(super) type Cost = usize;

/// The cost of a full log entry, unless a single command exceeds it. That is a few milliseconds of applying, and at
/// most 1 MiB, well below what peers accept in one message.
pub(super) const ENTRY: Cost = 1024;

/// The fixed cost of a command, which also covers its last, partial KiB.
const COMMAND: Cost = 2;
/// What an edit of a job adds: it also writes a version, a deployment and a service.
const JOB_EDIT: Cost = 2;
const BYTES_PER_UNIT: usize = 1024;
/// Reading this many tasks costs as much as changing one.
const READS_PER_UNIT: usize = 64;

/// The cost of a command that takes about `bytes` in the log.
pub(super) fn of(view: &State, command: &Command, edited: Option<&Edited>, bytes: usize) -> Cost {
    let edit = edited.map_or(0, |edited| of_edit(view, edited));
    COMMAND + edit + tasks(command) + bytes / BYTES_PER_UNIT
}

/// A new version of a job reads all its tasks, to find the versions that are still in use.
fn of_edit(view: &State, edited: &Edited) -> Cost {
    let Edited::Job(namespace, name) = edited else { return 0 };
    let desired = view.job_named(namespace, name).map_or(0, |job| view.desired_count(job));
    let tasks = view.task_count().min(desired as usize);
    JOB_EDIT + (tasks / READS_PER_UNIT).min(ENTRY)
}

/// How many tasks a command changes.
fn tasks(command: &Command) -> usize {
    match command {
        Command::AssignTasks { placements } => placements.len(),
        Command::SetDesired { tasks, .. }
        | Command::OrphanTasks { tasks }
        | Command::RemoveTasks { tasks }
        | Command::RestartTasks { tasks } => tasks.len(),
        Command::ExplainTasks { groups } => groups.iter().map(|(_, tasks)| tasks.len()).sum(),
        Command::ReportStatuses { reports, .. } => reports.len(),
        Command::CreateTasks { groups, .. } => groups.iter().map(|group| group.count as usize).sum(),
        Command::Operation(operation) => tasks_of_operation(operation.area()),
        _ => 0,
    }
}

fn tasks_of_operation(area: &Area) -> usize {
    // Replacing a task changes it and creates its successor.
    const PER_REPLACEMENT: usize = 2;
    match area {
        Area::Rollout(rollout) => match &rollout.kind {
            Some(Rollout::Step(step)) => step.changes.len() * PER_REPLACEMENT,
            Some(Rollout::RebalanceStep(step)) => step.moves.len() * PER_REPLACEMENT,
            _ => 0,
        },
        Area::Stack(stack) => match &stack.action {
            Some(Stack::Apply(change)) => change.writes.len() * (COMMAND + JOB_EDIT),
            _ => 0,
        },
        Area::Preemption(preemption) => match &preemption.action {
            Some(Preemption::Preempt(plan)) => {
                plan.nominations.iter().map(|nomination| 1 + nomination.victims.len()).sum()
            }
            _ => 0,
        },
        _ => 0,
    }
}

/// About how many bytes a controller's command takes in the log.
pub(super) fn rough_size(command: &Command) -> usize {
    const PER_ITEM: usize = 12;
    const PER_REPORT: usize = 128;
    match command {
        Command::AssignTasks { placements } => placements.len() * PER_ITEM,
        Command::SetDesired { tasks, .. }
        | Command::OrphanTasks { tasks }
        | Command::RemoveTasks { tasks }
        | Command::RestartTasks { tasks } => tasks.len() * PER_ITEM,
        Command::ExplainTasks { groups } => groups.iter().map(|(_, t)| 512 + t.len() * PER_ITEM).sum(),
        Command::ReportStatuses { reports, .. } => {
            reports.iter().map(|r| PER_REPORT + r.status.reason.len() + r.status.instance.len()).sum()
        }
        Command::CreateTasks { groups, .. } => groups.len() * 2 * PER_ITEM,
        Command::RegisterNode { facts, .. } => {
            512 + facts.labels.iter().map(|(k, v)| k.len() + v.len()).sum::<usize>()
        }
        Command::Operation(operation) => 64 + operation.encoded_len(),
        Command::ApplyJob { .. } => 16 << 10,
        Command::ScaleJob { .. }
        | Command::DeleteJob { .. }
        | Command::SetJobStatus { .. }
        | Command::ForgetJob { .. }
        | Command::OrderTask { .. }
        | Command::SetNodeStatus { .. }
        | Command::UpsertManager { .. }
        | Command::RemoveManager { .. }
        | Command::UpdateSettings { .. }
        | Command::InitCluster { .. }
        | Command::RaiseVersion { .. }
        | Command::MarkState => 512,
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::pb::{RolloutStep, SlotChange};

    use super::*;

    #[test]
    fn a_step_costs_what_its_changes_do() {
        let step = |changes| {
            let step = RolloutStep { changes: vec![SlotChange::default(); changes], ..Default::default() };
            of(&State::new(), &Rollout::Step(step).into(), None, 0)
        };
        assert!(step(1) < ENTRY / 100);
        assert!(step(2_500) > 2_500);
    }

    #[test]
    fn the_cost_of_an_entry_bounds_its_bytes() {
        for bytes in [0, 1, 1023, 1024, 100_000] {
            let commands = ENTRY / of(&State::new(), &Command::MarkState, None, bytes);
            assert!(commands * bytes <= 1 << 20, "{bytes}");
        }
    }
}
