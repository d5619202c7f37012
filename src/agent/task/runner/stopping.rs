//! Stops a container with its spec's signal and grace period, or with those that a user asks for before or during the stop.

use std::pin::pin;
use std::time::Duration;

use quorate_model::StopPolicy;
use quorate_model::control::KILL;
use quorate_runtime::{Fault, Observed};

use super::Runner;

impl Runner {
    pub(super) async fn stop_container(&mut self) {
        self.checks = None;
        let fenced = self.fenced();
        let signalled = self.requested(|_, request| !request.signal.is_empty());
        let drain = async {
            self.withdraw().await;
            let lingers = self.lingers();
            if !lingers {
                self.pre_stop().await;
            }
            lingers
        };
        let has_lingered = tokio::select! {
            biased;
            () = fenced => false,
            _ = signalled => false,
            lingers = drain => lingers,
        };
        if has_lingered {
            // The next step reports this, which makes the gateways withdraw the task, and stops it again.
            self.view.has_lingered = true;
            return;
        }
        let seen = self.signal_and_wait().await;
        self.record_result("stop", seen);
    }

    async fn signal_and_wait(&mut self) -> Result<Observed, Fault> {
        let usual = self.work().spec.stop;
        let fenced = self.fenced();
        let core = std::sync::Arc::clone(&self.core);
        let task = self.id;
        // The leader waits only for the lease's grace period before it replaces a fenced task.
        let mut overdue = pin!(async {
            fenced.await;
            core.clock.sleep(core.lease.grace(task).unwrap_or(usual.grace).min(usual.grace)).await;
        });
        let mut policy = usual.clone();
        let mut applied = 0;
        loop {
            let newer = self.requested(move |_, request| {
                request.generation != applied && (!request.signal.is_empty() || request.grace_ms.is_some())
            });
            let stop = self.call("waiting for it to exit", self.runtime.stop(&self.unit, Some(&policy)));
            // A request that is already there comes first, so that the spec's signal is never sent.
            let request = tokio::select! {
                biased;
                request = newer => request,
                seen = stop => return seen,
                () = &mut overdue => break,
            };
            applied = request.generation;
            policy = usual.overridden_by(&request);
        }
        let kill = StopPolicy { signal: KILL.to_owned(), grace: Duration::ZERO };
        self.call("", self.runtime.stop(&self.unit, Some(&kill))).await
    }
}
