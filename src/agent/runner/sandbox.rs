//! Connects a task before its containers start, withdraws it before they stop, and releases what it held.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::RuntimeKind;
use quorate_model::group::Role;

use super::Runner;
use crate::runtime::{Sandbox, Work};
use crate::step::{Fault, Halt};

/// How long the stop signal waits for other nodes. It exceeds the time that a gateway gives its open requests.
pub(crate) const WITHDRAWAL: Duration = Duration::from_secs(12);

impl Runner {
    /// The main container's work, which also describes the holder. `None` if the task has no holder.
    fn holder_work(&self) -> Option<Box<Work>> {
        let main = Sandbox::of(&self.workload).holder(&self.unit)?;
        (self.runtime.kind() == RuntimeKind::Docker).then(|| Box::new(Work::new(main, &self.workload)))
    }

    /// Creates the holder, if the task has one. Returns false after recording a fault.
    pub(super) async fn create_holder(&mut self) -> bool {
        let Some(work) = self.holder_work() else { return true };
        let (group, runtime, core) = (self.group.clone(), Arc::clone(&self.runtime), Arc::clone(&self.core));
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

    /// Starts the holder and attaches it to the overlay. Returns whether the container may start now.
    pub(super) async fn connect(&mut self) -> bool {
        let Some(work) = self.holder_work() else { return true };
        let (group, runtime, core) = (self.group.clone(), Arc::clone(&self.runtime), Arc::clone(&self.core));
        let _turn = match &group {
            Some(group) => Some(group.holder.lock().await),
            None => None,
        };
        let started = self.call("starting", runtime.start_holder(&work)).await;
        let holder = match started {
            Ok(Some(holder)) => holder,
            // It was removed. The runtime discards the container too, and both are created again.
            Ok(None) => return true,
            Err(fault) => {
                self.record_result("start", Err(fault));
                return false;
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
            let containers = self.workload.spec.containers.values();
            let servers = containers.flat_map(|spec| &spec.options.dns).flat_map(|dns| &dns.servers);
            let dns = servers.filter_map(|server| server.parse().ok()).collect();
            let attached = tokio::select! {
                _ = self.intent.changed() => return false,
                attached = core.network.attach(address, work.sandbox.replica_address(), holder.pid, dns) => attached,
            };
            if let Err(why) = attached {
                let fault = Fault::unavailable(format!("waiting for the network: {why}"));
                (self.view.seen, self.view.fault, self.unavailable) = (None, Some(fault), None);
                return false;
            }
        }
        self.intent.has_changed().is_ok_and(|changed| !changed)
    }

    /// Waits until the task has left every balancer, but not past a needed lease.
    pub(super) async fn withdraw(&mut self) {
        // A shutdown has waited for all tasks together before it stops them.
        if self.role == Role::Main && self.view.halt != Some(Halt::Stop) {
            tokio::select! {
                biased;
                () = self.core.lease.changed_from(self.workload.spec.single_instance.then_some(false)) => {}
                () = self.core.network.withdrawn(self.id, WITHDRAWAL) => {}
            }
        }
    }

    /// Removes the holder of a task whose only container has stopped for good.
    pub(super) async fn release(&mut self) {
        let removed = self.call("", self.runtime.remove_holder(&self.unit));
        match removed.await {
            Ok(()) => self.holds = false,
            Err(fault) => self.record_result("remove", Err(fault)),
        }
    }
}
