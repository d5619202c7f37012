//! Decides which commands share a log entry. Pure logic.

use std::collections::BTreeSet;

use quorate_model::{Name, TaskId};
use quorate_state::{
    Command,
    pb::{operation::Area, rollout_operation::Kind as Rollout, stack_operation::Action as Stack},
};

use super::{
    cost::{self, Cost},
    fair_queue::Choice,
};

/// The object that a user command edits. An entry holds at most one edit per object, because its revision becomes
/// the etag.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edited {
    Job(Name, Name),
    Task(TaskId),
    /// Any jobs of a namespace.
    Jobs(Name),
}

impl Edited {
    pub(super) fn by(command: &Command) -> Option<Self> {
        match command {
            Command::ApplyJob { spec, .. } => Some(Self::Job(spec.namespace.clone(), spec.name.clone())),
            Command::ScaleJob { namespace, name, .. } | Command::DeleteJob { namespace, name, .. } => {
                Some(Self::Job(namespace.clone(), name.clone()))
            }
            Command::OrderTask { task, .. } => Some(Self::Task(*task)),
            Command::Operation(operation) => {
                if let Area::Stack(stack) = operation.area()
                    && let Some(Stack::Apply(change)) = &stack.action
                {
                    return change.namespace.parse().ok().map(Self::Jobs);
                }
                let Area::Rollout(rollout) = operation.area() else { return None };
                let (namespace, job) = match rollout.kind.as_ref()? {
                    Rollout::Control(edit) => (&edit.namespace, &edit.job),
                    Rollout::Revert(edit) => (&edit.namespace, &edit.job),
                    Rollout::Restart(edit) => (&edit.namespace, &edit.job),
                    _ => return None,
                };
                Some(Self::Job(namespace.parse().ok()?, job.parse().ok()?))
            }
            _ => None,
        }
    }
}

/// An entry that is being filled.
#[derive(Debug, Default)]
pub(super) struct Packing {
    cost: Cost,
    edited: BTreeSet<Edited>,
}

impl Packing {
    /// Adds a command if it fits. The first one always does.
    pub(super) fn offer(&mut self, cost: Cost, edited: Option<&Edited>) -> Choice {
        if self.cost > 0 && self.cost + cost > cost::ENTRY {
            return Choice::Stop;
        }
        if edited.is_some_and(|edited| self.overlaps(edited) || !self.edited.insert(edited.clone())) {
            return Choice::SkipCaller;
        }
        self.cost += cost;
        Choice::Take
    }

    /// Whether the entry may edit the same job in another way.
    fn overlaps(&self, edited: &Edited) -> bool {
        match edited {
            Edited::Job(namespace, _) => self.edited.contains(&Edited::Jobs(namespace.clone())),
            Edited::Jobs(namespace) => {
                self.edited.iter().any(|other| matches!(other, Edited::Job(own, _) if own == namespace))
            }
            Edited::Task(_) => false,
        }
    }

    pub(super) fn cost(&self) -> Cost {
        self.cost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_filled_by_cost_and_a_larger_command_gets_its_own() {
        let mut entry = Packing::default();
        let offers = [cost::ENTRY - 1, 2, 1].map(|cost| entry.offer(cost, None));
        assert_eq!(offers, [Choice::Take, Choice::Stop, Choice::Take]);
        let mut entry = Packing::default();
        let offers = [3 * cost::ENTRY, 1].map(|cost| entry.offer(cost, None));
        assert_eq!(offers, [Choice::Take, Choice::Stop]);
    }

    #[test]
    fn a_restart_is_an_edit_of_its_job() {
        let namespace = "shop".to_owned();
        let job = "web".to_owned();
        let edited = Edited::Job(namespace.parse().unwrap(), job.parse().unwrap());
        let restart = quorate_state::pb::RolloutRestart { namespace, job, ..Default::default() };
        assert_eq!(Edited::by(&Rollout::Restart(restart).into()), Some(edited));
    }
}
