//! The one queue of events that all webhooks read, each from its own position.

use std::time::Duration;

use quorate_base::{Backoff, Timestamp};

use super::{Alert, NotificationSettings, name_of};
use crate::{
    Resource, State,
    apply::Transaction,
    pb::{AlertEvent, AlertEventCounter, Webhook},
};

/// Beyond this, the oldest events are discarded. A webhook that is down must not grow the state without limit.
pub const MAX_EVENTS: usize = 2_000;
/// The most events of one message.
pub const MAX_PER_MESSAGE: usize = 100;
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
    pending(state, webhook).take(MAX_PER_MESSAGE).cloned().collect()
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

/// Whether an alert passes a webhook's filters.
pub(super) fn wants(webhook: &Webhook, alert: &Alert) -> bool {
    let passes = |filter: &[String], value: &String| filter.is_empty() || filter.contains(value);
    settings(webhook).is_none_or(|settings| {
        passes(&settings.namespaces, &alert.namespace) && passes(&settings.kinds, &alert.kind)
    })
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
