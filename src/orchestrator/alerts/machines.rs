//! Lost nodes, runtimes and managers, their filling disks, and failing tunnels.

use std::{collections::BTreeSet, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{Node, NodeCondition, NodeStatus, explain::abbreviate, quantity};
use quorate_state::{
    State,
    network::FailingTunnels,
    notification::{AlertKind, node_subject, with_reason},
};

use super::{
    DiskUse, ManagerObservation, Observations, incidents, manager_subject,
    survey::{Survey, Verdict},
};

/// The silence after which a manager counts as lost. A restart takes less.
const MANAGER_LOST_AFTER: Duration = Duration::from_secs(20);
/// How long a node's runtime may be away. A restart takes less.
pub(super) const RUNTIME_PATIENCE: Duration = Duration::from_secs(10);
/// Below the default threshold of disk pressure, so that there is time to act before a node refuses tasks.
const FILLING_PERCENT: u64 = 85;
/// Lower than [`FILLING_PERCENT`], so that a disk at the threshold does not flap.
const RELIEVED_PERCENT: u64 = 80;

pub(super) fn judge(survey: &mut Survey<'_>, view: &State, seen: &Observations) {
    for manager in &seen.managers {
        let subject = manager_subject(&manager.name);
        survey.judge(AlertKind::ManagerLost, "", &subject, reachability(manager));
        let own_disk = manager.checkup.as_ref().and_then(|checkup| checkup.disk);
        survey.judge(AlertKind::DiskFilling, "", &subject, disk(own_disk));
    }
    let tunnels = view.failing_tunnels();
    for node in view.nodes() {
        let subject = node_subject(node.name.as_str());
        survey.judge(AlertKind::NodeLost, "", &subject, liveness(view, node, seen.now));
        let verdict = runtime(view, node, seen.runtimes.get(&node.id).copied());
        survey.judge(AlertKind::RuntimeFailed, "", &subject, verdict);
        let verdict = tunnel(survey, node, &tunnels);
        survey.judge(AlertKind::TunnelFailed, "", &subject, verdict);
        let verdict = node_disk(node, seen.node_disks.get(&node.id).copied());
        survey.judge(AlertKind::DiskFilling, "", &subject, verdict);
    }
}

fn reachability(manager: &ManagerObservation) -> Verdict {
    if manager.is_responding {
        Verdict::Fine("it responds again")
    } else if manager.silence >= MANAGER_LOST_AFTER {
        Verdict::failing("it does not respond to the leader")
    } else {
        Verdict::Undecided
    }
}

fn liveness(view: &State, node: &Node, now: Timestamp) -> Verdict {
    match node.status {
        NodeStatus::Down => Verdict::failing(with_work(view, node, with_reason("it is down", &node.reason))),
        NodeStatus::Ready
            if incidents::lingers(view, AlertKind::NodeLost, node, now.since(node.status_since)) =>
        {
            Verdict::Undecided
        }
        NodeStatus::Ready => Verdict::Fine("it is ready again"),
    }
}

pub(super) fn runtime_fault(node: &Node) -> Option<&String> {
    node.facts.conditions.get(&NodeCondition::RuntimeUnavailable)
}

/// `lasted` is `None` for a node that is down.
fn runtime(view: &State, node: &Node, lasted: Option<Duration>) -> Verdict {
    let Some(lasted) = lasted else { return Verdict::Undecided };
    match runtime_fault(node) {
        Some(fault) if lasted >= RUNTIME_PATIENCE => {
            Verdict::failing(with_work(view, node, with_reason("it cannot start or restart tasks", fault)))
        }
        None if !incidents::lingers(view, AlertKind::RuntimeFailed, node, lasted) => {
            Verdict::Fine("its runtime responds again")
        }
        Some(_) | None => Verdict::Undecided,
    }
}

/// A message, followed by the stacks and jobs that have unfinished tasks on the node.
fn with_work(view: &State, node: &Node, message: String) -> String {
    let specs =
        view.tasks_on(node.id).filter(|task| task.holds_resources()).filter_map(|task| view.spec_of(task));
    let subjects: BTreeSet<String> = specs.map(|spec| quorate_state::promise::subject(spec)).collect();
    if subjects.is_empty() {
        return message;
    }
    format!("{message}; it has tasks of {}", abbreviate(&Vec::from_iter(subjects)))
}

fn tunnel(survey: &Survey<'_>, node: &Node, tunnels: &FailingTunnels<'_>) -> Verdict {
    let peers = tunnels.peers(node.id);
    let is_announced =
        peers.iter().all(|peer| survey.is_open(AlertKind::TunnelFailed, "", &node_subject(peer)));
    match tunnels.warning(node.id) {
        // While reports come and go, a tunnel's warning can pass to its other end.
        Some(_) if is_announced => Verdict::Undecided,
        Some(warning) => Verdict::failing(warning),
        // Neither going down nor being named in the other end's alert is a recovery.
        None if node.status == NodeStatus::Down || !peers.is_empty() => Verdict::Undecided,
        None => Verdict::Fine("none of its tunnels to ready nodes fails any longer"),
    }
}

fn node_disk(node: &Node, usage: Option<DiskUse>) -> Verdict {
    match node.facts.conditions.get(&NodeCondition::DiskPressure) {
        Some(text) => Verdict::failing_as("pressure", with_reason("it takes no new tasks", text)),
        None => disk(usage),
    }
}

fn disk(usage: Option<DiskUse>) -> Verdict {
    let Some(DiskUse { used, capacity }) = usage else { return Verdict::Undecided };
    match used.saturating_mul(100).checked_div(capacity) {
        Some(percent) if percent >= FILLING_PERCENT => Verdict::failing(format!(
            "{percent} % of the disk of its data directory is used, and {} is free",
            quantity::memory(capacity.saturating_sub(used))
        )),
        Some(percent) if percent < RELIEVED_PERCENT => Verdict::Fine("its disk has room again"),
        _ => Verdict::Undecided,
    }
}
