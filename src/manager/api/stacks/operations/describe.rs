//! An intent as the caller may see it.

use std::collections::BTreeSet;

use prost::Message as _;
use quorate_base::time::Timestamp;
use quorate_model::Name;
use quorate_orchestrator::stack::waiting_for;
use quorate_state::{
    Resource as _, State,
    access::Permission,
    pb::{IntentAction, IntentPhase, IntentStep, StackIntent},
    stack_intent::{IntentKind, IntentState, is_start},
};
use quorate_wire::{api as pb, common::timestamp};

use crate::{access, api::stacks::removal};

/// The running operations of a stack.
pub(in crate::api::stacks) fn unfinished(
    view: &State,
    namespace: &Name,
    stack: &str,
    now: Timestamp,
) -> Vec<pb::StackOperation> {
    view.running_intents_of(namespace.as_str(), stack).map(|intent| operation(view, intent, now)).collect()
}

/// The operation that follows the `up` or rollback of this revision.
pub(in crate::api::stacks) fn recorded_at(
    view: &State,
    namespace: &Name,
    stack: &str,
    revision: u64,
    now: Timestamp,
) -> Option<pb::StackOperation> {
    let mut intents = view.intents_of(namespace.as_str(), stack);
    let found =
        intents.find(|intent| intent.recorded_revision == revision && intent.kind() == IntentKind::Up);
    found.map(|intent| operation(view, intent, now))
}

/// The revision of an intent's last change.
pub(super) fn revision(view: &State, intent: &StackIntent) -> u64 {
    view.stored(StackIntent::KIND, &intent.key()).map_or(0, |stored| stored.changed.0)
}

pub(super) fn operation(view: &State, intent: &StackIntent, now: Timestamp) -> pb::StackOperation {
    let has_ended = intent.state() != IntentState::Running;
    let mut shown = pb::StackOperation {
        id: intent.id.to_string(),
        create_time: Some(timestamp(Timestamp::from_millis(intent.created_ms))),
        end_time: has_ended.then(|| timestamp(Timestamp::from_millis(intent.ended_ms))),
        revision: revision(view, intent),
        waiting_for: waiting_for(view, intent, view.planning_time(now)),
        removed: removed(intent, |step| step.phase() == IntentPhase::Done),
        ..outline(intent)
    };
    // The reason why a service did not start quotes its tasks and the output of their health checks.
    if !may(intent, Permission::ReadTask) && intent.steps.iter().any(|step| is_start(step.action())) {
        for failure in &mut shown.failures {
            failure.message = format!(
                "service {}: the details need the permission {}",
                failure.service,
                Permission::ReadTask
            );
        }
    }
    if has_ended {
        add_kept_volumes(view, intent, &mut shown);
    }
    shown
}

/// What an intent would do.
pub(super) fn validated(view: &State, intent: &StackIntent) -> pb::StackOperation {
    let state = IntentState::Validated.into();
    let mut shown = pb::StackOperation { state, removed: removed(intent, |_| true), ..outline(intent) };
    add_kept_volumes(view, intent, &mut shown);
    shown
}

fn outline(intent: &StackIntent) -> pb::StackOperation {
    pb::StackOperation {
        namespace: intent.namespace.clone(),
        stack: intent.stack.clone(),
        kind: intent.kind,
        state: intent.state,
        author: intent.author.clone(),
        services: intent.services.clone(),
        unchanged_services: intent.unchanged_services.clone(),
        skipped_services: intent.skipped_services.clone(),
        notes: intent.notes.clone(),
        warnings: intent.warnings.clone(),
        failures: intent.failures.clone(),
        ..Default::default()
    }
}

fn may(intent: &StackIntent, permission: Permission) -> bool {
    access::allows(permission, Some(&intent.namespace))
}

fn removed(intent: &StackIntent, counts: impl Fn(&IntentStep) -> bool) -> Vec<pb::RemovedObject> {
    let kinds = [
        (IntentAction::Purge, "job", Permission::ReadJob),
        (IntentAction::DeleteSecret, "secret", Permission::ReadSecret),
        (IntentAction::DeleteConfig, "config", Permission::ReadConfig),
        (IntentAction::DeleteNetwork, "network", Permission::ReadNetwork),
        (IntentAction::DeleteVolume, "volume", Permission::ReadVolume),
    ];
    let mut removed = Vec::new();
    for (action, kind, _) in kinds.into_iter().filter(|(.., permission)| may(intent, *permission)) {
        let steps = intent.steps.iter().filter(|step| step.action() == action && counts(step));
        let names: BTreeSet<&String> = steps.map(|step| &step.name).collect();
        removed.extend(
            names.into_iter().map(|name| pb::RemovedObject { kind: kind.to_owned(), name: name.clone() }),
        );
    }
    removed
}

fn add_kept_volumes(view: &State, intent: &StackIntent, shown: &mut pb::StackOperation) {
    let is_wanted =
        intent.kind() == IntentKind::Down && intent.whole_stack && may(intent, Permission::ReadVolume);
    let key = intent.namespace.parse::<Name>().ok().zip(intent.stack.parse::<Name>().ok());
    let Some((namespace, stack)) = key.filter(|_| is_wanted) else { return };
    let request = pb::PlanStackRemovalRequest { stack: intent.stack.clone(), ..Default::default() };
    let mut kept = removal::decide(view, &namespace, &stack, &request).unwrap_or_default().kept_volumes;
    let deletions = intent.steps.iter().filter(|step| step.action() == IntentAction::DeleteVolume);
    let doomed: BTreeSet<&String> = deletions.map(|step| &step.name).collect();
    kept.retain(|one| one.volume.as_ref().is_some_and(|volume| !doomed.contains(&volume.name)));
    let total = kept.len();
    shown.kept_volumes =
        pb::ByteBudget::new(pb::MAX_ITEMS_BYTES.saturating_sub(shown.encoded_len())).take(kept);
    shown.omitted_kept_volumes = u32::try_from(total - shown.kept_volumes.len()).unwrap_or(u32::MAX);
}
