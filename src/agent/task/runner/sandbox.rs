//! Connects a task before its containers start, withdraws it before they stop, and releases what it held.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_model::RuntimeKind;
use quorate_model::group::Role;
use quorate_runtime::{Fault, HolderState, Sandbox, Work};
use quorate_wire::agent::Workload;

use super::Runner;
use crate::task::step::Halt;

/// How long a single container's start waits for the node's network, before it waits at its gate instead.
const EARLY_NETWORK_WAIT: Duration = Duration::from_secs(2);

/// How long the stop signal waits for other nodes. It exceeds the time that a gateway gives its open requests.
pub(crate) const WITHDRAWAL: Duration = Duration::from_secs(12);

/// What follows the attempt to connect a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Connection {
    /// The container may start now.
    Ready,
    /// A fault was recorded or the intent changed, so the next step decides.
    Postponed,
    /// See [`HolderState::Needed`].
    Recreate,
}

impl Runner {
    /// Whether the task is one container on the overlay. Its runner then releases the holder, which a group does itself.
    pub(super) fn owns_holder(workload: &Workload) -> bool {
        workload.spec.containers.len() == 1 && Sandbox::of(workload).address().is_some()
    }

    /// The main container's work, which also describes the holder. `None` if the task has no holder.
    fn holder_work(&self) -> Option<Box<Work>> {
        let main = Sandbox::of(&self.workload).holder(&self.unit)?;
        (self.runtime.kind() == RuntimeKind::Docker).then(|| Box::new(Work::new(main, &self.workload)))
    }

    /// Creates the holder, if the task has one. Returns false after recording a fault.
    pub(super) async fn create_holder(&mut self) -> bool {
        let Some(work) = self.holder_work() else { return true };
        let group = self.group.clone();
        let runtime = Arc::clone(&self.runtime);
        let core = Arc::clone(&self.core);
        let create = Box::pin(async {
            let _turn = match &group {
                Some(group) => Some(group.holder.lock().await),
                None => None,
            };
            runtime.create_holder(&work.expand(&core.facts)?).await
        });
        let created = self.call("creating the network", create).await;
        created.map_err(|fault| self.record_result("create", Err(fault))).is_ok()
    }

    /// Starts the holder and attaches it to the overlay. `own` is the work of this runner's container.
    pub(super) async fn connect(&mut self, own: &Work) -> Connection {
        let group = self.group.clone();
        let runtime = Arc::clone(&self.runtime);
        let core = Arc::clone(&self.core);
        let is_host_endpoint = self.workload.spec.shares_node_network() && self.workload.network.is_some();
        if is_host_endpoint && !self.await_network(core.network.ready_on_host(self.id).map(Ok)).await {
            return Connection::Postponed;
        }
        let Some(main) = self.holder_work() else { return Connection::Ready };
        // A single container may be its own holder. It then needs its secrets now, and should not run long before its program.
        let work = if group.is_some() { &*main } else { own };
        if let Some(address) = work.sandbox.address().filter(|_| group.is_none()) {
            // A failure counts only when attaching, since a holder that is attached already needs nothing more.
            let ready =
                tokio::time::timeout(EARLY_NETWORK_WAIT, core.network.ready(address, self.dns_servers()));
            if !self.await_network(ready.map(Ok)).await {
                return Connection::Postponed;
            }
        }
        let _turn = match &group {
            Some(group) => Some(group.holder.lock().await),
            None => None,
        };
        let holder = match self.call("starting", runtime.start_holder(work)).await {
            Ok(HolderState::Running(holder)) => holder,
            // It was removed. The runtime discards the container too, and both are created again.
            Ok(HolderState::Missing) => return Connection::Ready,
            Ok(HolderState::Needed) => return Connection::Recreate,
            Err(fault) => {
                self.record_result("start", Err(fault));
                return Connection::Postponed;
            }
        };
        if group.is_some() {
            core.ledger.change(|contents| {
                if let Some(entry) = contents.tasks.get_mut(&self.id) {
                    entry.members.follow_holder(
                        &self.workload.spec.containers,
                        holder.since,
                        core.clock.now(),
                    );
                }
            });
            self.notify_group(false);
            // Let the group decide whether a prestart container must run first.
            tokio::task::yield_now().await;
        }
        if let Some(address) = work.sandbox.address() {
            let attach =
                core.network.attach(address, work.sandbox.replica_address(), holder.pid, self.dns_servers());
            if !self.await_network(attach).await {
                return Connection::Postponed;
            }
        }
        let is_current = self.intent.has_changed().is_ok_and(|changed| !changed);
        if is_current { Connection::Ready } else { Connection::Postponed }
    }

    /// The servers that the task's containers name for external names.
    fn dns_servers(&self) -> Vec<IpAddr> {
        let containers = self.workload.spec.containers.values();
        let servers = containers.flat_map(|spec| &spec.options.dns).flat_map(|dns| &dns.servers);
        servers.filter_map(|server| server.parse().ok()).collect()
    }

    /// Awaits a call to the node's network. Returns false if the intent changes first, or after recording a fault.
    async fn await_network<T>(&mut self, call: impl Future<Output = Result<T, String>>) -> bool {
        let result = tokio::select! {
            _ = self.intent.changed() => return false,
            result = call => result,
        };
        let Err(why) = result else { return true };
        self.cannot_proceed(Fault::unavailable(format!("waiting for the network: {why}")));
        false
    }

    /// Waits until the task has left every balancer, or, if it lingers, until its long requests have ended.
    pub(super) async fn withdraw(&mut self) {
        // A shutdown has waited for all tasks together before it stops them.
        if self.role != Role::Main || self.view.halt == Some(Halt::Stop) {
            return;
        }
        let network = &self.core.network;
        if self.view.has_lingered {
            network.no_longer_last_resort(self.id).await;
            network.withdrawn(self.id, WITHDRAWAL).await;
            return;
        }
        network.withdrawn(self.id, WITHDRAWAL).await;
        // Its visitors are served meanwhile, so the wait may take the whole grace period.
        if network.is_last_resort(self.id) {
            let limit = self.work().spec.stop.grace.saturating_sub(WITHDRAWAL);
            let mut intent = self.intent.clone();
            let halted = async { intent.wait_for(|intent| intent.halt.is_some()).await.is_ok() };
            tokio::select! {
                () = network.withdrawn(self.id, limit) => {}
                true = halted => {}
            }
        }
    }

    /// Whether gateways may still send it requests, until it reports that it is closing.
    pub(super) fn lingers(&self) -> bool {
        self.role == Role::Main
            && self.view.halt.is_none()
            && !self.view.has_lingered
            && self.core.network.lingers(self.id)
    }

    /// Removes the holder, or stops the gate, of a task whose only container has ended for good.
    pub(super) async fn release(&mut self) {
        let removed = self.call("", self.runtime.remove_holder(&self.unit));
        match removed.await {
            Ok(()) => self.holds = false,
            Err(fault) => self.record_result("remove", Err(fault)),
        }
    }
}
