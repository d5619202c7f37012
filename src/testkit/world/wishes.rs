//! What users have last asked of each job, by a command on it or an operation on its stack.

use std::collections::BTreeMap;

use quorate_model::{JobId, JobStatus};
use quorate_state::{
    Applied, Command, Receipt,
    pb::{intent_operation::Action, operation::Area},
    stack_intent::IntentKind,
};

/// The status that was last requested for each job.
#[derive(Debug, Default)]
pub struct Wishes(pub BTreeMap<JobId, JobStatus>);

/// What a command does to an intent, if it concerns one.
#[must_use]
pub fn intent_action(command: &Command) -> Option<&Action> {
    let Command::Operation(operation) = command else { return None };
    if let Area::Intent(intent) = operation.area() { intent.action.as_ref() } else { None }
}

impl Wishes {
    /// Follows a user's command.
    pub(super) fn record(&mut self, command: &Command, applied: &Applied) {
        match (&applied.outcome, intent_action(command)) {
            _ if applied.replayed => {}
            (Ok(Receipt::Job { id, status, .. }), _) => _ = self.0.insert(*id, *status),
            (Ok(_), Some(Action::Record(record))) => {
                let Some(intent) = &record.intent else { return };
                let status = match intent.kind() {
                    IntentKind::Stop | IntentKind::Kill => JobStatus::Stopped,
                    IntentKind::Down | IntentKind::Remove => JobStatus::Purging,
                    _ => JobStatus::Active,
                };
                for job in intent.steps.iter().filter_map(|step| step.job.map(JobId)) {
                    let hastens_removal =
                        intent.kind() == IntentKind::Kill && self.0.get(&job) == Some(&JobStatus::Purging);
                    if !hastens_removal {
                        self.0.insert(job, status);
                    }
                }
            }
            _ => {}
        }
    }
}
