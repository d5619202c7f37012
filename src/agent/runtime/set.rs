//! An agent's runtimes and their availability.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::{Backoff, Clock, Rng};
use quorate_model::RuntimeKind;
use tokio::sync::watch;

use super::{Owner, Runtime, Unit};
use crate::step::Fault;

/// Timeout of the probe at startup.
const FIRST_PROBE: Duration = Duration::from_secs(5);
/// Timeout for listing containers, which blocks applying assignments.
const LIST: Duration = Duration::from_secs(10);
/// Backoff between probes of an unavailable runtime.
const PROBE: Backoff = Backoff::doubling(Duration::from_millis(500), Duration::from_secs(15));
/// How long a runtime may be unavailable before the node stops offering it. This outlasts an engine restart.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The available runtimes and their versions.
pub(crate) type Offer = BTreeMap<RuntimeKind, String>;

/// The enabled runtimes.
#[derive(Debug)]
pub(crate) struct Runtimes {
    all: BTreeMap<RuntimeKind, Arc<dyn Runtime>>,
    offer: watch::Sender<Offer>,
    clock: Clock,
}

impl Runtimes {
    pub(crate) fn new(all: Vec<Arc<dyn Runtime>>, clock: Clock) -> Self {
        let all = all.into_iter().map(|runtime| (runtime.kind(), runtime)).collect();
        Self { all, offer: watch::Sender::default(), clock }
    }

    /// The runtime of this kind if it is enabled, even if it is unavailable.
    pub(crate) fn get(&self, kind: RuntimeKind) -> Option<&Arc<dyn Runtime>> {
        self.all.get(&kind)
    }

    /// All enabled runtimes.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<dyn Runtime>> {
        self.all.values()
    }

    /// Subscribes to the set of available runtimes.
    pub(crate) fn offer(&self) -> watch::Receiver<Offer> {
        self.offer.subscribe()
    }

    /// Lists the containers of `owner` with their runtimes, skipping unavailable runtimes.
    pub(crate) async fn list(&self, owner: &Owner) -> Vec<(Arc<dyn Runtime>, Unit)> {
        let lists = self.all.values().map(|runtime| async move {
            let listed = tokio::time::timeout(LIST, runtime.list(owner)).await;
            match listed.unwrap_or_else(|_| Err(Fault::unavailable("timed out"))) {
                Ok(units) => units.into_iter().map(|unit| (Arc::clone(runtime), unit)).collect(),
                Err(fault) => {
                    tracing::warn!(runtime = runtime.kind().as_str(), %fault, "cannot list containers");
                    Vec::new()
                }
            }
        });
        join_all(lists).await.concat()
    }

    /// Probes each runtime once.
    pub(crate) async fn probe_once(&self) {
        let probes = self.all.values().map(|runtime| async move {
            let response = tokio::time::timeout(FIRST_PROBE, runtime.probe()).await;
            let late = || Err(Fault::unavailable("timed out"));
            self.record(runtime.kind(), response.unwrap_or_else(|_| late()).as_ref());
        });
        join_all(probes).await;
    }

    /// Tracks availability until cancelled.
    pub(crate) async fn monitor(&self, mut rng: Rng) {
        let watches =
            self.all.values().map(|runtime| self.watch(runtime.as_ref(), rng.fork(runtime.kind().as_str())));
        join_all(watches.collect::<Vec<_>>()).await;
    }

    async fn watch(&self, runtime: &dyn Runtime, rng: Rng) {
        let mut delays = PROBE.delays(rng);
        let mut answered = self.clock.monotonic();
        loop {
            let response = runtime.probe().await;
            if response.is_ok() {
                self.record(runtime.kind(), response.as_ref());
                delays.reset();
                runtime.changed().await;
                answered = self.clock.monotonic();
                continue;
            }
            let offered = self.offer.borrow().contains_key(&runtime.kind());
            if offered && self.clock.monotonic().since(answered) >= LOST_AFTER {
                self.record(runtime.kind(), response.as_ref());
            }
            self.clock.sleep(delays.next_delay()).await;
        }
    }

    fn record(&self, kind: RuntimeKind, response: Result<&String, &Fault>) {
        let name = kind.as_str();
        let changed = self.offer.send_if_modified(|offer| match response {
            Ok(version) => offer.insert(kind, version.clone()).as_ref() != Some(version),
            Err(_) => offer.remove(&kind).is_some(),
        });
        match response {
            Ok(version) if changed => tracing::info!(runtime = name, version, "runtime is available"),
            Err(fault) => {
                tracing::warn!(runtime = name, %fault, "runtime is unavailable and will not be offered until it recovers");
            }
            Ok(_) => {}
        }
    }
}
