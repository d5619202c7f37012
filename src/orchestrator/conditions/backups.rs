//! Volumes whose scheduled backups fail or are overdue.

use quorate_state::{access::Permission, volume::policies};

use super::{Condition, Severity, Stack};
use crate::volumes::backups::{History, Problem};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for group in &stack.volumes {
        let options = policies::backup(stack.view, stack.namespace.as_str(), group);
        for record in &group.volumes {
            let Some((problem, message)) = History::of_volume(record).problem(&options, stack.inputs.now)
            else {
                continue;
            };
            let (severity, reason) = match problem {
                Problem::Failed => (Severity::Degraded, "failed"),
                Problem::Overdue => (Severity::Degraded, "overdue"),
                Problem::Retention => (Severity::Warning, "retention"),
            };
            let name = &record.spec().name;
            let remedy =
                format!("check the target, then run {}", stack.command(&format!("volume backup {name}")));
            let condition = Condition::new(severity, reason, format!("volume {name}"), message, remedy);
            // The alert backup-failed covers it.
            all.push(condition.quiet().needs(Permission::ReadVolume));
        }
    }
    all
}
