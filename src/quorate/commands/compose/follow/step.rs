//! What the managers' verdict on a service means for a command that waits.

use std::time::Duration;

use quorate_wire::api::verdict::reason;
use quorate_wire::api::{ServiceVerdict, StackServiceStatus};

use crate::cli::exit;
use crate::cli::wait::UNPLACEABLE;

/// How far a command waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Until its operation has ended.
    #[default]
    Operation,
    /// Until the containers have started, as `docker compose up -d` does.
    Started,
    Healthy,
    /// Like `Healthy`, but an update that waits for a user is not this command's concern.
    Scaled,
    /// Like `Healthy`, but it also waits for a user to promote a canary or to unpause a service.
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the source worker uses it"))]
    RolledOut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Pending,
    /// It waits for another service, and shares that one's fate.
    Blocked,
    /// It has not reached the goal, which is only worth a warning.
    Deferred,
    Done,
    /// The command fails with this exit code.
    Failed(u8),
}

pub(super) type Row<'a> = (&'a StackServiceStatus, Step);

pub(super) fn rows(services: &[StackServiceStatus], goal: Goal, unchanged_for: Duration) -> Vec<Row<'_>> {
    let step = |service| match goal {
        Goal::Operation => Step::Done,
        Goal::Started => until_started(service),
        Goal::Scaled if is_held_back(service) => Step::Done,
        Goal::Healthy | Goal::Scaled => until_healthy(service, unchanged_for),
        Goal::RolledOut => match until_healthy(service, unchanged_for) {
            Step::Deferred => Step::Pending,
            step => step,
        },
    };
    services.iter().map(|service| (service, step(service))).collect()
}

/// Keeps a crash loop failed while its container has another try. Two such services would rarely be down in the same read.
pub(super) fn keep_crash_loops(before: &[StackServiceStatus], now: &mut [StackServiceStatus]) {
    for looping in before.iter().filter(|service| service.reason == reason::CRASH_LOOP) {
        let retried =
            now.iter_mut().find(|service| service.name == looping.name && service.version == looping.version);
        if let Some(service) = retried.filter(|service| service.verdict() == ServiceVerdict::Started) {
            service.clone_from(looping);
        }
    }
}

/// Whether further waiting is pointless.
pub(super) fn is_over(rows: &[Row<'_>]) -> bool {
    let has = |wanted| rows.iter().any(|(_, step)| *step == wanted);
    let has_failure = rows.iter().any(|(_, step)| matches!(step, Step::Failed(_)));
    !has(Step::Pending) && (has_failure || has(Step::Deferred) || !has(Step::Blocked))
}

/// The exit code for a service that is still on its way at the time limit. Scripts must be able to tell a bad release
/// from a slow cluster.
pub(super) fn late_exit(service: &StackServiceStatus) -> u8 {
    let is_failing = matches!(
        service.reason.as_str(),
        reason::RESTARTING | reason::UNHEALTHY | reason::ROLLED_BACK | reason::CANNOT_START
    );
    if is_failing || service.verdict() == ServiceVerdict::Failed {
        exit::FAILED
    } else if service.reason == reason::UNPLACEABLE {
        exit::UNPLACED
    } else {
        exit::UNAVAILABLE
    }
}

fn is_held_back(service: &StackServiceStatus) -> bool {
    matches!(
        service.reason.as_str(),
        reason::AWAITING_PROMOTION | reason::DEPLOYMENT_PAUSED | reason::DEPLOYMENT_FAILED
    )
}

fn until_started(service: &StackServiceStatus) -> Step {
    match service.verdict() {
        ServiceVerdict::Stopped => Step::Failed(exit::CONFLICT),
        _ if service.started => Step::Done,
        _ if !service.start_error.is_empty() => Step::Failed(exit::FAILED),
        ServiceVerdict::Failed => Step::Failed(exit::FAILED),
        ServiceVerdict::Stalled | ServiceVerdict::Paused => Step::Deferred,
        _ => Step::Pending,
    }
}

fn until_healthy(service: &StackServiceStatus, unchanged_for: Duration) -> Step {
    use ServiceVerdict::{Completed, Failed, Healthy, Paused, Stalled, Stopped};
    match (service.verdict(), service.reason.as_str()) {
        (Healthy | Completed, _) => Step::Done,
        (Stalled, reason::AWAITING_PROMOTION) | (Paused, _) => Step::Deferred,
        (Stopped, _) => Step::Failed(exit::CONFLICT),
        (Stalled, reason::DEPENDENCY) => Step::Blocked,
        // The leader ends an update by its own deadlines, and may then roll it back.
        _ if service.updating => Step::Pending,
        (Failed, _) => Step::Failed(exit::FAILED),
        (Stalled, reason::DEPLOYMENT_PAUSED) => Step::Failed(exit::ERROR),
        (Stalled, reason::UNPLACEABLE) if unchanged_for >= UNPLACEABLE => Step::Failed(exit::UNPLACED),
        _ => Step::Pending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(verdict: ServiceVerdict, reason: &str) -> StackServiceStatus {
        StackServiceStatus { verdict: verdict.into(), reason: reason.to_owned(), ..Default::default() }
    }

    #[test]
    fn a_service_that_crashes_has_started_but_is_not_healthy() {
        let crashing =
            StackServiceStatus { started: true, ..service(ServiceVerdict::Failed, reason::CRASH_LOOP) };
        assert_eq!(until_started(&crashing), Step::Done);
        assert_eq!(until_healthy(&crashing, Duration::ZERO), Step::Failed(exit::FAILED));
    }

    #[test]
    fn a_rollback_is_awaited_and_fails_the_command_even_at_the_time_limit() {
        let rolling_back = StackServiceStatus {
            updating: true,
            ..service(ServiceVerdict::Progressing, reason::ROLLED_BACK)
        };
        assert_eq!(until_healthy(&rolling_back, UNPLACEABLE), Step::Pending);
        assert_eq!(late_exit(&rolling_back), exit::FAILED);
    }

    #[test]
    fn a_canary_is_not_rolled_out_until_it_is_promoted() {
        let services = [service(ServiceVerdict::Stalled, reason::AWAITING_PROMOTION)];
        assert!(is_over(&rows(&services, Goal::Healthy, Duration::ZERO)));
        assert!(!is_over(&rows(&services, Goal::RolledOut, UNPLACEABLE)));
    }

    #[test]
    fn a_dependent_is_awaited_for_as_long_as_its_dependency_may_find_a_node() {
        let services =
            [reason::UNPLACEABLE, reason::DEPENDENCY].map(|reason| service(ServiceVerdict::Stalled, reason));
        assert!(is_over(&rows(&services, Goal::Started, Duration::ZERO)));
        assert!(!is_over(&rows(&services, Goal::Healthy, Duration::ZERO)));
        assert!(is_over(&rows(&services, Goal::Healthy, UNPLACEABLE)));
        assert!(!is_over(&rows(&services[1..], Goal::Healthy, UNPLACEABLE)));
    }
}
