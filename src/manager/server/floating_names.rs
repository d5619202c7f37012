//! Keeps the floating addresses among the names in this manager's certificate.

use std::{convert::Infallible, time::Duration};

use quorate_base::tasks::{TaskGroup, TaskKind};

use crate::core::Core;

/// A burst of writes shares one look at the state.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn start(core: &Core, group: &TaskGroup) {
    let Some(tls) = core.security.tls().cloned() else { return };
    let node = core.node.clone();
    group.spawn(TaskKind::best_effort("floating names"), async move {
        let mut applied = node.applied();
        let mut known = Vec::new();
        loop {
            let names: Vec<String> = node
                .view()
                .floating_addresses()
                .filter(|floating| !floating.no_api)
                .map(|floating| floating.address.clone())
                .collect();
            if names != known
                && let Err(error) = tls.set_floating_names(&names)
            {
                tracing::warn!(%error, "the API's certificate cannot name the floating addresses");
            }
            known = names;
            tokio::time::sleep(PAUSE).await;
            if applied.changed().await.is_err() {
                return Ok::<(), Infallible>(());
            }
        }
    });
}
