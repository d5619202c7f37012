//! Ties the alerts that follow from the loss of a machine or of its runtime to that loss, so that they are one incident.
//!
//! An alert that says that a service is down, or that writes were lost, is never one of them: that is news by itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{Node, proto::moment};
use quorate_state::{
    State,
    notification::{
        Alert, AlertKind, alert_key,
        incidents::{CAUSES, cause_key},
        key_of, node_subject,
    },
    pb::{AlertTransition, OpenAlert, VolumeRecord},
};

use super::stacks::DEGRADED;
use crate::{conditions::floating::NO_STANDBY, volumes::standby::problems::Reason};

/// How long after a loss other alerts can count as its effects. The slowest of them has 15 minutes of patience.
const EFFECT_WINDOW: Duration = Duration::from_secs(20 * 60);
/// How long an incident stays open for its effects after the machine has recovered.
const RECOVERY_WAIT: Duration = Duration::from_secs(90);

/// An open alert that others can follow from.
struct Cause<'a> {
    kind: AlertKind,
    node: &'a Node,
}

/// Whether the alert of a node that has been fine for `recovered_for` stays open, because its effects have not ended.
pub(super) fn lingers(view: &State, kind: AlertKind, node: &Node, recovered_for: Duration) -> bool {
    let key = alert_key("", kind.as_str(), &node_subject(node.name.as_str()));
    recovered_for < RECOVERY_WAIT
        && view.get::<OpenAlert>(&key).is_some()
        && open_alerts(view).any(|(alert, _)| cause_key(alert).as_ref() == Some(&key))
}

fn open_alerts(view: &State) -> impl Iterator<Item = (&Alert, &OpenAlert)> {
    view.list::<OpenAlert>("").filter_map(|open| Some((open.alert.as_ref()?, open)))
}

/// Gives each alert that fires its cause, and announces those that have outlasted theirs.
pub(super) fn relate(view: &State, now: Timestamp, transitions: &mut Vec<AlertTransition>) {
    let changing: BTreeSet<String> =
        transitions.iter().filter_map(|one| one.alert.as_ref()).map(key_of).collect();
    let causes = if transitions.is_empty() { Vec::new() } else { causes(view, now, transitions) };
    for transition in transitions.iter_mut().filter(|transition| !transition.resolved) {
        // One that a target has heard of must be followed up there.
        let is_known =
            |alert: &Alert| view.get::<OpenAlert>(&key_of(alert)).and_then(|open| open.alert.as_ref());
        let Some(alert) = &mut transition.alert else { continue };
        if is_known(alert).is_some_and(|known| cause_key(known).is_none()) {
            continue;
        }
        if let Some(cause) =
            causes.iter().find(|cause| follows_from(view, alert, &transition.occurrence, cause))
        {
            cause.kind.as_str().clone_into(&mut alert.cause_kind);
            alert.cause_subject = node_subject(cause.node.name.as_str());
        }
    }
    for (alert, open) in open_alerts(view).filter(|(alert, _)| !changing.contains(&key_of(alert))) {
        if cause_key(alert).is_some_and(|cause| view.get::<OpenAlert>(&cause).is_none()) {
            let alert = Alert { cause_kind: String::new(), cause_subject: String::new(), ..alert.clone() };
            transitions.push(AlertTransition {
                alert: Some(alert),
                occurrence: open.occurrence.clone(),
                resolved: false,
            });
        }
    }
}

fn causes<'a>(view: &'a State, now: Timestamp, transitions: &[AlertTransition]) -> Vec<Cause<'a>> {
    let is_resolved: BTreeMap<String, bool> =
        transitions.iter().filter_map(|one| Some((key_of(one.alert.as_ref()?), one.resolved))).collect();
    let mut causes = Vec::new();
    for kind in CAUSES {
        for node in view.nodes() {
            let key = alert_key("", kind.as_str(), &node_subject(node.name.as_str()));
            let began = view.get::<OpenAlert>(&key).and_then(|open| open.alert.as_ref()?.start_time);
            let is_recent = began.is_some_and(|began| now.since(moment(&began)) < EFFECT_WINDOW);
            // Some effects show in the same pass as their cause.
            if is_resolved.get(&key).map_or(is_recent, |is_resolved| !is_resolved) {
                causes.push(Cause { kind, node });
            }
        }
    }
    causes
}

fn follows_from(view: &State, alert: &Alert, occurrence: &str, cause: &Cause<'_>) -> bool {
    let name = cause.node.name.as_str();
    let is_machine_lost = cause.kind == AlertKind::NodeLost;
    match AlertKind::named(&alert.kind) {
        Some(AlertKind::ManagerLost) => is_machine_lost && alert.subject == super::manager_subject(name),
        Some(AlertKind::GatewayFailed) => is_machine_lost && occurrence == NO_STANDBY,
        // Every promise counts on the machines that are there.
        Some(AlertKind::PromiseBroken) => true,
        Some(AlertKind::StandbyFailed) => {
            let lacks_copy =
                [Reason::Missing, Reason::Stale].iter().any(|reason| reason.as_str() == occurrence);
            lacks_copy && has_copy_on(view, alert, name)
        }
        Some(AlertKind::StackUnhealthy) => occurrence == DEGRADED && has_task_on(view, alert, cause.node),
        _ => false,
    }
}

/// Whether the node has a standby copy of the alert's volume, or the data that a promotion has replaced.
fn has_copy_on(view: &State, alert: &Alert, node: &str) -> bool {
    let mut records = view.list::<VolumeRecord>(&format!("{}/", alert.namespace));
    records.any(|record| {
        let is_copy =
            record.spec().copy.as_ref().is_some_and(|of| alert.subject == format!("volume {}", of.volume));
        is_copy && record.home() == Some(node)
    })
}

fn has_task_on(view: &State, alert: &Alert, node: &Node) -> bool {
    let mut specs = view.tasks_on(node.id).filter_map(|task| view.spec_of(task));
    specs.any(|spec| {
        spec.namespace.as_str() == alert.namespace && quorate_state::promise::subject(spec) == alert.subject
    })
}
