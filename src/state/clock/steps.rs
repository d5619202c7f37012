//! Records steps of time, and decides which earlier ones they undo.

use std::cmp::Reverse;

use quorate_base::Timestamp;

use super::{
    MAX_GAP, TOLERANCE, events, rewrite,
    shift::{ClockError, Shift},
    start_of, total_span,
};
use crate::{
    Event, State,
    access::audit_log,
    pb::{ClockHistory, ClockStep},
};

const TOLERANCE_MS: u64 = TOLERANCE.as_secs() * 1_000;
const MAX_GAP_MS: u64 = MAX_GAP.as_secs() * 1_000;
const DAY_MS: u64 = 86_400_000;
/// A longer leap is more likely to come from a clock than from an outage.
const MAX_OUTAGE_MS: u64 = 30 * DAY_MS;
/// The most steps of one direction that are kept.
const MAX_STEPS: usize = 32;

/// Moves replicated time forward to the stamp of a command.
pub(crate) fn advance(state: &mut State, stamp: Timestamp, changes: &mut Vec<Event>) {
    let is_new_day = stamp.as_millis() / DAY_MS > state.now().as_millis() / DAY_MS;
    if state.is_leap(stamp) {
        changes.extend(events::of_step(state, |state| leap(state, stamp.as_millis())));
    }
    state.meta.now = state.meta.now.max(stamp);
    if is_new_day {
        forget_old_steps(state);
    }
}

fn leap(state: &mut State, to: u64) {
    let mut history = state.clock_history().cloned().unwrap_or_default();
    let from = state.now().as_millis();
    let span_ms = to - from;
    let undone = take_setbacks(&mut history.setbacks, span_ms);
    let restored = from + total_span(&undone).min(span_ms);
    if let Some(first) = undone.first() {
        let shift = Shift::uniform(from, restored);
        rewrite::resume_schedules(state, shift.past(first.at_ms));
        apply_shift(state, &mut history, &shift);
    }
    // A clock that is set by hand may fall short, and a later step then corrects the rest.
    let remainder = total_span(&undone).saturating_sub(span_ms);
    if remainder > MAX_GAP_MS {
        record(&mut history.setbacks, ClockStep { at_ms: to, span_ms: remainder });
    }
    let gap = to - restored;
    if gap > MAX_GAP_MS {
        rewrite::extend_deadlines(state, restored, gap);
        record(&mut history.leaps, ClockStep { at_ms: to, span_ms: gap });
    }
    let last = Some(ClockStep { at_ms: to, span_ms });
    state.put_unwatched(ClockHistory { last, last_was_rewind: false, ..history });
}

/// Removes the latest setbacks if a leap of `span` is their correction.
fn take_setbacks(setbacks: &mut Vec<ClockStep>, span: u64) -> Vec<ClockStep> {
    let is_corrected = |first: &usize| corrects(span, total_span(setbacks.get(*first..).unwrap_or_default()));
    let first = (0..setbacks.len()).find(is_corrected);
    first.map(|first| setbacks.split_off(first)).unwrap_or_default()
}

/// Whether a leap is the correction of a setback, and has no other cause.
fn corrects(leap: u64, setback: u64) -> bool {
    // The setback may have been right, and undoing it over an outage would revive what has expired in that outage.
    if leap <= MAX_OUTAGE_MS {
        return leap.abs_diff(setback) <= MAX_GAP_MS.max(setback / 20);
    }
    (leap / 2..=leap.saturating_mul(2)).contains(&setback)
}

/// Sets replicated time back to `to`.
pub(super) fn rewind(state: &mut State, to: u64) {
    let from = state.now().as_millis();
    let step = ClockStep { at_ms: to, span_ms: from - to };
    let mut history = state.clock_history().cloned().unwrap_or_default();
    let explained = if state.clock_history().is_some() {
        undo_leaps(&mut history.leaps, from, to)
    } else {
        Some(undo_unrecorded_leap(from, to))
    };
    let is_setback = explained.is_none();
    let shift = explained.unwrap_or_else(|| Shift::uniform(from, to));
    // First, because it compares with the jobs' times from before the shift.
    rewrite::rewind_schedules(state, &shift);
    apply_shift(state, &mut history, &shift);
    if is_setback {
        record(&mut history.setbacks, step);
    }
    state.meta.now = Timestamp::from_millis(to);
    state.put_unwatched(ClockHistory { last: Some(step), last_was_rewind: true, ..history });
}

/// Shortens the leaps by the span of a rewind, unless they are too short to explain it.
fn undo_leaps(leaps: &mut Vec<ClockStep>, from: u64, to: u64) -> Option<Shift> {
    let mut left = from - to;
    let mut excess = left.saturating_sub(total_span(leaps));
    if leaps.is_empty() || excess > TOLERANCE_MS {
        return None;
    }
    let mut shift = Shift { from, to, errors: Vec::new(), skipped: Vec::new() };
    // The others were probably outages, so the leap of the most similar length comes first.
    let mut suspects: Vec<&mut ClockStep> = leaps.iter_mut().collect();
    suspects.sort_by_key(|leap| {
        let is_too_short = leap.span_ms.saturating_add(TOLERANCE_MS) < left;
        (is_too_short, leap.span_ms.abs_diff(left), Reverse(leap.at_ms))
    });
    for leap in suspects {
        let span = left.min(leap.span_ms.saturating_add(std::mem::take(&mut excess)));
        if span == 0 {
            break;
        }
        // The command that caused the leap may carry a time from a moment before its stamp.
        let since = leap.at_ms.saturating_sub(MAX_GAP_MS / 2);
        shift.errors.push(ClockError { since, span });
        shift.skipped.push(start_of(leap).saturating_add(1)..=leap.at_ms);
        leap.span_ms = leap.span_ms.saturating_sub(span);
        left -= span;
    }
    leaps.retain(|leap| leap.span_ms > MAX_GAP_MS);
    Some(shift)
}

/// A release that recorded no leaps has left the time ahead. Only the times in the future are known to be wrong.
fn undo_unrecorded_leap(from: u64, to: u64) -> Shift {
    let error = ClockError { since: to.saturating_add(TOLERANCE_MS), span: from - to };
    let skipped = to..=from;
    Shift { from, to, errors: vec![error], skipped: vec![skipped] }
}

fn apply_shift(state: &mut State, history: &mut ClockHistory, shift: &Shift) {
    rewrite::shift_all(state, shift);
    for step in history.leaps.iter_mut().chain(&mut history.setbacks) {
        step.at_ms = shift.past(step.at_ms);
    }
}

/// Appends a step. In a full list it replaces the shortest, which matters least.
fn record(steps: &mut Vec<ClockStep>, step: ClockStep) {
    let shortest = steps.iter().enumerate().min_by_key(|(_, step)| step.span_ms).map(|(index, _)| index);
    if let Some(index) = shortest.filter(|_| steps.len() >= MAX_STEPS) {
        steps.remove(index);
    }
    steps.push(step);
}

/// A step is kept for as long as the audit events from before it.
fn forget_old_steps(state: &mut State) {
    let Some(mut history) = state.clock_history().cloned() else { return };
    let is_recent = |step: &ClockStep| {
        state.after_running(Timestamp::from_millis(step.at_ms), audit_log::MAX_AGE) > state.now()
    };
    history.leaps.retain(is_recent);
    history.setbacks.retain(is_recent);
    if state.clock_history() != Some(&history) {
        state.put_unwatched(history);
    }
}
