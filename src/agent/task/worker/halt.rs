//! Withdraws and stops all tasks when the machine shuts down.

use std::time::Duration;

use futures::future::join_all;
use quorate_base::sync::lock;
use quorate_model::{ContainerSpec, TaskId, health};
use quorate_runtime::within;
use tokio::sync::watch;

use super::{Worker, containers_of};
use crate::task::runner::WITHDRAWAL;
use crate::task::step::Halt;

/// Time for the requests that arrived just before the withdrawal. Only those through a gateway are tracked.
const SETTLE: Duration = Duration::from_secs(2);
/// Time for the runtime's own work, beyond the tasks' hooks and grace periods.
const MARGIN: Duration = Duration::from_secs(20);
/// Half the time after which systemd forces a reboot.
const MAX_STOP: Duration = Duration::from_secs(15 * 60);

impl Worker {
    /// Subscribes to the phase of the machine's shutdown.
    pub(crate) fn halting(&self) -> watch::Receiver<Option<Halt>> {
        self.halt.subscribe()
    }

    /// Reports every task as down, and waits until the other nodes send no more traffic to it.
    pub(crate) async fn withdraw_all(&self) {
        let tasks: Vec<TaskId> = self.core.ledger.read().tasks.keys().copied().collect();
        let network = &self.core.network;
        let has_endpoints = tasks.iter().any(|task| network.is_endpoint(*task));
        self.enter(Halt::Withdraw);
        join_all(tasks.iter().map(|task| network.withdrawn(*task, WITHDRAWAL))).await;
        if has_endpoints {
            self.core.clock.sleep(SETTLE).await;
        }
    }

    /// The longest that [`Self::stop_all`] takes. The containers of one task stop one after another.
    pub(crate) fn stop_limit(&self) -> Duration {
        let of_container = |spec: &ContainerSpec| {
            spec.stop_hooks().map(health::hook_timeout).fold(spec.stop.grace, Duration::saturating_add)
        };
        let contents = self.core.ledger.read();
        let live = contents.tasks.values().filter(|entry| !entry.record.status.state.is_terminal());
        let of_tasks = live.map(|entry| {
            containers_of(entry).map(|(_, spec)| of_container(spec)).fold(MARGIN, Duration::saturating_add)
        });
        of_tasks.max().unwrap_or(MARGIN).min(MAX_STOP)
    }

    /// Stops every task. Returns false if time ran out.
    pub(crate) async fn stop_all(&self) -> bool {
        self.enter(Halt::Stop);
        let runners: Vec<_> = lock(&self.intents).values().cloned().collect();
        let stopped = join_all(runners.iter().map(watch::Sender::closed));
        within(&self.core.clock, self.stop_limit(), stopped).await.is_some()
    }

    fn enter(&self, halt: Halt) {
        let runners = lock(&self.intents);
        self.halt.send_replace(Some(halt));
        for runner in runners.values() {
            runner.send_modify(|intent| intent.halt = Some(halt));
        }
    }
}
