//! Results of image health checks (`HEALTHCHECK`), from an initial listing and then from engine events.

use std::collections::HashMap;

use bollard::Docker;
use bollard::models::EventMessage;
use bollard::query_parameters::ListContainersOptionsBuilder;
use tokio::sync::{Mutex, mpsc};

use super::create;
use crate::runtime::Health;

/// Capacity of the queue. Further changes are dropped.
const CAPACITY: usize = 256;
/// The prefix of a health event's action.
const EVENT: &str = "health_status";

/// Queued health changes.
#[derive(Debug)]
pub(super) struct HealthEvents {
    sender: mpsc::Sender<Health>,
    next: Mutex<mpsc::Receiver<Health>>,
}

impl Default for HealthEvents {
    fn default() -> Self {
        let (sender, next) = mpsc::channel(CAPACITY);
        Self { sender, next: Mutex::new(next) }
    }
}

impl HealthEvents {
    pub(super) async fn next(&self) -> Health {
        match self.next.lock().await.recv().await {
            Some(health) => health,
            // Unreachable: `self` owns the sender.
            None => std::future::pending().await,
        }
    }

    /// Handles an event. Returns false if it is not a health event.
    pub(super) async fn take(&self, engine: &Docker, event: &EventMessage) -> bool {
        let Some(result) = event.action.as_deref().and_then(|action| action.strip_prefix(EVENT)) else {
            return false;
        };
        let healthy = match result.trim_start_matches(':').trim() {
            "healthy" => true,
            "unhealthy" => false,
            _ => return true,
        };
        let actor = event.actor.as_ref();
        let labels = actor.and_then(|actor| actor.attributes.as_ref());
        self.enqueue(engine, labels, actor.and_then(|actor| actor.id.as_deref()), healthy).await;
        true
    }

    /// Queues the current health of all containers, to cover missed events.
    pub(super) async fn catch_up(&self, engine: &Docker) {
        for (word, healthy) in [("healthy", true), ("unhealthy", false)] {
            let filters = HashMap::from([("label", vec!["quorate.task"]), ("health", vec![word])]);
            let options = ListContainersOptionsBuilder::new().filters(&filters).build();
            let Ok(listed) = engine.list_containers(Some(options)).await else { return };
            for container in listed {
                self.enqueue(engine, container.labels.as_ref(), container.id.as_deref(), healthy).await;
            }
        }
    }

    async fn enqueue(
        &self,
        engine: &Docker,
        labels: Option<&HashMap<String, String>>,
        id: Option<&str>,
        healthy: bool,
    ) {
        let Some(unit) = labels.and_then(create::read_labels) else { return };
        let detail = match id {
            Some(id) if !healthy => last_output(engine, id).await.unwrap_or_default(),
            _ => String::new(),
        };
        if self.sender.try_send(Health { unit, healthy, detail }).is_err() {
            tracing::warn!("the health event queue is full; dropping an event");
        }
    }
}

/// The first output line of the latest check, or else its exit code.
async fn last_output(engine: &Docker, id: &str) -> Option<String> {
    let health = engine.inspect_container(id, None).await.ok()?.state?.health?;
    let last = health.log?.pop()?;
    let output = last.output.unwrap_or_default();
    let first = output.lines().map(str::trim).find(|line| !line.is_empty());
    first.map(str::to_owned).or_else(|| Some(format!("health check exited with code {}", last.exit_code?)))
}
