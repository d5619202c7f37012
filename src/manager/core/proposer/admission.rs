//! Decides which writes the cluster takes when it cannot take all.
//!
//! Committing a job is cheap, and running it is not. New work is therefore limited both by what waits for the log and
//! by how far the controller, the assignments and the agents' reports lag behind. Each limit applies per caller.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{sync::lock, time::Mono};
use quorate_state::{
    Actor, Command, Envelope, State,
    pb::{batch_operation::Action as Batch, operation::Area, rollout_operation::Kind as Rollout},
};
use quorate_telemetry::metrics;

use super::{
    WriteError,
    cost::{self, Cost},
};
use crate::access::limits::{Limiter, Rate};

/// The retry delay of a refused write.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);
/// New work that has waited this long for the log is refused, before a client's first attempt times out.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);
/// Beyond this backlog, each caller gets only its [`RATION`] of new work.
pub(super) const MAX_BACKLOG: Duration = Duration::from_secs(2);
/// Enough for a person or a pipeline, so that only those who flood the cluster are refused.
pub(super) const RATION: Rate = Rate { interval: Duration::from_millis(200), burst: 100 };
/// A backlog of this many times the limit shows that the cluster cannot even run the rations.
const SEVERE: u32 = 5;
/// What a caller gets then.
pub(super) const SEVERE_RATION: Rate = Rate { interval: Duration::from_secs(5), burst: 20 };
/// The cost of new work that may wait for the log. Other calls have twice as much.
pub(super) const CAPACITY: Cost = 16 * cost::ENTRY;

/// How a write is treated under overload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// A user's write that makes the cluster start tasks. It is refused first.
    NewWork,
    /// Any other write of a user. Stops, deletes and scale-downs are among these.
    Call,
    /// A write of a manager or an agent. It is never refused.
    Internal,
}

impl Class {
    pub(super) fn of(view: &State, envelope: &Envelope) -> Self {
        let is_fenced = envelope.fence.is_some();
        let is_from_user = matches!(envelope.actor, Actor::User(_));
        if is_fenced || !is_from_user {
            return Self::Internal;
        }
        // A retry of a committed write only fetches its result.
        let is_replay =
            || envelope.request.as_ref().is_some_and(|id| view.replay(&envelope.actor, id).is_some());
        if starts_tasks(view, &envelope.command) && !is_replay() { Self::NewWork } else { Self::Call }
    }

    /// Checks that a caller with `own` of the `total` cost in a queue may add to it. A caller gets half of what the
    /// others leave, so there is always room for one more.
    pub(super) fn check_room(self, own: Cost, total: Cost) -> Result<(), WriteError> {
        let capacity = match self {
            Self::NewWork => CAPACITY,
            Self::Call => 2 * CAPACITY,
            Self::Internal => return Ok(()),
        };
        let left_by_others = capacity.saturating_sub(total - own);
        let share = left_by_others / 2;
        if own < share { Ok(()) } else { Err(Refusal::QueueFull.record()) }
    }
}

/// Whether a command can make the cluster start tasks. Any applied spec counts, even one that changes nothing.
fn starts_tasks(view: &State, command: &Command) -> bool {
    match command {
        Command::ApplyJob { .. } => true,
        Command::ScaleJob { namespace, name, replicas, .. } => {
            view.job_named(namespace, name).is_some_and(|job| *replicas > view.desired_count(job))
        }
        Command::Operation(operation) => match operation.area() {
            Area::Stack(_) => true,
            Area::Batch(batch) => matches!(batch.action, Some(Batch::Dispatch(_))),
            Area::Rollout(rollout) => matches!(rollout.kind, Some(Rollout::Restart(_))),
            _ => false,
        },
        _ => false,
    }
}

/// Why a write is refused.
#[derive(Debug, Clone, Copy)]
pub(super) enum Refusal {
    /// Its caller's share of the queue is full.
    QueueFull,
    /// It has waited for [`MAX_WAIT`].
    QueueDelay,
    /// There is a backlog, and its caller's ration is used up.
    Backlog,
}

impl Refusal {
    /// Counts the refusal, and returns the error for the caller.
    pub(super) fn record(self) -> WriteError {
        let reason = match self {
            Self::QueueFull => "queue_full",
            Self::QueueDelay => "queue_delay",
            Self::Backlog => "backlog",
        };
        metrics::writes_refused(reason, 1);
        WriteError::Overloaded
    }
}

/// The backlogs, and what callers have used of their rations.
pub(super) struct Admission {
    pub(super) controller: Backlog,
    pub(super) dispatcher: Backlog,
    pub(super) assignments: Backlog,
    rations: Limiter<Actor>,
    severe_rations: Limiter<Actor>,
}

impl Admission {
    pub(super) fn new() -> Self {
        Self {
            controller: Backlog::default(),
            dispatcher: Backlog::default(),
            assignments: Backlog::default(),
            rations: Limiter::new(),
            severe_rations: Limiter::new(),
        }
    }

    /// The age of the oldest backlog.
    pub(super) fn backlog(&self, now: Mono) -> Duration {
        self.controller.age(now).max(self.dispatcher.age(now)).max(self.assignments.age(now))
    }

    /// Takes one write from the caller's ration, if `backlog` exceeds `limit`.
    pub(super) fn ration(
        &self,
        caller: &Actor,
        backlog: Duration,
        limit: Duration,
        now: Mono,
    ) -> Result<(), WriteError> {
        if backlog <= limit {
            return Ok(());
        }
        // Separate limiters, so that a caller who has used up one ration still gets the other's burst.
        let is_severe = backlog > limit * SEVERE;
        let admitted = if is_severe {
            self.severe_rations.admit(caller.clone(), SEVERE_RATION, now)
        } else {
            self.rations.admit(caller.clone(), RATION, now)
        };
        admitted.map(drop).map_err(|_| Refusal::Backlog.record())
    }
}

/// When the oldest work of one duty began to wait.
#[derive(Default)]
pub(super) struct Backlog(Arc<Mutex<Option<Mono>>>);

impl Backlog {
    pub(super) fn gauge(&self) -> BacklogGauge {
        BacklogGauge(self.0.clone())
    }

    fn age(&self, now: Mono) -> Duration {
        lock(&self.0).map_or(Duration::ZERO, |since| now.since(since))
    }
}

/// A duty reports its backlog here. Dropping it clears the backlog, which ends with the term.
pub(crate) struct BacklogGauge(Arc<Mutex<Option<Mono>>>);

impl BacklogGauge {
    /// Sets when the oldest work that is still to do began to wait, or `None` if there is none.
    pub(crate) fn set(&self, waiting_since: Option<Mono>) {
        *lock(&self.0) = waiting_since;
    }
}

impl Drop for BacklogGauge {
    fn drop(&mut self) {
        self.set(None);
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;

    use super::*;

    #[test]
    fn the_ration_shrinks_as_assignments_fall_behind() {
        let admission = Admission::new();
        let caller = Actor::Agent("caller".parse().unwrap());
        let start = Clock::system().monotonic();
        let gauge = admission.assignments.gauge();
        gauge.set(Some(start));
        let admitted = |age: Duration| {
            let now = start.saturating_add(age);
            let backlog = admission.backlog(now);
            (0..1_000).filter(|_| admission.ration(&caller, backlog, MAX_BACKLOG, now).is_ok()).count()
        };
        assert_eq!(admitted(MAX_BACKLOG), 1_000);
        assert_eq!(admitted(MAX_BACKLOG * SEVERE), RATION.burst as usize);
        assert_eq!(admitted(MAX_BACKLOG * (SEVERE + 1)), SEVERE_RATION.burst as usize);
    }
}
