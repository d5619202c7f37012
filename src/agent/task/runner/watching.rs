//! The actions that wait, and the health checks that run meanwhile.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_base::time::Mono;
use quorate_base::{Timestamp, format_duration};
use quorate_model::HealthState;
use quorate_model::control::Suspension;
use quorate_model::group::Role;
use quorate_runtime::docker::ContainerProcess;
use quorate_runtime::{Fault, Observed};

use super::Runner;
use crate::task::health::{Monitor, PortWatch};
use crate::task::step::{Action, Verdict};

/// How often a task looks whether its runtime is back. This makes no call to the runtime.
const OUTAGE_POLL: Duration = Duration::from_millis(500);

/// The health checks of a run.
#[derive(Debug)]
pub(super) struct Checks {
    run: Observed,
    monitor: Monitor,
}

/// How old a run was when it was first seen. From then on, setting the clock does not change its age.
#[derive(Debug)]
pub(super) struct RunAge {
    since: Timestamp,
    age: Duration,
    at: Mono,
}

impl Runner {
    /// Brings the health in the view up to date, so that a task is never reported running without it.
    pub(super) async fn refresh_health(&mut self) {
        self.view.health = None;
        self.view.remark = None;
        self.view.paused = false;
        self.view.pid = None;
        self.view.open_ports = None;
        let Some(run) = self.view.seen.clone() else { return };
        self.core.lease.observe(&self.unit, matches!(run, Observed::Running { .. }));
        let checks = self.checks.take();
        let Observed::Running { instance, since } = &run else { return };
        if matches!(self.role, Role::Prestart | Role::Poststop) {
            let exceeded = self.time_limit().filter(|(_, left)| left.is_zero());
            self.view.health = exceeded
                .map(|(limit, _)| Verdict::fatal(format!("timed out after {}", format_duration(limit))));
            return;
        }
        let mut target = self.target(None);
        let described = self.call("", target.runtime.details(&target.work)).await;
        let details = match described {
            Ok(details) => details,
            Err(fault) => {
                self.checks = checks;
                return self.record_result("inspect", Err(Fault::unavailable(fault.message)));
            }
        };
        self.view.pid = details.pid;
        if let Some(volume_run) = &self.volume_run {
            volume_run.set_process(
                details.pid.map(|pid| ContainerProcess { container_id: Arc::clone(instance), pid }),
            );
        }
        self.core.lease.guard(&self.unit, details.pid);
        self.view.paused = details.paused;
        target.address = details.address;
        let current =
            checks.filter(|checks| checks.run == run && checks.monitor.address() == details.address);
        self.checks = current.or_else(|| {
            let status =
                self.core.ledger.read().tasks.get(&self.id)?.record_of(&self.unit.container).status.clone();
            let same_run = status.instance == *instance && status.running_since == *since;
            // An older agent reported no health, and its running tasks count as ready.
            let reported =
                same_run.then(|| status.health.map_or(HealthState::Healthy, |health| health.state));
            let age = since.map(|since| self.core.clock.now().since(since)).unwrap_or_default();
            let awaited = self.workload.awaited_ports.as_deref().filter(|_| self.role == Role::Main);
            let ports = awaited
                .and_then(|awaited| PortWatch::new(awaited, &target, &details, status.open_ports, reported));
            let monitor = Monitor::new(target, &details, ports, age, reported)?;
            Some(Box::new(Checks { run: run.clone(), monitor }))
        });
        self.view.remark = details.remark;
        self.checks.iter_mut().for_each(|checks| checks.monitor.take_engine_result(&details));
        self.read_checks();
        if let Some(why) = details.impaired
            && !self.view.health.as_ref().is_some_and(|health| health.fatal)
        {
            self.view.health = Some(Verdict::new(HealthState::Unhealthy, Some(why.to_owned())));
        }
        if details.lost_holder {
            self.view.health =
                Some(Verdict::fatal("the container that holds the task's network was stopped".to_owned()));
        }
    }

    /// Puts what the checks have found so far into the view.
    pub(super) fn read_checks(&mut self) {
        let Some(Checks { monitor, .. }) = self.checks.as_deref() else { return };
        self.view.health = monitor.verdict();
        self.view.open_ports = monitor.open_ports();
    }

    /// The time limit of the current run, if it has one, and how much of it is left.
    fn time_limit(&mut self) -> Option<(Duration, Duration)> {
        let limit = self.workload.spec.containers.get(&self.unit.container)?.time_limit()?;
        let Some(Observed::Running { since: Some(since), .. }) = self.view.seen else { return None };
        let clock = &self.core.clock;
        let now = clock.monotonic();
        self.run_age.take_if(|known| known.since != since);
        let known = self
            .run_age
            .get_or_insert_with(|| Box::new(RunAge { since, age: clock.now().since(since), at: now }));
        Some((limit, limit.saturating_sub(known.age + now.since(known.at))))
    }

    /// Waits as the action says, or until anything changes that a step depends on.
    pub(super) async fn wait(&mut self, action: Action) {
        let core = Arc::clone(&self.core);
        let kind = self.runtime.kind();
        if self.view.paused && self.goal.control.suspension() == Suspension::Paused {
            self.checks = None;
        }
        if action != Action::BackOff {
            self.unavailable = None;
        }
        let backoff = (action == Action::BackOff)
            .then(|| if core.runtimes.is_down(kind) { OUTAGE_POLL } else { self.backoff.next_delay() });
        let retry_at = backoff.map(|span| core.clock.monotonic().saturating_add(span));
        let sleep = |span| core.clock.sleep(span).map(|()| None).boxed();
        let expired = self.time_limit().map_or_else(|| pending().boxed(), |(_, left)| sleep(left));
        let runtime = &self.runtime;
        let unit = &self.unit;
        let until = match action {
            Action::AwaitExit => async {
                tokio::select! {
                    seen = runtime.wait(unit) => Some(seen),
                    nothing = expired => nothing,
                    fault = core.runtimes.down(kind) => Some(Err(fault)),
                }
            }
            .boxed(),
            Action::Wait(span) => sleep(span),
            _ => backoff.map_or_else(|| pending().boxed(), sleep),
        };
        let changes = self.changes.as_mut();
        let checks = self.checks.as_mut();
        let ended = tokio::select! {
            biased;
            _ = self.intent.changed() => None,
            () = core.lease.changed_from(self.id, self.view.lease_lapsed) => None,
            ended = until => ended,
            Some(()) = async move { changes?.changed().await.ok() } => None,
            Some(()) = async move { checks?.monitor.changed().map(Some).await } => None,
        };
        // Waking late means that the agent was paused, which must not use up the grace period of an outage.
        if let (Some(since), Some(retry_at)) = (&mut self.unavailable, retry_at) {
            *since = since.saturating_add(core.clock.monotonic().since(retry_at));
        }
        match ended {
            // A failed wait must not use up the restart policy, however the runtime classifies it.
            Some(seen) => self.record_result("wait", seen.map_err(|fault| Fault::unavailable(fault.message))),
            None => self.view.seen = None,
        }
    }
}
