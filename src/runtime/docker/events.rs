//! Follows the engine's events and notices when it stops responding.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::time::Duration;

use bollard::query_parameters::EventsOptionsBuilder;
use futures::StreamExt as _;
use quorate_base::sync::lock;
use tokio::sync::watch;

use super::{DockerRuntime, RETRY_DELAY};
use crate::unit::Unit;

/// A hung engine keeps its streams open, so only a ping finds it.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A missed ping leads to a probe, which decides whether the engine is down.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The events that change a container without ending it, those that explain an end, and the end of a holder.
const EVENTS: [&str; 11] = [
    "die",
    "oom",
    "kill",
    "health_status",
    "start",
    "pause",
    "unpause",
    "rename",
    "update",
    "connect",
    "disconnect",
];

/// The subscriptions to container changes.
#[derive(Debug, Default)]
pub(super) struct Watchers(Mutex<BTreeMap<Unit, Watcher>>);

#[derive(Debug, Default)]
struct Watcher {
    /// The container's ID, which is all that a network event carries.
    id: String,
    /// The ID of its holder.
    holder: Option<String>,
    changed: watch::Sender<()>,
}

impl Watchers {
    pub(super) fn subscribe(&self, unit: &Unit) -> watch::Receiver<()> {
        let mut all = lock(&self.0);
        all.retain(|_, watcher| !watcher.changed.is_closed());
        all.entry(unit.clone()).or_default().changed.subscribe()
    }

    /// Records the ID of a watched container.
    pub(super) fn identify(&self, unit: &Unit, id: &str) {
        if let Some(watcher) = lock(&self.0).get_mut(unit) {
            id.clone_into(&mut watcher.id);
        }
    }

    pub(super) fn identify_holder(&self, unit: &Unit, id: Option<String>) {
        if let Some(watcher) = lock(&self.0).get_mut(unit) {
            watcher.holder = id;
        }
    }

    fn notify(&self, matches: impl Fn(&Watcher) -> bool) {
        for watcher in lock(&self.0).values().filter(|watcher| matches(watcher)) {
            watcher.changed.send_replace(());
        }
    }
}

impl DockerRuntime {
    /// Follows the engine's events until the stream closes or a ping fails.
    pub(super) async fn follow(&self) {
        let Ok(engine) = self.engine().await else { return };
        // Inspections cover what happened until now, and the stream replays what happens while it opens.
        let since = (self.clock.now().as_millis() / 1_000).to_string();
        self.watchers.notify(|_| true);
        let filters = HashMap::from([("event", EVENTS.to_vec())]);
        let mut events =
            engine.events(Some(EventsOptionsBuilder::new().since(&since).filters(&filters).build()));
        let following = async {
            while let Some(Ok(event)) = events.next().await {
                let actor = event.actor.unwrap_or_default();
                let id = match event.action.as_deref() {
                    Some("kill") => {
                        self.stops.record_event(actor);
                        continue;
                    }
                    // This also follows the stop within `docker restart`.
                    Some("start") => actor.id.inspect(|id| self.stops.forget(id)),
                    Some("connect" | "disconnect") => {
                        actor.attributes.unwrap_or_default().remove("container")
                    }
                    _ => actor.id,
                };
                match id {
                    Some(id) if event.action.as_deref() == Some("oom") => {
                        self.ooms.record(id.clone());
                        self.watchers.notify(|watched| watched.id == id);
                    }
                    Some(id) => self.watchers.notify(|watched| {
                        watched.holder.as_ref() == Some(&id)
                            || (watched.id == id && event.action.as_deref() != Some("die"))
                    }),
                    None => {}
                }
            }
            self.clock.sleep(RETRY_DELAY).await;
        };
        let pinging = async {
            while let Ok(Ok(_)) = tokio::time::timeout(PING_TIMEOUT, engine.ping()).await {
                self.clock.sleep(PING_INTERVAL).await;
            }
        };
        tokio::select! {
            () = following => {}
            () = async { self.clock.sleep(PING_INTERVAL).await; pinging.await } => {}
        }
    }
}
