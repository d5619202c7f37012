//! Stacks that stay down or degraded for a reason that no other alert gives.

use std::time::Duration;

use quorate_state::notification::AlertKind;
use quorate_wire::api::{ConditionSeverity, StackHealth};

use super::{
    Observations,
    survey::{Survey, Verdict},
};
use crate::conditions::{Condition, Report};

/// Long enough for a restart or a failover, and for a more specific alert to open first.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// The occurrence of the alert of a stack that still works.
pub(super) const DEGRADED: &str = "degraded";

/// A stack as the leader sees it.
#[derive(Debug, Clone)]
pub struct StackObservation {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its health.
    pub health: StackHealth,
    /// Its worst condition that deserves a notification.
    pub problem: Option<Condition>,
    /// For how long it counts as having had a problem, or none. See [`super::History`].
    pub lasted: Duration,
}

impl From<Report> for StackObservation {
    fn from(Report { status, conditions }: Report) -> Self {
        Self {
            health: status.health(),
            namespace: status.namespace,
            name: status.name,
            problem: conditions.into_iter().find(Condition::deserves_alert),
            lasted: Duration::ZERO,
        }
    }
}

pub(super) fn judge(survey: &mut Survey<'_>, seen: &Observations) {
    for stack in &seen.stacks {
        survey.judge(
            AlertKind::StackUnhealthy,
            &stack.namespace,
            &format!("stack {}", stack.name),
            verdict(stack),
        );
    }
}

fn verdict(stack: &StackObservation) -> Verdict {
    match (&stack.problem, stack.health) {
        (_, StackHealth::Stopped) => Verdict::Fine("the stack was stopped"),
        _ if stack.lasted < PATIENCE => Verdict::Undecided,
        (Some(Condition { severity, subject, message, remedy, .. }), _) => {
            let state = if *severity == ConditionSeverity::Down { "down" } else { DEGRADED };
            Verdict::failing_as(state, format!("it is {state}: {subject}: {message}; {remedy}"))
        }
        // Neither another attempt nor another alert is a recovery.
        (None, StackHealth::Down | StackHealth::Progressing) => Verdict::Undecided,
        (None, StackHealth::Healthy) => Verdict::Fine("it is healthy again"),
        (None, _) => Verdict::Fine("that problem has ended, but the stack has other conditions"),
    }
}
