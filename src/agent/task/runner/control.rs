//! Pauses a container, and lets a long action notice a user's newer request.

use std::future::pending;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_model::control::ContainerControl;

use super::{Intent, Runner};

impl Runner {
    pub(super) async fn set_paused(&mut self, paused: bool) {
        let core = Arc::clone(&self.core);
        let fenced = self.fenced();
        // The end of a backup's pause would resume the container behind the engine's back.
        let _turn = match &core.volumes {
            Some(volumes) => tokio::select! {
                turn = volumes.pauses.exclude() => Some(turn),
                () = fenced => return,
            },
            None => None,
        };
        self.checks = None;
        let result = self.call("", self.runtime.set_paused(&self.unit, paused)).await;
        self.record_result(if paused { "pause" } else { "unpause" }, result);
    }

    /// Waits until `matches` accepts the intent and the container's pending request, which is empty if there is none.
    pub(super) fn requested(
        &self,
        matches: impl Fn(&Intent, &ContainerControl) -> bool + Send + 'static,
    ) -> BoxFuture<'static, ContainerControl> {
        let core = Arc::clone(&self.core);
        let unit = self.unit.clone();
        // A clone, so that the runner still sees the change.
        let mut intent = self.intent.clone();
        Box::pin(async move {
            loop {
                let current = *intent.borrow_and_update();
                let request = core.ledger.read().tasks.get(&unit.task).and_then(|entry| {
                    let done = entry.record_of(&unit.container).status.control_done;
                    Some(entry.control_of(&unit.container)).filter(|control| control.generation != done)
                });
                let request = request.unwrap_or_default();
                if matches(&current, &request) {
                    return request;
                }
                if intent.changed().await.is_err() {
                    return pending().await;
                }
            }
        })
    }

    /// Waits until the task is a single instance without a lease.
    pub(super) fn fenced(&self) -> BoxFuture<'static, ()> {
        let core = Arc::clone(&self.core);
        let task = self.id;
        Box::pin(async move { core.lease.wait_until(task, |lapsed| lapsed == Some(true)).await })
    }
}
