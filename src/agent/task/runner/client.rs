//! Holds back the main container of a one-off task until its client can see all of its output.

use std::sync::Arc;

use futures::FutureExt as _;
use quorate_model::group::Role;
use quorate_runtime::{Fault, Work};

use super::Runner;

impl Runner {
    fn needs_client(&self) -> bool {
        let one_off = self.workload.spec.options.one_off.as_ref();
        self.role == Role::Main && one_off.is_some_and(|one_off| one_off.attach)
    }

    /// Waits for the first client, if the container needs one. Returns false if the intent changes first, or after
    /// recording a fault.
    pub(super) async fn await_client(&mut self) -> bool {
        if !self.needs_client() {
            return true;
        }
        let core = Arc::clone(&self.core);
        let task = self.id;
        // A clone, because the wait must end inside `call`, which then withdraws its reason.
        let mut intent = self.intent.clone();
        let waiting = async {
            tokio::select! {
                _ = intent.changed() => Ok(false),
                () = core.consoles.first_client(task) => Ok(true),
            }
        };
        let arrived = self.call("waiting for a client to attach", waiting.boxed()).await;
        arrived.map_err(|fault| self.record_result("start", Err(fault))).unwrap_or(false)
    }

    /// Connects the console, if the container has one. This is the last step before the start, because connecting the
    /// network may replace the container. Returns false after recording a fault.
    pub(super) async fn connect_console(&mut self, work: &Work) -> bool {
        if !self.needs_client() {
            return true;
        }
        // A start may be tried again, and a second connection to the container would double its input and output.
        if self.has_console && self.core.consoles.is_connected(self.id) {
            return true;
        }
        let core = Arc::clone(&self.core);
        let connecting = core.consoles.connect(Arc::clone(&self.runtime), work.clone());
        let connected = self.call("attaching", connecting.boxed()).await;
        self.has_console = connected.is_ok();
        // The inspection that follows finds a container that is gone.
        connected.map_err(|fault| self.record_result("start", Err(Fault::unavailable(fault.message)))).is_ok()
    }
}
