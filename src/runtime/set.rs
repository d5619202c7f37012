//! An agent's runtimes and their availability.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::{Backoff, Clock, Rng};
use quorate_model::RuntimeKind;
use tokio::sync::watch;

use crate::fault::Fault;
use crate::interface::Runtime;
use crate::timeout::within;
use crate::unit::{Owner, Unit};

/// Timeout of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(7);
/// Timeout of the probe at startup, which delays the session and must end well within a lease.
const FIRST_PROBE: Duration = Duration::from_secs(2);
/// Timeout for listing containers, which blocks applying assignments.
const LIST: Duration = Duration::from_secs(10);
/// Backoff between probes of an unavailable runtime.
const PROBE: Backoff = Backoff::doubling(Duration::from_millis(500), Duration::from_secs(2));

/// The available runtimes and their versions.
pub type Offer = BTreeMap<RuntimeKind, String>;

/// A runtime that fails its probes.
#[derive(Debug)]
struct Outage {
    message: String,
    /// False on a machine that may not have the runtime at all.
    was_offered: bool,
}

/// Follows whether one runtime is down.
#[derive(Debug, Clone)]
pub struct Availability {
    kind: RuntimeKind,
    outages: watch::Receiver<BTreeMap<RuntimeKind, Outage>>,
}

impl Availability {
    /// Whether the runtime failed its last probe.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.outages.borrow().contains_key(&self.kind)
    }

    /// Completes as soon as the runtime is down.
    pub async fn down(mut self) -> Fault {
        let found = self.outages.wait_for(|outages| outages.contains_key(&self.kind)).await;
        Fault::unavailable(
            found.ok().and_then(|all| Some(all.get(&self.kind)?.message.clone())).unwrap_or_default(),
        )
    }
}

/// The enabled runtimes.
#[derive(Debug)]
pub struct Runtimes {
    all: BTreeMap<RuntimeKind, Arc<dyn Runtime>>,
    offer: watch::Sender<Offer>,
    outages: watch::Sender<BTreeMap<RuntimeKind, Outage>>,
    clock: Clock,
}

impl Runtimes {
    /// None of them is offered before its first probe.
    pub fn new(all: Vec<Arc<dyn Runtime>>, clock: Clock) -> Self {
        let all = all.into_iter().map(|runtime| (runtime.kind(), runtime)).collect();
        Self { all, offer: watch::Sender::default(), outages: watch::Sender::default(), clock }
    }

    /// The runtime of this kind if it is enabled, even if it is unavailable.
    pub fn get(&self, kind: RuntimeKind) -> Option<&Arc<dyn Runtime>> {
        self.all.get(&kind)
    }

    /// All enabled runtimes.
    pub fn all(&self) -> impl Iterator<Item = &Arc<dyn Runtime>> {
        self.all.values()
    }

    /// Subscribes to the set of available runtimes.
    pub fn offer(&self) -> watch::Receiver<Offer> {
        self.offer.subscribe()
    }

    /// Whether the runtime failed its last probe.
    pub fn is_down(&self, kind: RuntimeKind) -> bool {
        self.outages.borrow().contains_key(&kind)
    }

    /// For those who outlive a borrow of the set.
    pub fn availability(&self, kind: RuntimeKind) -> Availability {
        Availability { kind, outages: self.outages.subscribe() }
    }

    /// See [`Availability::down`].
    pub async fn down(&self, kind: RuntimeKind) -> Fault {
        self.availability(kind).down().await
    }

    /// Describes the outage of a runtime that was available or is `in_use`.
    pub fn problem(&self, in_use: impl Fn(RuntimeKind) -> bool) -> Option<String> {
        let outages = self.outages.borrow();
        let found = outages.iter().find(|(kind, outage)| outage.was_offered || in_use(**kind));
        found.map(|(_, outage)| outage.message.clone())
    }

    /// Lists the containers of `owner` with their runtimes, skipping unavailable runtimes.
    pub async fn list(&self, owner: &Owner) -> Vec<(Arc<dyn Runtime>, Unit)> {
        let lists =
            self.all.values().filter(|runtime| !self.is_down(runtime.kind())).map(|runtime| async move {
                let listed = within(&self.clock, LIST, runtime.list(owner)).await;
                match listed.unwrap_or_else(|| Err(Fault::unavailable("timed out"))) {
                    Ok(units) => units.into_iter().map(|unit| (Arc::clone(runtime), unit)).collect(),
                    Err(fault) => {
                        tracing::warn!(runtime = runtime.kind().as_str(), %fault, "cannot list containers");
                        Vec::new()
                    }
                }
            });
        join_all(lists).await.concat()
    }

    /// Removes what an interrupted removal left behind.
    pub async fn remove_unused(&self, owner: &Owner) {
        for runtime in self.all().filter(|runtime| !owner.cluster.is_empty() && !self.is_down(runtime.kind()))
        {
            if let Ok(Err(fault)) = tokio::time::timeout(LIST, runtime.remove_unused(owner)).await {
                tracing::warn!(%fault, "cannot remove unused networks and tmpfs volumes");
            }
        }
    }

    /// Probes each runtime once.
    pub async fn probe_once(&self) {
        let probes = self.all.values().map(|runtime| async move {
            if let Ok(response) = tokio::time::timeout(FIRST_PROBE, runtime.probe()).await {
                self.record(runtime.kind(), response);
            }
        });
        join_all(probes).await;
    }

    /// Tracks availability until cancelled.
    pub async fn monitor(&self, mut rng: Rng) {
        let watches =
            self.all.values().map(|runtime| self.watch(runtime.as_ref(), rng.fork(runtime.kind().as_str())));
        join_all(watches.collect::<Vec<_>>()).await;
    }

    async fn watch(&self, runtime: &dyn Runtime, rng: Rng) {
        let mut delays = PROBE.delays(rng);
        loop {
            let response = within(&self.clock, PROBE_TIMEOUT, runtime.probe()).await.unwrap_or_else(|| {
                Err(Fault::unavailable(format!("the {} runtime does not respond", runtime.kind().as_str())))
            });
            self.record(runtime.kind(), response);
            if self.is_down(runtime.kind()) {
                self.clock.sleep(delays.next_delay()).await;
            } else {
                delays.reset();
                runtime.changed().await;
            }
        }
    }

    fn record(&self, kind: RuntimeKind, response: Result<String, Fault>) {
        let runtime = kind.as_str();
        match response {
            Ok(version) => {
                self.outages.send_if_modified(|outages| outages.remove(&kind).is_some());
                if self
                    .offer
                    .send_if_modified(|offer| offer.insert(kind, version.clone()).as_ref() != Some(&version))
                {
                    tracing::info!(runtime, version, "runtime is available");
                }
            }
            // An outage keeps its first message, so that tasks report it once.
            Err(_) if self.is_down(kind) => {}
            Err(fault) => {
                tracing::warn!(runtime, %fault, "runtime is unavailable and will not be offered until it recovers");
                let was_offered = self.offer.borrow().contains_key(&kind);
                let outage = Outage { message: fault.message, was_offered };
                self.outages.send_modify(|outages| drop(outages.insert(kind, outage)));
                self.offer.send_modify(|offer| drop(offer.remove(&kind)));
            }
        }
    }
}
