//! On the leader, turns verified webhooks into a bounded rate of writes.
//!
//! A signature has no expiry, so a replay looks like a new push. None is dropped: those that wait together share a write.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{rounds::Rounds, sync::lock};
use quorate_state::{
    Actor,
    pb::SourcePrompt,
    source::{self, Action},
};
use quorate_wire::status::ApiError;

use super::refused;
use crate::{
    access::limits::{Limiter, Rate},
    core::Core,
};

/// Writes per source.
const WRITES: Rate = Rate { interval: Duration::from_millis(250), burst: 4 };

type SharedWrites = Arc<Rounds<Result<(), ApiError>>>;

pub(super) struct Prompts {
    core: Core,
    waiting: Mutex<BTreeMap<String, SharedWrites>>,
    limiter: Limiter<String>,
}

impl Prompts {
    pub(super) fn new(core: &Core) -> Self {
        Self { core: core.clone(), waiting: Mutex::default(), limiter: Limiter::new() }
    }

    /// Returns once a prompt that is newer than this call is committed, or its sources are found to be paused.
    pub(super) async fn record(&self, namespace: String, name: String) -> Result<(), ApiError> {
        let key = format!("{namespace}/{name}");
        let writes = self.writes_of(&key);
        writes.join(Box::pin(self.write(&key, &namespace, &name))).await
    }

    fn writes_of(&self, key: &str) -> SharedWrites {
        let mut waiting = lock(&self.waiting);
        waiting.retain(|_, writes| Arc::strong_count(writes) > 1);
        waiting.entry(key.to_owned()).or_default().clone()
    }

    async fn write(&self, key: &str, namespace: &str, name: &str) -> Result<(), ApiError> {
        let core = &self.core;
        while let Err(wait) = self.limiter.admit(key.to_owned(), WRITES, core.clock.monotonic()) {
            core.clock.sleep(wait).await;
        }
        let view = core.view(None).await?;
        // Resuming looks for the newest commit in any case.
        if view.source_group(view.source(namespace, name).ok_or_else(refused)?).all(source::is_paused) {
            return Ok(());
        }
        let command = source::command(namespace, name, Action::Prompt(SourcePrompt {}));
        core.submit_operation(Actor::Manager(core.name.clone()), None, command).await.map(drop)
    }
}
