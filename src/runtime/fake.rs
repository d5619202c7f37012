//! Simulated containers, for tests and load experiments.
//!
//! A container's environment programs it:
//!
//! | variable | meaning | when absent |
//! |---|---|---|
//! | `FAKE_RUN_FOR` | how long it runs, e.g. `250ms` | until it is stopped |
//! | `FAKE_EXIT` | its exit code when it ends by itself | 0 |
//! | `FAKE_FAIL_PULL` | the pull fails for good with this text | it succeeds |
//! | `FAKE_FAIL_START` | the start fails for good with this text | it succeeds |
//! | `FAKE_IGNORE_STOP` | any value: only SIGKILL ends it | it ends at once |
//! | `FAKE_HEALTHY_AFTER` | probes fail for this long after a start; `never` is allowed | they pass at once |
//! | `FAKE_UNHEALTHY_AFTER` | probes fail from this long after a start | they keep passing |
//!
//! The [`FakeStore`] is the machine: it outlives the runtime that an agent holds, so a test can "restart" an agent and
//! let it adopt what ran.

mod streams;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use nix::sys::signal::Signal;
use quorate_base::sync::lock;
use quorate_base::{Clock, Mono, parse_duration};
use quorate_model::{RuntimeKind, StopPolicy, TaskId};
use quorate_wire::status::ApiError;
use tokio::sync::futures::OwnedNotified;
use tokio::sync::{Notify, mpsc};

use crate::fault::Fault;
use crate::interface::Runtime;
use crate::observed::{Cause, Counters, Details, Exit, Observed};
use crate::streams::{Exec, LogItem, LogRead};
use crate::unit::{Owner, Unit};
use crate::work::Work;

/// A simulated machine. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct FakeStore(Arc<Store>);

#[derive(Debug, Default)]
struct Store {
    containers: Mutex<BTreeMap<Unit, Fake>>,
}

#[derive(Debug, Clone)]
struct Fake {
    env: BTreeMap<String, String>,
    starts: u64,
    state: State,
    /// The log.
    output: Vec<streams::Written>,
    /// The signals received.
    signals: Vec<Signal>,
    /// Overrides the result of probes until the next start.
    healthy: Option<bool>,
    /// Whether the current run is paused, which fails its probes.
    paused: bool,
    /// Wakes waiters on any change.
    changed: Arc<Notify>,
}

#[derive(Debug, Clone)]
enum State {
    Created,
    Running { ends: Option<Mono>, since: quorate_base::Timestamp },
    Exited(Exit),
}

impl FakeStore {
    /// An empty machine.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes a running container exit with `code`. Returns false if it is not running.
    pub fn crash(&self, unit: &Unit, code: i32) -> bool {
        match lock(&self.0.containers).get_mut(unit) {
            Some(fake) if matches!(fake.state, State::Running { .. }) => {
                fake.state = State::Exited(Exit { code: Some(code), ..Exit::default() });
                fake.changed.notify_waiters();
                true
            }
            _ => false,
        }
    }

    /// Makes a container's probes pass or fail until it restarts.
    pub fn set_healthy(&self, unit: &Unit, healthy: bool) {
        if let Some(fake) = lock(&self.0.containers).get_mut(unit) {
            fake.healthy = Some(healthy);
        }
    }

    /// Whether a container is paused.
    #[must_use]
    pub fn is_paused(&self, unit: &Unit) -> bool {
        lock(&self.0.containers).get(unit).is_some_and(|fake| fake.paused)
    }

    /// How often each container was started, by its unit.
    #[must_use]
    pub fn starts(&self) -> BTreeMap<Unit, u64> {
        lock(&self.0.containers).iter().map(|(unit, fake)| (unit.clone(), fake.starts)).collect()
    }

    /// Applies `change` to the container and returns its state.
    fn with(&self, clock: &Clock, unit: &Unit, change: impl FnOnce(&mut Fake)) -> Observed {
        let mut containers = lock(&self.0.containers);
        let Some(fake) = containers.get_mut(unit) else { return Observed::Absent };
        fake.settle(clock);
        change(fake);
        fake.changed.notify_waiters();
        fake.seen(unit)
    }

    /// Returns the container's state without waking waiters.
    fn observe(&self, clock: &Clock, unit: &Unit) -> Observed {
        let mut containers = lock(&self.0.containers);
        let Some(fake) = containers.get_mut(unit) else { return Observed::Absent };
        fake.settle(clock);
        fake.seen(unit)
    }

    /// A running container's change notification and scheduled exit, or the state of any other container.
    fn next_change(&self, clock: &Clock, unit: &Unit) -> Result<(OwnedNotified, Option<Mono>), Observed> {
        let mut containers = lock(&self.0.containers);
        let fake = containers.get_mut(unit).ok_or(Observed::Absent)?;
        fake.settle(clock);
        match fake.state {
            State::Running { ends, .. } => Ok((Arc::clone(&fake.changed).notified_owned(), ends)),
            _ => Err(fake.seen(unit)),
        }
    }
}

impl Fake {
    fn new(env: BTreeMap<String, String>) -> Self {
        let output = Vec::new();
        let signals = Vec::new();
        let changed = Arc::default();
        Self { env, starts: 0, state: State::Created, output, signals, healthy: None, paused: false, changed }
    }

    fn env(&self, key: &str) -> Option<&str> {
        self.env.get(key).map(String::as_str)
    }

    /// Exits the container if its run time has elapsed.
    fn settle(&mut self, clock: &Clock) {
        if let State::Running { ends: Some(ends), .. } = self.state
            && clock.monotonic() >= ends
        {
            let code = self.env("FAKE_EXIT").and_then(|code| code.parse().ok()).unwrap_or(0);
            self.state = State::Exited(Exit { code: Some(code), ..Exit::default() });
        }
    }

    fn start(&mut self, clock: &Clock) -> Result<(), Fault> {
        if matches!(self.state, State::Running { .. }) {
            return Ok(());
        }
        if let Some(text) = self.env("FAKE_FAIL_START") {
            return Err(Fault::permanent(format!("cannot start: {text}")));
        }
        let span = match self.env("FAKE_RUN_FOR").map(parse_duration) {
            None => None,
            Some(Ok(span)) => Some(span),
            Some(Err(error)) => return Err(Fault::permanent(format!("FAKE_RUN_FOR: {error}"))),
        };
        self.starts += 1;
        self.healthy = None;
        self.paused = false;
        self.write(clock.now(), false, &format!("started {}", self.starts));
        let ends = span.map(|span| clock.monotonic().saturating_add(span));
        self.state = State::Running { ends, since: clock.now() };
        Ok(())
    }

    fn is_healthy(&self, clock: &Clock) -> bool {
        let State::Running { since, .. } = self.state else { return false };
        let reached = |text| parse_duration(text).is_ok_and(|span| clock.now().since(since) >= span);
        self.healthy.unwrap_or_else(|| {
            self.env("FAKE_HEALTHY_AFTER").is_none_or(reached)
                && !self.env("FAKE_UNHEALTHY_AFTER").is_some_and(reached)
        })
    }

    fn seen(&self, unit: &Unit) -> Observed {
        match &self.state {
            State::Created => Observed::Created,
            State::Running { since, .. } => Observed::Running {
                instance: format!("fake:{}:{}", unit.task, self.starts).into(),
                since: Some(*since),
            },
            State::Exited(exit) => Observed::Exited(exit.clone()),
        }
    }
}

/// Runs simulated containers on a [`FakeStore`].
#[derive(Debug, Clone)]
pub struct FakeRuntime {
    store: FakeStore,
    clock: Clock,
}

impl FakeRuntime {
    /// Creates a runtime backed by `store`.
    #[must_use]
    pub fn new(store: FakeStore, clock: Clock) -> Self {
        Self { store, clock }
    }

    async fn wait_for_end(&self, unit: &Unit) -> Observed {
        loop {
            let (changed, ends) = match self.store.next_change(&self.clock, unit) {
                Ok(running) => running,
                Err(seen) => return seen,
            };
            match ends {
                Some(ends) => tokio::select! {
                    () = changed => {}
                    () = self.clock.sleep_until(ends) => {}
                },
                None => changed.await,
            }
        }
    }

    /// Stops a container, waiting out the grace period if it ignores the signal.
    async fn stop_gracefully(&self, unit: &Unit, policy: Option<&StopPolicy>) -> Observed {
        let default = StopPolicy::default();
        let policy = policy.unwrap_or(&default);
        let first = policy.signal.parse().unwrap_or(Signal::SIGTERM);
        let mut ignores = false;
        let signal = |fake: &mut Fake, signal: i32| {
            if let State::Running { .. } = fake.state {
                let cause = Cause::Signal(signal);
                fake.state = State::Exited(Exit { code: Some(128 + signal), cause, ..Exit::default() });
            }
        };
        let seen = self.store.with(&self.clock, unit, |fake| {
            fake.paused = false;
            ignores = fake.env("FAKE_IGNORE_STOP").is_some() && first != Signal::SIGKILL;
            if !ignores {
                signal(fake, first as i32);
            }
        });
        if !ignores {
            return seen;
        }
        tokio::select! {
            seen = self.wait_for_end(unit) => seen,
            () = self.clock.sleep(policy.grace) => self.store.with(&self.clock, unit, |fake| signal(fake, 9)),
        }
    }
}

impl Runtime for FakeRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Fake
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, Fault>> {
        Box::pin(async { Ok("1".to_owned()) })
    }

    fn list<'a>(&'a self, owner: &'a Owner) -> BoxFuture<'a, Result<Vec<Unit>, Fault>> {
        Box::pin(async move {
            let containers = lock(&self.store.0.containers);
            Ok(containers.keys().filter(|unit| unit.owner == *owner).cloned().collect())
        })
    }

    fn pull<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            match work.spec.env.get("FAKE_FAIL_PULL") {
                Some(text) => Err(Fault::permanent(format!("cannot pull: {text}"))),
                None => Ok(()),
            }
        })
    }

    fn create<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move {
            let mut containers = lock(&self.store.0.containers);
            let fresh = || Fake::new(work.spec.env.clone());
            let fake = containers.entry(work.unit.clone()).or_insert_with(fresh);
            fake.settle(&self.clock);
            Ok(fake.seen(&work.unit))
        })
    }

    fn start<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move {
            let mut started = Ok(());
            let seen = self.store.with(&self.clock, &work.unit, |fake| started = fake.start(&self.clock));
            started.map(|()| seen)
        })
    }

    fn inspect<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move { Ok(self.store.observe(&self.clock, unit)) })
    }

    fn wait<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move { Ok(self.wait_for_end(unit).await) })
    }

    fn stop<'a>(
        &'a self,
        unit: &'a Unit,
        policy: Option<&'a StopPolicy>,
    ) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move { Ok(self.stop_gracefully(unit, policy).await) })
    }

    fn set_paused<'a>(&'a self, unit: &'a Unit, paused: bool) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move { Ok(self.store.with(&self.clock, unit, |fake| fake.paused = paused)) })
    }

    fn details<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Details, Fault>> {
        Box::pin(async move { Ok(Details::on_node(self.store.is_paused(&work.unit))) })
    }

    fn simulated_probe(&self, unit: &Unit) -> Option<Result<(), String>> {
        let healthy = lock(&self.store.0.containers)
            .get(unit)
            .is_some_and(|fake| !fake.paused && fake.is_healthy(&self.clock));
        Some(if healthy { Ok(()) } else { Err("simulated failure".to_owned()) })
    }

    /// A hundredth of a core and a mebibyte each.
    fn usage<'a>(&'a self, units: &'a [Unit]) -> BoxFuture<'a, BTreeMap<TaskId, Counters>> {
        Box::pin(async move {
            let containers = lock(&self.store.0.containers);
            let now = self.clock.now();
            let used = units.iter().filter_map(|unit| match containers.get(unit)?.state {
                State::Running { since, .. } => {
                    let cpu = now.since(since) / 100;
                    Some((unit.task, Counters { cpu, memory_bytes: 1 << 20, pids: 1 }))
                }
                _ => None,
            });
            used.collect()
        })
    }

    fn logs<'a>(
        &'a self,
        unit: &'a Unit,
        read: &'a LogRead,
        sink: &'a mpsc::Sender<LogItem>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(self.read_logs(unit, read, sink))
    }

    fn exec<'a>(&'a self, exec: Exec<'a>) -> BoxFuture<'a, Result<i32, ApiError>> {
        Box::pin(self.echo(exec))
    }

    fn signal<'a>(&'a self, unit: &'a Unit, signal: Signal) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move { self.note_signal(unit, signal) })
    }

    /// Simulated images are local and have no digest.
    fn resolve<'a>(&'a self, _image: &'a str, _fresh: bool) -> BoxFuture<'a, Result<String, ApiError>> {
        Box::pin(async { Ok(String::new()) })
    }

    fn remove<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            if let Some(fake) = lock(&self.store.0.containers).remove(unit) {
                fake.changed.notify_waiters();
            }
            Ok(())
        })
    }
}
