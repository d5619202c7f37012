//! The one queue of events that all webhooks read, each from its own position.

use std::time::Duration;

use quorate_base::{Backoff, Timestamp};
use quorate_model::NodeStatus;

use super::{Alert, AlertKind, NotificationSettings, incidents::has_cause, name_of, node_subject};
use crate::{
    Resource, State,
    apply::Transaction,
    fencing,
    pb::{AlertEvent, AlertEventCounter, Webhook},
};

/// Beyond this, the oldest events are discarded. A webhook that is down must not grow the state without limit.
pub const MAX_EVENTS: usize = 2_000;
/// The most events of one message.
pub const MAX_PER_MESSAGE: usize = 100;
/// How long the loss of a node waits for the promotions of its data, so that they share its message.
const FAILOVER_WAIT: Duration = Duration::from_secs(40);
/// The pauses after failed attempts.
const RETRIES: Backoff = Backoff::doubling(Duration::from_secs(5), Duration::from_secs(300));

impl Resource for AlertEvent {
    const KIND: u32 = 92;

    fn key(&self) -> String {
        format!("{:020}", self.number)
    }
}

impl Resource for AlertEventCounter {
    const KIND: u32 = 93;

    fn key(&self) -> String {
        String::new()
    }
}

/// The events that a webhook has yet to accept, oldest first.
pub fn pending<'a>(state: &'a State, webhook: &'a Webhook) -> impl Iterator<Item = &'a AlertEvent> {
    state.list::<AlertEvent>("").filter(move |event| awaits(webhook, event))
}

/// The events of the message that a webhook is due now. Empty if it is due none.
#[must_use]
pub fn due(state: &State, webhook: &Webhook, now: Timestamp) -> Vec<AlertEvent> {
    // Until it is rewound, replicated time may be far ahead of a corrected clock. That must not hold messages back.
    let has_passed =
        |since_ms: u64, wait: Duration| Duration::from_millis(now.as_millis().abs_diff(since_ms)) >= wait;
    let is_backing_off =
        webhook.failures > 0 && !has_passed(webhook.attempted_ms, RETRIES.nominal(webhook.failures - 1));
    if is_backing_off {
        return Vec::new();
    }
    let oldest = pending(state, webhook).next();
    if oldest.is_none_or(|oldest| !has_passed(oldest.time_ms, group_wait(webhook))) {
        return Vec::new();
    }
    // A target without a group wait has asked to hear of everything at once.
    let is_patient = !group_wait(webhook).is_zero();
    let awaits_effects =
        |event: &AlertEvent| !has_passed(event.time_ms, FAILOVER_WAIT) && is_failing_over(state, event);
    if is_patient && oldest.is_some_and(awaits_effects) {
        return Vec::new();
    }
    pending(state, webhook).take(MAX_PER_MESSAGE).cloned().collect()
}

/// Whether the event is the loss of a node that still has tasks whose standby copies are about to take over.
fn is_failing_over(state: &State, event: &AlertEvent) -> bool {
    let is_loss = |alert: &&Alert| !event.resolved && alert.kind == AlertKind::NodeLost.as_str();
    let Some(alert) = event.alert.as_ref().filter(is_loss) else { return false };
    let mut lost = state.nodes().filter(|node| node.status == NodeStatus::Down);
    let node = lost.find(|node| node_subject(node.name.as_str()) == alert.subject);
    node.is_some_and(|node| fencing::successors_on(state, node.id).any(|(_, nodes)| !nodes.is_empty()))
}

fn settings(webhook: &Webhook) -> Option<&NotificationSettings> {
    webhook.endpoint.as_ref()?.settings.as_ref()
}

fn group_wait(webhook: &Webhook) -> Duration {
    let wait = settings(webhook).and_then(|settings| settings.group_wait);
    wait.and_then(|wait| Duration::try_from(wait).ok()).unwrap_or_default()
}

fn awaits(webhook: &Webhook, event: &AlertEvent) -> bool {
    let is_addressed = event.only_for.is_empty() || event.only_for == name_of(webhook);
    let is_wanted = event.alert.as_ref().is_some_and(|alert| wants(webhook, alert));
    event.number > webhook.settled && is_addressed && is_wanted
}

/// Whether an alert passes a webhook's filters, and is no part of another that does.
#[must_use]
pub fn wants(webhook: &Webhook, alert: &Alert) -> bool {
    let Some(settings) = settings(webhook) else { return !has_cause(alert) };
    let allows = |filter: &[String], value: &str| filter.is_empty() || filter.iter().any(|one| one == value);
    let passes = |namespace: &str, kind: &str| {
        allows(&settings.namespaces, namespace) && allows(&settings.kinds, kind)
    };
    let hears_of_cause = has_cause(alert) && passes("", &alert.cause_kind);
    passes(&alert.namespace, &alert.kind) && !hears_of_cause
}

pub(super) fn last_number(state: &State) -> u64 {
    state.get::<AlertEventCounter>("").map_or(0, |counter| counter.last)
}

/// Appends an event, and sets its number and time.
pub(super) fn push(tx: &mut Transaction<'_>, event: AlertEvent) {
    let number = last_number(tx.state) + 1;
    let epoch = tx.state.epoch().0;
    let time_ms = tx.state.now().as_millis();
    tx.put(AlertEventCounter { last: number });
    tx.put(AlertEvent { number, epoch, time_ms, ..event });
}

/// Deletes the events that no webhook awaits, and then those beyond [`MAX_EVENTS`].
pub(super) fn trim(tx: &mut Transaction<'_>) {
    let view = tx.state.clone();
    let webhooks: Vec<&Webhook> = view.list("").collect();
    let is_awaited = |event: &&AlertEvent| webhooks.iter().any(|webhook| awaits(webhook, event));
    let (awaited, finished): (Vec<_>, Vec<_>) = view.list::<AlertEvent>("").partition(is_awaited);
    let discarded = &awaited[..awaited.len().saturating_sub(MAX_EVENTS)];
    for event in finished.iter().chain(discarded) {
        tx.delete::<AlertEvent>(&event.key());
    }
    for webhook in webhooks {
        let missed = discarded.iter().filter(|event| awaits(webhook, event)).count() as u64;
        if missed > 0 {
            tx.put(Webhook { dropped: webhook.dropped.saturating_add(missed), ..webhook.clone() });
        }
    }
}
