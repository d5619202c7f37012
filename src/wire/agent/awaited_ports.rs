//! Which ports must accept a connection before a task is ready.
//!
//! A route is useless without its port. A published port may be unused on purpose, so what the slot's earlier tasks did with it
//! decides.

use std::time::Duration;

use quorate_model::{JobSpec, Name, Port, Task};
use quorate_state::State;

use crate::generated::agent::AwaitedPorts;

/// How long a task waits for published ports of which nothing is known.
const PATIENCE_IF_UNKNOWN: Duration = Duration::from_secs(10);
/// The same if an earlier task of its slot has used one.
const PATIENCE_IF_USED: Duration = Duration::from_secs(120);

/// `None` if the task has nothing to wait for.
pub(super) fn of(state: &State, task: &Task, spec: &JobSpec) -> Option<AwaitedPorts> {
    if spec.ports.is_empty() || spec.kind.is_batch() {
        return None;
    }
    // Routes can change without a new task.
    let routes = state.latest_spec_of(task).unwrap_or(spec).http_routes();
    let earlier = || state.tasks_of_slot(task.job, task.slot).filter(|other| other.id < task.id);
    let is_update = is_update(state, task);
    let mut awaited = AwaitedPorts::default();
    let mut is_any_used = false;
    for (name, port) in &spec.ports {
        if routes.iter().any(|route| route.port_name == name.as_str()) {
            awaited.required.push(name.to_string());
        } else if is_published(port) {
            let is_used = earlier().any(|other| has_served(state, other, name, port));
            is_any_used |= is_used;
            awaited.optional.push(name.to_string());
            awaited.kept.extend((is_used && is_update).then(|| name.to_string()));
        }
    }
    let patience = if is_any_used {
        PATIENCE_IF_USED
    } else if earlier().any(|other| other.status.open_ports.are_unused()) {
        Duration::ZERO
    } else {
        PATIENCE_IF_UNKNOWN
    };
    awaited.patience_ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
    (!awaited.required.is_empty() || !awaited.optional.is_empty()).then_some(awaited)
}

/// The ports of a range are opened on demand, as those of passive FTP are.
fn is_published(port: &Port) -> bool {
    !port.udp && port.options.count <= 1 && (port.host.is_some() || port.is_dynamic())
}

/// Only a release that can fail, and leave the old tasks in place, must keep its ports. A repair or a rollback must come up.
fn is_update(state: &State, task: &Task) -> bool {
    let deployment = state.job(task.job).and_then(|job| state.deployment(job));
    deployment.is_some_and(|one| {
        one.is_open() && !one.initial && one.rollback_of == 0 && task.version.0 >= one.version
    })
}

/// Whether an earlier task has accepted the connections that now lead to `port`.
fn has_served(state: &State, earlier: &Task, name: &Name, port: &Port) -> bool {
    let Some(spec) = state.spec_of(earlier) else { return false };
    spec.ports.iter().enumerate().any(|(index, (old_name, old))| {
        let is_same = old_name == name || (old.host.is_some() && old.host == port.host);
        is_same && earlier.status.open_ports.contains(index)
    })
}
