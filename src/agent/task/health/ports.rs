//! Keeps a task from being ready until its routed and published ports accept connections. Times are the container's age.
//!
//! Once they have, only health checks and the gateway judge the run.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_base::Clock;
use quorate_model::HealthState;
use quorate_model::explain::abbreviate;
use quorate_model::port::OpenPorts;
use quorate_runtime::Details;
use quorate_wire::agent::AwaitedPorts;

use super::Target;
use super::listeners::{Place, Sight};
use crate::task::step::Verdict;

const MIN_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// A shorter wait gets no explanation, which would be one more write to the replicated log.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);
/// How long a task may look as if it were up, with a required port closed, before it is unhealthy.
const DEAF_AFTER: Duration = Duration::from_secs(20);
/// How long a task may listen only on other ports, before its optional ones count as unused.
const OTHER_PORTS_AFTER: Duration = Duration::from_secs(10);
/// Until when a ready task is watched for ports that open late. The next release must keep those too.
const WATCH_UNTIL: Duration = Duration::from_secs(300);

#[derive(Debug)]
struct Port {
    /// See [`OpenPorts`].
    index: usize,
    number: u16,
    is_required: bool,
    /// See [`AwaitedPorts::kept`].
    is_kept: bool,
    /// In this run.
    is_open: bool,
}

/// The pure rules.
#[derive(Debug)]
struct Wait {
    ports: Vec<Port>,
    patience: Duration,
    recorded: OpenPorts,
    /// `None` once the wait has ended.
    verdict: Option<Verdict>,
    /// Since when the task has looked as if it were up.
    seems_up_since: Option<Duration>,
    has_looked: bool,
}

impl Wait {
    fn closed(&self) -> impl Iterator<Item = &Port> {
        self.ports.iter().filter(|port| !port.is_open)
    }

    /// The time until the next look, if there is one.
    fn pause(&self, age: Duration) -> Option<Duration> {
        let is_watching = self.verdict.is_some() || (age < WATCH_UNTIL && self.closed().next().is_some());
        is_watching
            .then(|| if self.has_looked { (age / 10).clamp(MIN_PAUSE, MAX_PAUSE) } else { Duration::ZERO })
    }

    fn record(&mut self, sight: &Sight, age: Duration, passes_checks: bool) {
        self.has_looked = true;
        for port in self.ports.iter_mut().filter(|port| sight.open.contains(&port.number)) {
            port.is_open = true;
            self.recorded = self.recorded.with(port.index);
        }
        if self.verdict.is_none() {
            return;
        }
        let is_any_open = self.ports.iter().any(|port| port.is_open);
        // A release may turn off one port of several, such as a debugger's.
        let is_missed =
            |port: &Port| !is_any_open || sight.listeners.iter().any(|one| one.port() == port.number);
        let required = self.closed().find(|port| port.is_required || (port.is_kept && is_missed(port)));
        let required = required.map(|port| port.number);
        let uses_other_ports =
            age >= OTHER_PORTS_AFTER && sight.listeners.iter().any(|one| !one.ip().is_loopback());
        let awaits_optional = !is_any_open && age < self.patience && !uses_other_ports;
        let optional = self.closed().next().filter(|_| awaits_optional).map(|port| port.number);
        let Some(missing) = required.or(optional) else {
            self.verdict = None;
            self.recorded = self.recorded.after_wait();
            return;
        };
        let seems_up = passes_checks || sight.listeners.iter().any(|one| one.port() == missing);
        self.seems_up_since = seems_up.then(|| self.seems_up_since.unwrap_or(age));
        let is_deaf = required.is_some()
            && self.seems_up_since.is_some_and(|since| age.saturating_sub(since) >= DEAF_AFTER);
        let state = if is_deaf { HealthState::Unhealthy } else { HealthState::Starting };
        self.verdict =
            Some(Verdict::new(state, (age >= EXPLAIN_AFTER).then(|| cause(missing, &sight.listeners))));
    }
}

fn cause(port: u16, listeners: &[SocketAddr]) -> String {
    let closed = format!("port {port} accepts no connections");
    if let Some(wrong) = listeners.iter().find(|one| one.port() == port) {
        return format!("{closed}: the task listens on {wrong}, and must listen on 0.0.0.0");
    }
    let mut others: Vec<u16> =
        listeners.iter().filter(|one| !one.ip().is_loopback()).map(SocketAddr::port).collect();
    others.sort_unstable();
    others.dedup();
    if others.is_empty() {
        return closed;
    }
    format!(
        "{closed}: the task listens on {}",
        abbreviate(&others.iter().map(u16::to_string).collect::<Vec<_>>())
    )
}

/// The wait for the ports of one run.
pub(crate) struct PortWatch {
    wait: Wait,
    place: Place,
    /// The look in progress, with the age at which it takes place.
    next: Option<(BoxFuture<'static, Sight>, Duration)>,
}

impl std::fmt::Debug for PortWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.wait.fmt(f)
    }
}

impl PortWatch {
    /// Continues from the health last `reported` for the same run. `None` if the container has no address to look at.
    pub(crate) fn new(
        awaited: &AwaitedPorts,
        target: &Target,
        details: &Details,
        recorded: OpenPorts,
        reported: Option<HealthState>,
    ) -> Option<Self> {
        let is_simulated = target.runtime.simulated_probe(&target.work.unit).is_some();
        let place = Place { address: details.address.filter(|_| !is_simulated)?, pid: details.pid };
        let ports = target.work.ports.iter().enumerate().filter_map(|(index, (name, port))| {
            let is_in = |names: &[String]| names.iter().any(|one| one == name.as_str());
            let is_required = is_in(&awaited.required);
            (is_required || is_in(&awaited.optional)).then_some(Port {
                index,
                number: port.container,
                is_required,
                is_kept: is_in(&awaited.kept),
                is_open: false,
            })
        });
        let patience = if recorded.are_unused() { 0 } else { awaited.patience_ms };
        let wait = Wait {
            ports: ports.collect(),
            patience: Duration::from_millis(patience.into()),
            recorded,
            verdict: (reported != Some(HealthState::Healthy))
                .then(|| Verdict::new(HealthState::Starting, None)),
            seems_up_since: None,
            has_looked: false,
        };
        Some(Self { wait, place, next: None })
    }

    /// `None` once the ports no longer keep the task from being ready.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        self.wait.verdict.clone()
    }

    pub(super) fn open_ports(&self) -> OpenPorts {
        self.wait.recorded
    }

    /// Makes the next look. `None` if there is none. Cancel safe.
    pub(super) async fn look(&mut self, clock: &Clock, age: Duration, passes_checks: bool) -> Option<()> {
        if self.next.is_none() {
            let pause = self.wait.pause(age)?;
            let clock = clock.clone();
            let look = self.place.look(self.wait.closed().map(|port| port.number).collect());
            let delayed = async move {
                clock.sleep(pause).await;
                look.await
            };
            self.next = Some((Box::pin(delayed), age + pause));
        }
        let (look, age) = self.next.as_mut()?;
        let sight = look.await;
        self.wait.record(&sight, *age, passes_checks);
        self.next = None;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use HealthState::{Starting, Unhealthy};

    use super::*;

    /// Each port with whether it is required.
    fn wait(ports: &[(u16, bool)], patience: u64) -> Wait {
        let port = |(index, &(number, is_required))| Port {
            index,
            number,
            is_required,
            is_kept: false,
            is_open: false,
        };
        Wait {
            ports: ports.iter().enumerate().map(port).collect(),
            patience: Duration::from_secs(patience),
            recorded: OpenPorts::default(),
            verdict: Some(Verdict::new(Starting, None)),
            seems_up_since: None,
            has_looked: false,
        }
    }

    fn see(wait: &mut Wait, second: u64, listeners: &[&str], passes_checks: bool) -> Option<HealthState> {
        let listeners: Vec<SocketAddr> = listeners.iter().map(|text| text.parse().unwrap()).collect();
        let open = listeners.iter().filter(|one| !one.ip().is_loopback()).map(SocketAddr::port).collect();
        wait.record(&Sight { open, listeners }, Duration::from_secs(second), passes_checks);
        wait.verdict.as_ref().map(|verdict| verdict.state)
    }

    #[test]
    fn a_required_port_is_awaited_for_ever_and_the_cause_is_named() {
        let mut routed = wait(&[(80, true), (9229, false)], 10);
        assert_eq!(see(&mut routed, 900, &["0.0.0.0:3000", "0.0.0.0:9229"], false), Some(Starting));
        let output = routed.verdict.clone().unwrap().output.unwrap();
        assert_eq!(output, "port 80 accepts no connections: the task listens on 3000, 9229");
        assert_eq!(see(&mut routed, 901, &["0.0.0.0:80"], false), None);
        assert!(routed.recorded.contains(0) && routed.recorded.contains(1));
    }

    #[test]
    fn a_task_that_seems_up_behind_a_closed_port_is_unhealthy() {
        for (listeners, passes_checks) in [(&["127.0.0.1:80"][..], false), (&[], true)] {
            let mut routed = wait(&[(80, true)], 0);
            let states = [5, 24, 25].map(|second| see(&mut routed, second, listeners, passes_checks));
            assert_eq!(states, [Some(Starting), Some(Starting), Some(Unhealthy)]);
        }
    }

    #[test]
    fn a_release_may_turn_off_some_of_its_ports_but_not_misplace_one() {
        for (listeners, expected) in [
            (&["0.0.0.0:80"][..], None),
            (&["0.0.0.0:3000"], Some(Starting)),
            (&["127.0.0.1:80", "0.0.0.0:9229"], Some(Starting)),
        ] {
            let mut both = wait(&[(80, false), (9229, false)], 10);
            both.ports.iter_mut().for_each(|port| port.is_kept = true);
            assert_eq!(see(&mut both, 900, listeners, false), expected, "{listeners:?}");
        }
    }

    #[test]
    fn an_unused_port_only_delays() {
        let mut one_of_two = wait(&[(80, false), (9229, false)], 10);
        assert_eq!(see(&mut one_of_two, 1, &["0.0.0.0:80"], false), None);
        assert!(one_of_two.pause(Duration::from_secs(2)).is_some(), "the other may open later");
        assert_eq!(one_of_two.pause(WATCH_UNTIL), None);

        let mut unused = wait(&[(80, false)], 10);
        assert_eq!([9, 10].map(|second| see(&mut unused, second, &[], false)), [Some(Starting), None]);
        assert!(unused.recorded.are_unused());

        let mut internal = wait(&[(9229, false)], 120);
        assert_eq!(
            [9, 10].map(|second| see(&mut internal, second, &["0.0.0.0:5432"], false)),
            [Some(Starting), None]
        );
    }
}
