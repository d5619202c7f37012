//! The history of alerts. An alert that has a cause is listed in the incident of that cause, and has none of its own.

use quorate_model::{proto::timestamp, task::cut};
pub use quorate_proto::api::Incident;

use super::{Alert, AlertKind, alert_key, node_subject};
use crate::{
    Resource, State,
    apply::Transaction,
    feature::Feature,
    pb::{IncidentRecord, OpenAlert},
};

/// The kinds of a node's alerts that others can follow from.
pub const CAUSES: [AlertKind; 2] = [AlertKind::NodeLost, AlertKind::RuntimeFailed];
/// How many effects an incident lists. It counts the rest.
const MAX_EFFECTS: usize = 20;
/// The longest message of an effect, in bytes.
const MAX_EFFECT_MESSAGE: usize = 400;

/// Each has a limit of its own, so that failing jobs cannot push the cluster's incidents out.
#[derive(Clone, Copy)]
enum Scope {
    Cluster,
    Namespaces,
}

impl Scope {
    fn of(alert: &Alert) -> Self {
        if alert.namespace.is_empty() { Self::Cluster } else { Self::Namespaces }
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Cluster => "cluster/",
            Self::Namespaces => "namespaces/",
        }
    }

    const fn limit(self) -> usize {
        match self {
            Self::Cluster => 100,
            Self::Namespaces => 200,
        }
    }

    fn key(self, number: u64) -> String {
        format!("{}{number:020}", self.prefix())
    }
}

impl Resource for IncidentRecord {
    const KIND: u32 = 95;

    fn key(&self) -> String {
        let alert = self.incident.as_ref().and_then(|incident| incident.alert.as_ref());
        alert.map_or(Scope::Cluster, Scope::of).key(self.number)
    }
}

/// Whether an alert follows from another.
#[must_use]
pub fn has_cause(alert: &Alert) -> bool {
    !alert.cause_kind.is_empty()
}

/// The key of the [`OpenAlert`] that an alert follows from.
#[must_use]
pub fn cause_key(alert: &Alert) -> Option<String> {
    has_cause(alert).then(|| alert_key("", &alert.cause_kind, &alert.cause_subject))
}

/// The incident with this number, which `alert` has begun or ended.
#[must_use]
pub fn find<'a>(state: &'a State, alert: &Alert, number: u64) -> Option<&'a Incident> {
    state.get::<IncidentRecord>(&Scope::of(alert).key(number))?.incident.as_ref()
}

/// All incidents, newest first.
#[must_use]
pub fn all(state: &State) -> Vec<&Incident> {
    let mut records: Vec<&IncidentRecord> = state.list("").collect();
    records.sort_by_key(|record| std::cmp::Reverse(record.number));
    records.into_iter().filter_map(|record| record.incident.as_ref()).collect()
}

/// Records an alert that fires. Returns the number of its incident, or 0 if it has none.
pub(super) fn begin(tx: &mut Transaction<'_>, alert: &Alert, number: u64) -> u64 {
    if !tx.state.has(Feature::Incidents) {
        return 0;
    }
    if let Some(cause) = cause_key(alert) {
        add_effect(tx, &cause, alert);
        return 0;
    }
    make_room(tx, Scope::of(alert));
    let incident = Incident { alert: Some(alert.clone()), ..Incident::default() };
    tx.put(IncidentRecord { number, incident: Some(incident) });
    number
}

/// Deletes the oldest incident of a full scope, but one that has ended if there is any.
fn make_room(tx: &mut Transaction<'_>, scope: Scope) {
    let records: Vec<&IncidentRecord> = tx.state.list(scope.prefix()).collect();
    if records.len() < scope.limit() {
        return;
    }
    let has_ended =
        |record: &&&IncidentRecord| record.incident.as_ref().is_some_and(|one| one.end_time.is_some());
    if let Some(key) = records.iter().find(has_ended).or(records.first()).map(|record| record.key()) {
        tx.delete::<IncidentRecord>(&key);
    }
}

pub(super) fn end(tx: &mut Transaction<'_>, open: &OpenAlert, resolution: &str) {
    let now = timestamp(tx.state.now());
    edit(tx, open, |incident| {
        incident.end_time = Some(now);
        resolution.clone_into(&mut incident.resolution);
    });
}

/// Lists an alert that is announced by itself in the open incident of a node too.
pub(super) fn add_to_node(tx: &mut Transaction<'_>, node: &str, alert: &Alert) {
    let alert = Alert { start_time: Some(timestamp(tx.state.now())), ..alert.clone() };
    for kind in CAUSES {
        add_effect(tx, &alert_key("", kind.as_str(), &node_subject(node)), &alert);
    }
}

fn add_effect(tx: &mut Transaction<'_>, cause: &str, alert: &Alert) {
    let Some(open) = tx.state.get::<OpenAlert>(cause).cloned() else { return };
    edit(tx, &open, |incident| {
        if incident.effects.len() < MAX_EFFECTS {
            let message = cut(&alert.message, MAX_EFFECT_MESSAGE).to_owned();
            incident.effects.push(Alert { message, ..alert.clone() });
        } else {
            incident.omitted_effects = incident.omitted_effects.saturating_add(1);
        }
    });
}

fn edit(tx: &mut Transaction<'_>, open: &OpenAlert, change: impl FnOnce(&mut Incident)) {
    let found = open.alert.as_ref().and_then(|alert| find(tx.state, alert, open.incident));
    if let Some(mut incident) = found.cloned() {
        change(&mut incident);
        tx.put(IncidentRecord { number: open.incident, incident: Some(incident) });
    }
}
