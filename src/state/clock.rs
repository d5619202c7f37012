//! Replicated time follows the managers' clocks in both directions.
//!
//! No step can be known to be right when it happens, so each is recorded, and the opposite step undoes it. See
//! `docs/internals/adr/0055-steps-of-time-can-be-undone.md`.

mod events;
mod rewrite;
mod shift;
mod steps;

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_model::proto::moment;

pub(crate) use self::steps::advance;
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{CaJoinToken, CaUser, ClockHistory, ClockOperation, ClockStep, clock_operation::Action},
    resource::Kind,
};

/// Clocks that differ by no more than this show the same time.
pub const TOLERANCE: Duration = Duration::from_secs(10);
/// A longer time between two commands is a leap. The leader of an idle cluster ticks more often.
pub const MAX_GAP: Duration = Duration::from_secs(300);
/// For how long after a rewind commands may arrive that were planned before it.
const STALE_PLANS: Duration = Duration::from_secs(60);

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[Kind::of::<ClockHistory>()];

impl Resource for ClockHistory {
    const KIND: u32 = 100;

    fn key(&self) -> String {
        String::new()
    }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        ClockOperation { action: Some(action) }.into()
    }
}

impl State {
    /// The recent steps of time. `None` before the first tick, and so before cluster version 4.
    #[must_use]
    pub fn clock_history(&self) -> Option<&ClockHistory> {
        self.get("")
    }

    /// The time by which credentials are issued and expire, on a manager whose clock shows `clock`. Setting that clock
    /// back revives none.
    #[must_use]
    pub fn credential_time(&self, clock: Timestamp) -> Timestamp {
        // Without a history, nothing corrects a time that is ahead, and it would lock everybody out.
        if self.clock_history().is_some() { clock.max(self.now()) } else { clock }
    }

    /// The time to plan by. It does not follow `clock` over a leap until the leap is recorded.
    #[must_use]
    pub fn planning_time(&self, clock: Timestamp) -> Timestamp {
        if self.is_leap(clock) { self.now() } else { clock.max(self.now()) }
    }

    /// When the next credential expires.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Timestamp> {
        let access_tokens = self.access_tokens().filter_map(|token| token.expire_time.as_ref().map(moment));
        let join_tokens = self.list::<CaJoinToken>("").map(|token| Timestamp::from_millis(token.expires_ms));
        let users = self.list::<CaUser>("").map(|user| Timestamp::from_millis(user.expires_ms));
        access_tokens.chain(join_tokens).chain(users).filter(|at| *at > self.now()).min()
    }

    /// When the cluster has run for `span` after `since`. Leaps do not count, so use this for what cannot be undone.
    #[must_use]
    pub fn after_running(&self, since: Timestamp, span: Duration) -> Timestamp {
        let mut due = since.saturating_add(span).as_millis();
        for leap in self.leaps() {
            if since.as_millis() < leap.at_ms && start_of(leap) < due {
                due = due.saturating_add(leap.span_ms);
            }
        }
        Timestamp::from_millis(due)
    }

    /// How far `clock` is behind the right time if every step back was a mistake, including one that is not recorded yet.
    #[must_use]
    pub fn possible_lag(&self, clock: Timestamp) -> Duration {
        let recorded = self.clock_history().map_or(0, |history| total_span(&history.setbacks));
        self.without_leaps(self.now()).since(clock).saturating_add(Duration::from_millis(recorded))
    }

    /// The time that `now` would be if every recorded leap were undone.
    pub(crate) fn without_leaps(&self, now: Timestamp) -> Timestamp {
        now.saturating_sub(Duration::from_millis(total_span(self.leaps())))
    }

    /// Limits a time that the leader has planned, in case it did so before a rewind.
    pub(crate) fn limit_planned(&self, planned: Timestamp) -> Timestamp {
        let may_be_stale = self.last_rewind().is_some_and(|at| self.now().since(at) < STALE_PLANS);
        if may_be_stale { planned.min(self.now().saturating_add(TOLERANCE)) } else { planned }
    }

    /// Limits the time of a past event that the leader reports, in case its work began before a rewind.
    pub(crate) fn limit_past(&self, millis: u64) -> u64 {
        self.last_rewind().filter(|_| millis > self.now().as_millis()).map_or(millis, Timestamp::as_millis)
    }

    fn last_rewind(&self) -> Option<Timestamp> {
        let last = self.clock_history().filter(|history| history.last_was_rewind)?.last?;
        Some(Timestamp::from_millis(last.at_ms))
    }

    fn is_leap(&self, to: Timestamp) -> bool {
        to.since(self.now()) > MAX_GAP && self.clock_history().is_some()
    }

    fn leaps(&self) -> &[ClockStep] {
        self.clock_history().map(|history| history.leaps.as_slice()).unwrap_or_default()
    }
}

const fn start_of(leap: &ClockStep) -> u64 {
    leap.at_ms.saturating_sub(leap.span_ms)
}

fn total_span(steps: &[ClockStep]) -> u64 {
    steps.iter().map(|step| step.span_ms).fold(0, u64::saturating_add)
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &ClockOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Tick(_)) if tx.state.clock_history().is_some() => {}
        Some(Action::Tick(_)) => tx.put(ClockHistory::default()),
        Some(Action::Rewind(rewind)) => {
            if rewind.from_ms != tx.state.now().as_millis() || rewind.to_ms >= rewind.from_ms {
                return Err(Rejection::new(ErrorKind::Conflict, "the time changed after this was planned"));
            }
            tx.events.extend(events::of_step(tx.state, |state| steps::rewind(state, rewind.to_ms)));
        }
        None => return Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &ClockOperation) -> String {
    match &operation.action {
        Some(Action::Tick(_)) => "advance the time".to_owned(),
        Some(Action::Rewind(rewind)) => {
            format!("set the time back to {}", Timestamp::from_millis(rewind.to_ms))
        }
        None => String::new(),
    }
}
