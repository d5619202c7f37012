//! Turns the scheduler's explanations into gaps.

use std::collections::BTreeSet;

use quorate_model::{
    Explanation, Filter, JobSpec, Reason, Task, explain::abbreviate, recorded::placement::ConstraintCause,
};
use quorate_state::State;

use super::gap::{Gap, Kind};

pub(super) const ADD_DEVICE: &str =
    "attach the device to a second machine, or exempt the service with survive: none";
const RELAX_RULES: &str = "relax its placement rules, or add a machine that satisfies them";

pub(super) fn of_pending(view: &State, task: &Task) -> Gap {
    match &task.explanation {
        Some(why) => of_explanation(why),
        None => Gap::fatal(Kind::Tasks, crate::pending_reason(view, task), "see quorate task explain"),
    }
}

/// A global job gets no task at all if its constraints exclude every node, so the scheduler explains nothing.
pub(super) fn of_excluded(view: &State, spec: &JobSpec) -> Option<Gap> {
    if !spec.kind.is_global() {
        return None;
    }
    let nodes = view.nodes().filter(|node| node.takes_tasks());
    let violated: Option<BTreeSet<String>> =
        nodes.map(|node| spec.placement.violated_by(node).map(ToString::to_string)).collect();
    let violated = Vec::from_iter(violated?);
    if violated.is_empty() {
        return Some(no_machine());
    }
    let message = format!("no eligible node satisfies {}", abbreviate(&violated));
    Some(Gap::fatal(Kind::Constraint, message, RELAX_RULES))
}

/// The obstacle of the nodes that came closest to fitting.
pub(super) fn of_explanation(why: &Explanation) -> Gap {
    // For a task that is bound to a node, a last reason counts all the other nodes.
    let is_telling = |reason: &&Reason| match reason.filter {
        Filter::Ready => false,
        Filter::Constraint => ConstraintCause::of(&reason.detail) != ConstraintCause::Pinned,
        _ => true,
    };
    let Some(reason) = why.reasons.iter().filter(is_telling).max_by_key(|reason| reason.filter) else {
        return no_machine();
    };
    let (kind, remedy) = match reason.filter {
        Filter::Device => (Kind::Device, ADD_DEVICE),
        Filter::Constraint => match ConstraintCause::of(&reason.detail) {
            ConstraintCause::Device => (Kind::Device, ADD_DEVICE),
            ConstraintCause::Platform => {
                (Kind::Image, "use an image that is built for the other machines too")
            }
            ConstraintCause::Pinned | ConstraintCause::Rule => (Kind::Constraint, RELAX_RULES),
        },
        Filter::MaxPerNode => (Kind::Constraint, RELAX_RULES),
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
