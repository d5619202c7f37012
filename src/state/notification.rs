//! Webhooks, open alerts, and the events that the webhooks have yet to accept.
//!
//! The leader detects alerts and sends messages. What is open and what was delivered is stored here, so that its
//! successor neither repeats an alert nor loses one. Below cluster version 5, alerts are tracked only for webhooks.

pub mod incidents;
mod kind;
pub mod queue;
mod runs;
#[cfg(test)]
mod tests;

use quorate_model::proto::timestamp;
pub use quorate_proto::api::{Alert, NotificationSettings};

use self::incidents::has_cause;
pub use self::kind::AlertKind;
pub(crate) use self::runs::{forget_runs, note_run, note_tick};
pub use self::runs::{has_failures, last_failure, retries, with_reason};
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    feature::Feature,
    pb::{
        AlertEvent, AlertEventCounter, AlertTransition, IncidentRecord, LastRun, NotificationOperation,
        OpenAlert, Webhook, WebhookAttempt, WebhookEndpoint, notification_operation::Action,
    },
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<Webhook>(),
    Kind::of::<OpenAlert>(),
    Kind::of::<AlertEvent>(),
    Kind::of::<AlertEventCounter>(),
    Kind::of::<LastRun>(),
    Kind::of::<IncidentRecord>(),
];

/// The most webhooks of a cluster.
pub const MAX_WEBHOOKS: usize = 16;

impl Resource for Webhook {
    const KIND: u32 = 90;

    fn key(&self) -> String {
        name_of(self).to_owned()
    }
}

impl Resource for OpenAlert {
    const KIND: u32 = 91;

    fn key(&self) -> String {
        self.alert.as_ref().map(key_of).unwrap_or_default()
    }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        NotificationOperation { action: Some(action) }.into()
    }
}

impl State {
    /// Whether alerts are tracked.
    pub(crate) fn tracks_alerts(&self) -> bool {
        self.has(Feature::Incidents) || self.has_webhooks()
    }

    /// Whether there is a notification target.
    #[must_use]
    pub fn has_webhooks(&self) -> bool {
        self.count::<Webhook>() > 0
    }
}

/// The name of a webhook.
#[must_use]
pub fn name_of(webhook: &Webhook) -> &str {
    webhook.endpoint.as_ref().map_or("", |endpoint| &endpoint.name)
}

/// The key of an [`OpenAlert`]. The cluster's own alerts sort first.
#[must_use]
pub fn alert_key(namespace: &str, kind: &str, subject: &str) -> String {
    format!("{namespace} {kind} {subject}")
}

/// The subject of a node's alerts.
#[must_use]
pub fn node_subject(name: &str) -> String {
    format!("node {name}")
}

/// The key of the [`OpenAlert`] of an alert.
#[must_use]
pub fn key_of(alert: &Alert) -> String {
    alert_key(&alert.namespace, &alert.kind, &alert.subject)
}

/// The webhook with this name.
///
/// # Errors
/// There is none.
pub fn find<'a>(state: &'a State, name: &str) -> Result<&'a Webhook, Rejection> {
    state.get(name).ok_or_else(|| {
        Rejection::new(
            ErrorKind::NotFound,
            format!("there is no notification target {name}: see quorate notify ls"),
        )
    })
}

pub(crate) fn apply(
    tx: &mut Transaction<'_>,
    operation: &NotificationOperation,
) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Set(endpoint)) => set(tx, endpoint)?,
        Some(Action::Delete(name)) => delete(tx, name)?,
        // The last webhook may have been deleted since the leader looked.
        Some(Action::Transitions(_)) if !tx.state.tracks_alerts() => {}
        Some(Action::Transitions(all)) => all.transitions.iter().for_each(|one| transition(tx, one)),
        Some(Action::Attempt(attempt)) => record_attempt(tx, attempt)?,
        None => return Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
    queue::trim(tx);
    Ok(Receipt::Done)
}

fn set(tx: &mut Transaction<'_>, endpoint: &WebhookEndpoint) -> Result<(), Rejection> {
    if tx.state.keyring().is_none_or(|keyring| keyring.key_id != endpoint.key_id) {
        return Err(Rejection::new(ErrorKind::Conflict, "the data key has changed: try again"));
    }
    let old = tx.state.get::<Webhook>(&endpoint.name).cloned();
    if old.is_none() && tx.state.count::<Webhook>() >= MAX_WEBHOOKS {
        let message = format!("a cluster has at most {MAX_WEBHOOKS} notification targets: remove one");
        return Err(Rejection::new(ErrorKind::WrongState, message));
    }
    let kept = old
        .clone()
        .unwrap_or_else(|| Webhook { settled: queue::last_number(tx.state), ..Webhook::default() });
    // A corrected URL is tried at once, and gets what the wrong one missed.
    let new =
        Webhook { endpoint: Some(endpoint.clone()), failures: 0, refused: 0, error: String::new(), ..kept };
    tx.put(new.clone());

    // It would otherwise hear of recoveries from problems that it never heard of. The limit keeps this from pushing
    // other webhooks' events out of the queue.
    let is_news = |alert: &&Alert| {
        queue::wants(&new, alert) && !old.as_ref().is_some_and(|old| queue::wants(old, alert))
    };
    let open = tx.state.list::<OpenAlert>("").filter_map(|open| open.alert.as_ref());
    let unheard: Vec<Alert> = open.filter(is_news).take(queue::MAX_PER_MESSAGE).cloned().collect();
    for alert in unheard {
        queue::push(
            tx,
            AlertEvent { alert: Some(alert), only_for: endpoint.name.clone(), ..Default::default() },
        );
    }
    Ok(())
}

fn delete(tx: &mut Transaction<'_>, name: &str) -> Result<(), Rejection> {
    find(tx.state, name)?;
    tx.delete::<Webhook>(name);
    if !tx.state.tracks_alerts() {
        delete_all::<OpenAlert>(tx);
        delete_all::<LastRun>(tx);
    }
    Ok(())
}

fn delete_all<T: Resource>(tx: &mut Transaction<'_>) {
    let keys: Vec<String> = tx.state.list::<T>("").map(T::key).collect();
    for key in keys {
        tx.delete::<T>(&key);
    }
}

/// A transition that has already happened does nothing, so the leader may repeat one whose outcome is unknown.
fn transition(tx: &mut Transaction<'_>, transition: &AlertTransition) {
    let Some(alert) = transition.alert.clone() else { return };
    let open = tx.state.get::<OpenAlert>(&key_of(&alert)).cloned();
    match open {
        Some(open) if transition.resolved => resolve(tx, alert, &open),
        None if transition.resolved => {}
        Some(open) if is_announced(&open, &alert, &transition.occurrence) => {}
        Some(open) => {
            incidents::end(tx, &open, "");
            announce(tx, alert, &transition.occurrence);
        }
        None => announce(tx, alert, &transition.occurrence),
    }
}

/// An alert that has outlasted its cause is announced anew, by itself.
fn is_announced(open: &OpenAlert, alert: &Alert, occurrence: &str) -> bool {
    open.occurrence == occurrence && open.alert.as_ref().is_some_and(has_cause) == has_cause(alert)
}

fn announce(tx: &mut Transaction<'_>, alert: Alert, occurrence: &str) {
    let alert = Alert { start_time: Some(timestamp(tx.state.now())), ..alert };
    let incident = incidents::begin(tx, &alert, queue::last_number(tx.state) + 1);
    tx.put(OpenAlert { alert: Some(alert.clone()), occurrence: occurrence.to_owned(), incident });
    queue::push(tx, AlertEvent { alert: Some(alert), incident, ..AlertEvent::default() });
}

fn resolve(tx: &mut Transaction<'_>, resolution: Alert, open: &OpenAlert) {
    incidents::end(tx, open, &resolution.message);
    tx.delete::<OpenAlert>(&key_of(&resolution));
    let alert = Some(Alert { message: resolution.message, ..open.alert.clone().unwrap_or_default() });
    queue::push(tx, AlertEvent { alert, resolved: true, incident: open.incident, ..AlertEvent::default() });
}

/// Opens an alert for what the current command does, also if one of that kind and subject is open. The incident of `node`
/// lists it, if that has one.
pub(crate) fn fire(
    tx: &mut Transaction<'_>,
    kind: AlertKind,
    namespace: &str,
    subject: &str,
    message: &str,
    node: &str,
) {
    if !tx.state.tracks_alerts() {
        return;
    }
    let alert = Alert {
        kind: kind.as_str().to_owned(),
        namespace: namespace.to_owned(),
        subject: subject.to_owned(),
        message: message.replace(char::is_control, " "),
        ..Alert::default()
    };
    incidents::add_to_node(tx, node, &alert);
    // No other event has this number.
    let occurrence = queue::last_number(tx.state).to_string();
    transition(tx, &AlertTransition { alert: Some(alert), occurrence, resolved: false });
    queue::trim(tx);
}

fn record_attempt(tx: &mut Transaction<'_>, attempt: &WebhookAttempt) -> Result<(), Rejection> {
    let mut webhook = find(tx.state, &attempt.name)?.clone();
    let now = tx.state.now().as_millis();
    webhook.attempted_ms = now;
    webhook.error = attempt.error.clone();
    if attempt.error.is_empty() {
        let is_repeated = attempt.through <= webhook.settled;
        if !is_repeated {
            webhook.settled = attempt.through.min(queue::last_number(tx.state));
            webhook.dropped = webhook.dropped.saturating_sub(attempt.dropped);
            webhook.refused = webhook.refused.saturating_add(attempt.substitute.into());
        }
        webhook.failures = 0;
        webhook.delivered_ms = now;
    } else {
        webhook.failures = webhook.failures.saturating_add(1);
    }
    tx.put(webhook);
    Ok(())
}

/// One line for log listings.
pub(crate) fn summary(operation: &NotificationOperation) -> String {
    match &operation.action {
        Some(Action::Set(endpoint)) => format!("set the notification target {}", endpoint.name),
        Some(Action::Delete(name)) => format!("delete the notification target {name}"),
        Some(Action::Transitions(all)) => format!("open or resolve alerts: {}", all.transitions.len()),
        Some(Action::Attempt(attempt)) => format!("record a notification to {}", attempt.name),
        None => String::new(),
    }
}
