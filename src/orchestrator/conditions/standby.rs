//! Volumes whose data has vanished, or that lack the standby copy that they should have.

use quorate_state::access::Permission;

use super::{Condition, Severity, Stack};
use crate::volumes::{
    first_name,
    standby::{
        problems::{self, Reason},
        warnings,
    },
};

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for group in stack.volumes.iter().chain(&stack.groups_without_data) {
        let problem = problems::of_standby(stack.view, stack.namespace.as_str(), group, stack.inputs.now);
        all.extend(
            problem.map(|problem| condition(stack, warnings::subject(group), first_name(group), problem)),
        );
    }
    all
}

pub(super) fn check_data(stack: &Stack<'_>) -> Vec<Condition> {
    let mut all = Vec::new();
    for group in &stack.volumes {
        for record in &group.volumes {
            let name = &record.spec().name;
            let emptied = || problems::of_emptied(stack.view, stack.namespace.as_str(), group, record);
            let problem = problems::of_lost(stack.view, record).or_else(emptied);
            all.extend(problem.map(|problem| condition(stack, format!("volume {name}"), name, problem)));
        }
    }
    all
}

fn condition(
    stack: &Stack<'_>,
    subject: String,
    volume: &str,
    (reason, message): (Reason, String),
) -> Condition {
    let command = |verb: &str| stack.command(&format!("volume {verb} {volume}"));
    let remedy = match reason {
        Reason::Copying | Reason::Syncing => format!("wait, or follow it with {}", command("inspect")),
        Reason::Stale | Reason::CatchingUp => format!("{}; see {}", problems::SPEED_UP, command("inspect")),
        Reason::Behind => format!("{}; see {}", problems::RECONNECT, command("inspect")),
        Reason::Missing => {
            format!("it needs a second ready node that its services may run on; see {}", command("inspect"))
        }
        Reason::NotPromoted => format!("bring its node or data back, or run {}", command("promote")),
        Reason::DiskFailed => format!("repair that file system, or run {}", command("promote")),
        Reason::Limited => "change the service or its standby settings".to_owned(),
        Reason::Lost | Reason::Emptied => format!(
            "promote a copy or restore a backup, or go on without the data with {}",
            command("accept")
        ),
    };
    let severity = if reason == Reason::Copying { Severity::Pending } else { Severity::Degraded };
    // Each has an alert of its own.
    Condition::new(severity, reason.as_str(), subject, message, remedy).needs(Permission::ReadVolume).quiet()
}
