//! Runs the health checks of one run of a container.
//!
//! `tracker` turns results into verdicts without I/O. `network` and `command` make single attempts. `ports` waits for
//! the routed and published ports, which `listeners` looks at.

pub(crate) mod command;
mod listeners;
mod network;
mod ports;
mod tracker;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_base::{Clock, Mono, format_duration};
use quorate_model::HealthState;
use quorate_model::health::Timing;
use quorate_model::options::Probe;
use quorate_model::port::OpenPorts;
use quorate_runtime::{Details, Runtime, Work, within};

use crate::secrets::TaskSecrets;
use crate::task::step::Verdict;
use crate::volumes::Pauses;
pub(crate) use ports::PortWatch;
use tracker::{Role, Tracker};

/// The most output that is read from a probe or hook.
const MAX_OUTPUT: usize = 1024;
/// The engine may run an image's check for the first time after 30 s. Until it passes, the agent runs it at least this
/// often.
const IMAGE_INTERVAL: Duration = Duration::from_secs(10);

/// The result of an attempt. `None` if the runtime failed, which says nothing about the container.
type Attempt = Option<Result<(), String>>;

/// The container to check.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) work: Box<Work>,
    pub(crate) address: Option<IpAddr>,
    /// What must not leave the node in any output.
    pub(crate) secrets: TaskSecrets,
    pub(crate) clock: Clock,
    pub(crate) pauses: Option<Pauses>,
}

impl Target {
    /// A failure does not count if the container was paused for a copy of its volumes.
    async fn attempt(&self, probe: &Probe, timeout: Duration) -> Attempt {
        let began = self.clock.monotonic();
        let result = self.probe(probe, timeout).await?;
        let was_paused =
            || self.pauses.as_ref().is_some_and(|pauses| pauses.overlaps(self.work.unit.task, began));
        (result.is_ok() || !was_paused()).then_some(result)
    }

    async fn probe(&self, probe: &Probe, timeout: Duration) -> Attempt {
        if let Some(result) = self.runtime.simulated_probe(&self.work.unit) {
            return Some(result);
        }
        if !probe.exec.is_empty() {
            return command::run(self, &probe.exec, timeout).await;
        }
        let Some(address) = self.address else {
            return Some(Err("the container has no address on this node".to_owned()));
        };
        let result =
            within(&self.clock, timeout, network::probe(probe, address, &self.work.ports, &self.secrets))
                .await;
        Some(result.unwrap_or_else(|| Err(format!("no response within {}", format_duration(timeout)))))
    }
}

/// The checks of one run.
#[derive(Debug)]
pub(crate) struct Monitor {
    target: Arc<Target>,
    /// When monitoring began, and how long the container had run by then.
    began: (Mono, Duration),
    trackers: Vec<Tracker>,
    /// For each tracker, its probe, unless an attempt has taken it.
    idle: Vec<Option<Probe>>,
    attempts: FuturesUnordered<BoxFuture<'static, (usize, Probe, Attempt)>>,
    ports: Option<PortWatch>,
}

impl Monitor {
    /// Starts checking a container of this `age`, continuing from the health last reported for the same run. `None` if it
    /// has neither checks nor ports to wait for.
    pub(crate) fn new(
        target: Target,
        details: &Details,
        ports: Option<PortWatch>,
        age: Duration,
        reported: Option<HealthState>,
    ) -> Option<Self> {
        let health = target.work.spec.options.health.clone().unwrap_or_default();
        let image = details.image_check.as_ref().filter(|_| health.readiness.is_none()).map(|check| {
            let probe = Probe { exec: check.command.clone(), ..Probe::default() };
            // Only the engine decides that the check has failed.
            let timing = Timing {
                interval: IMAGE_INTERVAL,
                timeout: check.timeout,
                failures: u32::MAX,
                start_period: Duration::ZERO,
                start_interval: None,
            };
            (Role::Image, timing, probe)
        });
        let wants_shell = target.work.spec.options.engine.as_ref().is_some_and(|engine| engine.image_shell);
        let shell = if wants_shell { details.shell.as_slice() } else { &[] };
        let probes = [
            (Role::Startup, health.startup),
            (Role::Liveness, health.liveness),
            (Role::Readiness, health.readiness),
        ];
        let (trackers, idle): (Vec<_>, Vec<_>) = probes
            .into_iter()
            .filter_map(|(role, probe)| {
                probe.map(|probe| (role, Timing::from(&probe), in_shell(probe, shell)))
            })
            .chain(image)
            .map(|(role, timing, probe)| (Tracker::new(role, timing, reported), Some(probe)))
            .unzip();
        let began = (target.clock.monotonic(), age);
        (!trackers.is_empty() || ports.is_some()).then(|| Self {
            target: Arc::new(target),
            began,
            trackers,
            idle,
            attempts: FuturesUnordered::new(),
            ports,
        })
    }

    /// The address that it probes.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.target.address
    }

    /// Takes the engine's result for the image's check, if it has one.
    pub(crate) fn take_engine_result(&mut self, details: &Details) {
        if let Some(result) = details.image_check.as_ref().and_then(|check| check.result.clone()) {
            let result = result.map_err(|output| self.target.secrets.redactor().redact(&output));
            self.trackers.iter_mut().for_each(|tracker| tracker.take_engine_result(&result));
        }
    }

    /// The current verdict. `None` for a container without checks whose ports are open.
    pub(crate) fn verdict(&self) -> Option<Verdict> {
        let of_checks = (!self.trackers.is_empty()).then(|| tracker::verdict(&self.trackers));
        let of_ports = self.ports.as_ref().and_then(PortWatch::verdict);
        match (of_checks, of_ports) {
            (Some(checks), Some(ports)) if checks.state == HealthState::Healthy => Some(ports),
            (checks, ports) => checks.or(ports),
        }
    }

    pub(crate) fn open_ports(&self) -> Option<OpenPorts> {
        self.ports.as_ref().map(PortWatch::open_ports)
    }

    /// Probes until the verdict or the open ports change. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        let before = (self.verdict(), self.open_ports());
        while (self.verdict(), self.open_ports()) == before {
            self.schedule();
            let age = self.age();
            let passes_checks =
                !self.trackers.is_empty() && tracker::verdict(&self.trackers).state == HealthState::Healthy;
            let clock = &self.target.clock;
            let ports = self.ports.as_mut();
            tokio::select! {
                Some((index, probe, result)) = self.attempts.next() => {
                    let age = self.age();
                    self.trackers[index].record(result, age);
                    self.idle[index] = Some(probe);
                }
                Some(()) = async move { ports?.look(clock, age, passes_checks).await } => {}
                else => return std::future::pending().await,
            }
        }
    }

    fn age(&self) -> Duration {
        self.target.clock.monotonic().since(self.began.0).saturating_add(self.began.1)
    }

    fn schedule(&mut self) {
        let age = self.age();
        let starting = self.trackers.iter().any(Tracker::delays_others);
        for (index, tracker) in self.trackers.iter().enumerate() {
            if (!starting || tracker.delays_others())
                && let Some(pause) = tracker.pause(age)
                && let Some(probe) = self.idle[index].take()
            {
                let target = Arc::clone(&self.target);
                let timeout = tracker.timing.timeout;
                self.attempts.push(Box::pin(async move {
                    target.clock.sleep(pause).await;
                    let result = Box::pin(target.attempt(&probe, timeout)).await;
                    (index, probe, result)
                }));
            }
        }
    }
}

/// The probe with `shell` in place of `/bin/sh -c`, unless that is empty.
fn in_shell(mut probe: Probe, shell: &[String]) -> Probe {
    let default = ["/bin/sh", "-c"].map(str::to_owned);
    if let Some(script) = probe.exec.strip_prefix(&default).filter(|_| !shell.is_empty()) {
        probe.exec = [shell, script].concat();
    }
    probe
}

/// Output as one short line without control characters.
fn one_line(text: &str) -> String {
    let words: Vec<&str> =
        text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty()).collect();
    quorate_model::task::cut(&words.join(" "), 300).to_owned()
}

/// A failure, followed by its output if there is any. Secrets are hidden first, while they still look the same.
fn with_output(failure: String, output: &[u8], secrets: &TaskSecrets) -> String {
    if output.is_empty() {
        return failure;
    }
    let text = String::from_utf8_lossy(output);
    let redactor = secrets.redactor();
    let is_truncated = output.len() >= MAX_OUTPUT;
    let safe = if is_truncated {
        redactor.redact_truncated(text.trim_end_matches(char::REPLACEMENT_CHARACTER))
    } else {
        redactor.redact(&text)
    };
    match one_line(&safe).as_str() {
        "" => failure,
        output => format!("{failure}: {output}"),
    }
}
