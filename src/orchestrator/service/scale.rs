//! Closes surplus slots and opens missing ones.

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{JobVersion, NodeId, Slot, TaskState};
use quorate_state::{
    Command,
    pb::{SlotAction, SlotChange},
};

use super::{Context, replica::change};
use crate::{
    bounds::{self, MAX_PASS, NewTask},
    slot::{SlotTasks, abandon_at},
    victims::victims,
};

fn is_open(slot: &SlotTasks<'_>) -> bool {
    slot.heads().primary.desired < TaskState::Remove
}

/// Returns the slots that count as replicas, and the changes that close the others.
pub(super) fn close<'a>(cx: &Context<'_>, slots: &[SlotTasks<'a>]) -> (Vec<SlotTasks<'a>>, Vec<SlotChange>) {
    let mut kept: Vec<SlotTasks<'a>> = slots.iter().copied().filter(is_open).collect();
    let closed: Vec<_> = if cx.spec.kind.is_global() {
        let hosted =
            |slot: Slot| cx.view.node(NodeId(slot.0)).is_some_and(|node| cx.view.hosts(cx.job, node));
        let left = kept.extract_if(.., |slot| !hosted(slot.id));
        left.filter(|slot| abandon_at(cx.view, cx.spec, slot.heads().primary).is_none_or(|at| cx.reached(at)))
            .collect()
    } else {
        let surplus =
            victims(cx.view, &kept, kept.len().saturating_sub(cx.desired as usize), cx.update.checks);
        kept.extract_if(.., |slot| surplus.contains(&slot.id)).collect()
    };
    (kept, closed.iter().map(|slot| change(SlotAction::Close, slot.heads().primary)).collect())
}

/// Creates the first task of each missing slot.
pub(super) fn open(cx: &Context<'_>, slots: &[SlotTasks<'_>], kept: usize) -> Vec<Command> {
    let missing = (cx.desired as usize).saturating_sub(kept).min(MAX_PASS);
    let Some(version) = version(cx).filter(|_| missing > 0) else { return Vec::new() };
    // Where a slot's identity matters, its new task waits for the old one instead of taking another number.
    let reuse = cx.spec.kind.is_global() || cx.spec.has_local_volume() || cx.spec.single_instance();
    let used: BTreeSet<Slot> =
        slots.iter().filter(|s| is_open(s) || (!reuse && s.is_stopping(cx.view))).map(|s| s.id).collect();
    let numbers: Box<dyn Iterator<Item = u32> + '_> = if cx.spec.kind.is_global() {
        Box::new(cx.view.nodes().filter(|node| cx.view.hosts(cx.job, node)).map(|node| node.id.0))
    } else {
        Box::new(0..=u32::MAX)
    };
    let free = numbers.map(Slot).filter(|slot| !used.contains(slot)).take(missing);
    let new_tasks = free.map(|slot| NewTask { slot, attempt: 0, not_before: Timestamp::EPOCH });
    bounds::create(cx.job.id, version, new_tasks.collect()).collect()
}

/// New slots get the previous version while the newest may not spread.
fn version(cx: &Context<'_>) -> Option<JobVersion> {
    let held_back = cx.deployment.filter(|d| !(d.initial || (cx.advances() && d.promoted)));
    let previous = held_back.map(|d| JobVersion(d.from_version)).filter(|v| cx.job.specs.contains_key(v));
    previous.or(cx.unmet.is_empty().then_some(cx.job.version))
}
