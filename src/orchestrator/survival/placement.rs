//! Turns the scheduler's explanations into gaps.

use quorate_model::{Explanation, Filter, Reason, Task};
use quorate_state::State;

use super::gap::{Gap, Kind};

pub(super) const ADD_DEVICE: &str =
    "attach the device to a second machine, or exempt the service with survive: none";

pub(super) fn of_pending(view: &State, task: &Task) -> Gap {
    match &task.explanation {
        Some(why) => of_explanation(why),
        None => Gap::fatal(Kind::Tasks, crate::pending_reason(view, task), "see quorate task explain"),
    }
}

/// The obstacle of the nodes that came closest to fitting.
pub(super) fn of_explanation(why: &Explanation) -> Gap {
    // For a task that is bound to a node, a last reason counts all the other nodes.
    let is_telling =
        |reason: &&Reason| reason.filter != Filter::Ready && !reason.detail.starts_with("the task");
    let Some(reason) = why.reasons.iter().filter(is_telling).max_by_key(|reason| reason.filter) else {
        return no_machine();
    };
    let (kind, remedy) = match reason.filter {
        Filter::Device => (Kind::Device, ADD_DEVICE),
        // Stored explanations have no filters of their own for these two.
        Filter::Constraint if reason.detail.starts_with("device ") => (Kind::Device, ADD_DEVICE),
        Filter::Constraint if reason.detail.starts_with("the image ") => {
            (Kind::Image, "use an image that is built for the other machines too")
        }
        Filter::Constraint | Filter::MaxPerNode => {
            (Kind::Constraint, "relax its placement rules, or add a machine that satisfies them")
        }
        Filter::Cpu | Filter::Memory | Filter::Tasks => {
            (Kind::Capacity, "add a machine, or reserve less for this or other services")
        }
        Filter::Port => (Kind::Port, "publish the port in ingress mode, or free it on another machine"),
        Filter::Volume => (Kind::Data, "see quorate volume ls"),
        Filter::Ready | Filter::Runtime | Filter::Capability | Filter::Pressure | Filter::Network => {
            (Kind::Capacity, "repair or upgrade the other machines: see quorate node ls")
        }
    };
    Gap::fatal(kind, reason.detail.clone(), remedy)
}

pub(super) fn no_machine() -> Gap {
    Gap::fatal(
        Kind::Capacity,
        "too few machines accept tasks",
        "add a machine, or return one that is down, cordoned or drained",
    )
}
