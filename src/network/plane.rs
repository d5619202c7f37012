//! The loop that keeps a node's data plane in line with the map.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_base::{Clock, TaskGroup};
use tokio::sync::watch;

use crate::budget::{self, Budget};
use crate::listeners::Listeners;
use crate::overlay::Overlay;
use crate::plan::incremental::PortPlanner;
use crate::plan::ports::Ports;
use crate::plan::pseudo_address::Scope;
use crate::plan::withheld::{self, Withheld};
use crate::plan::{avoidance, control, floating};
use crate::proxy::Proxy;
use crate::routes::{self, Routes};
use crate::{Desired, Faults, Status};

/// How often the firewall is checked and failures are retried.
const TICK: Duration = Duration::from_secs(1);
/// How often devices and routes are checked, if they may have changed.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);
/// After a change to the overlay, the next one waits this many times as long as it took, so that a burst shares runs of `nft`.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// How many ports the warnings name individually, for each cause.
const MAX_PORT_WARNINGS: usize = 3;

/// A node's data plane. Dropping it closes its sockets and leaves the kernel as it is.
pub struct DataPlane {
    tasks: TaskGroup,
    status: watch::Sender<Status>,
    sockets: Listeners,
    ports: PortPlanner,
    proxy: Proxy,
    routes: Routes,
    overlay: Option<Overlay>,
    /// Stays empty without an overlay.
    faults: watch::Sender<Faults>,
    budget: Budget,
    /// Whether the last update had a fault that may pass by itself.
    needs_retry: bool,
    /// Those of the gateway, as of the last audit.
    tls_warnings: Vec<String>,
}

impl DataPlane {
    /// A data plane for bridge mode, which only listens on ports.
    #[must_use]
    pub fn userspace(status: watch::Sender<Status>, tasks: &TaskGroup) -> Self {
        budget::raise_limit(budget::USUAL_LIMIT);
        Self::new(Listeners::default(), status, tasks)
    }

    pub(crate) fn overlay(
        dir: PathBuf,
        sockets: Listeners,
        status: watch::Sender<Status>,
        tasks: &TaskGroup,
    ) -> Self {
        let mut plane = Self::new(sockets.clone(), status, tasks);
        plane.overlay = Some(Overlay::new(dir, sockets, plane.faults.clone(), &plane.tasks));
        plane
    }

    fn new(sockets: Listeners, status: watch::Sender<Status>, tasks: &TaskGroup) -> Self {
        let tasks = tasks.child("data-plane");
        let budget = Budget::of_process();
        let proxy = Proxy::new(sockets.clone(), budget.proxied, &tasks);
        let routes = Routes::new(sockets.clone(), budget.gateway);
        let ports = PortPlanner::default();
        let faults = watch::Sender::default();
        Self {
            tasks,
            status,
            sockets,
            ports,
            proxy,
            routes,
            overlay: None,
            faults,
            budget,
            needs_retry: false,
            tls_warnings: Vec::new(),
        }
    }

    /// Follows `desired` until its sender is dropped. Maps that arrive during an update are coalesced.
    pub async fn run(&mut self, mut desired: watch::Receiver<Desired>) {
        let clock = Clock::system();
        let mut audited = clock.monotonic();
        let mut changed = true;
        let mut probation = avoidance::Probation::default();
        let mut faults = self.faults.subscribe();
        loop {
            // An audit waits for a pause between updates, but not forever.
            let audit = clock.monotonic().since(audited) >= AUDIT_INTERVAL * (1 + u32::from(changed));
            let drifted = self.overlay.as_mut().is_some_and(|overlay| !overlay.table.check());
            if audit {
                audited = clock.monotonic();
            }
            if changed || audit || drifted || self.needs_retry {
                let mut current = desired.borrow_and_update().clone();
                let failing = faults.borrow_and_update().clone();
                let began = clock.monotonic();
                current.map.withhold(&current.node.withheld_jobs);
                avoidance::apply(&mut current.map, &failing);
                // Without a change, the next audit ends it.
                probation.apply(&mut current.map, began);
                let behind_nat = self.address_behind_nat();
                if let Some((address, own)) =
                    behind_nat.and_then(|address| Some((address, current.node_id()?)))
                {
                    current.map.set_local_address(own, address);
                }
                Box::pin(self.apply(&current, failing, audit || (drifted && !changed))).await;
                // The update itself selects the data interface.
                self.needs_retry |= self.address_behind_nat() != behind_nat;
                if changed && self.overlay.is_some() {
                    let took = clock.monotonic().since(began);
                    tokio::time::sleep(took.saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE)).await;
                }
            }
            self.publish_traffic();
            let change = async {
                tokio::select! {
                    result = desired.changed() => result,
                    result = faults.changed() => result,
                }
            };
            changed = match tokio::time::timeout(TICK, change).await {
                Ok(Err(_closed)) => return,
                result => result.is_ok(),
            };
        }
    }

    fn publish_traffic(&self) {
        let traffic = self.routes.gateway().map(quorate_gateway::Gateway::traffic).unwrap_or_default();
        self.status
            .send_if_modified(|status| std::mem::replace(&mut status.traffic, traffic) != status.traffic);
    }

    fn address_behind_nat(&self) -> Option<IpAddr> {
        self.overlay.as_ref()?.address_behind_nat()
    }

    async fn apply(&mut self, desired: &Desired, faults: Faults, audit: bool) {
        self.route(desired);
        let mut next = Status {
            applied: Some(desired.map.version()),
            tunnel_faults: avoidance::unexpected(&desired.map, faults),
            ..Status::default()
        };
        let audits_host =
            audit && (self.overlay.as_mut().is_some_and(Overlay::needs_audit) || self.needs_retry);
        if let Some(overlay) = &mut self.overlay {
            Box::pin(overlay.observe_host(audits_host)).await;
            self.proxy.set_scope(Scope {
                task_range: desired.map.settings().task_range.parse().ok(),
                host_addresses: overlay.host_addresses().to_vec(),
            });
        } else if desired.listen().is_none_or(|ip| !ip.is_loopback()) {
            next.keeps_client_addresses = Some(false);
        }
        let mut ports = self.ports.update(desired);
        let lasting = self.withhold(desired, &mut ports, &mut next);
        ports.extend(floating::api_proxies(desired));
        let unavailable = self.proxy.update(&ports).await.into_iter();
        let unavailable = unavailable.map(|(port, reason)| Withheld { ports: vec![port], reason }).collect();
        next.warnings = remove(unavailable, &mut ports, &mut next);
        if let Some(overlay) = self.overlay.as_mut().filter(|_| desired.settings().is_overlay()) {
            next.problem = Box::pin(overlay.apply(desired, ports, audits_host, &mut next)).await.err();
            if next.problem.is_some() {
                overlay.repeat_audit();
            }
        }
        self.sockets.close_unclaimed();
        let of_gateway = self.routes.gateway().map(quorate_gateway::Gateway::problems).unwrap_or_default();
        self.needs_retry = next.problem.is_some() || !next.warnings.is_empty() || !of_gateway.is_empty();
        // The cluster keeps only the first few, and tells from them whether the gateway works.
        next.warnings.splice(..0, of_gateway.into_iter().chain(lasting));
        let gateway = self.routes.gateway().filter(|_| audit);
        if let Some(gateway) = gateway {
            self.tls_warnings = gateway.tls_warnings();
        }
        next.warnings.extend_from_slice(&self.tls_warnings);
        let metrics = gateway.map(quorate_gateway::Gateway::metrics);
        self.status.send_if_modified(|status| {
            next.routes = metrics.unwrap_or_else(|| status.routes.clone());
            next.build.clone_from(&status.build);
            next.draining.clone_from(&status.draining);
            next.floating.clone_from(&status.floating);
            next.floating_checks.clone_from(&status.floating_checks);
            next.traffic.clone_from(&status.traffic);
            next.log_changes(status);
            std::mem::replace(status, next) != *status
        });
    }

    /// Removes the ports that this node must not publish, and returns the warnings.
    fn withhold(&self, desired: &Desired, ports: &mut Ports, status: &mut Status) -> Vec<String> {
        let local = self.overlay.as_ref().map_or(&[][..], Overlay::host_addresses);
        let reserved = withheld::reserved(ports, &control::listeners(desired, local), self.overlay.is_some());
        let mut warnings = remove(reserved, ports, status);
        warnings.extend(remove(withheld::surplus(ports, self.budget.listeners), ports, status));
        warnings.extend(routes::withheld_ports(desired));
        warnings
    }

    fn route(&mut self, desired: &Desired) {
        for withdrawal in self.routes.update(desired, &self.tasks) {
            withdrawal.start(self.status.clone(), &self.tasks);
        }
    }

    /// Closes all listeners, calls `closed`, and waits for the open connections to end.
    pub(crate) async fn drain(&mut self, closed: impl FnOnce()) {
        let gateway =
            futures::future::OptionFuture::from(self.routes.gateway().map(|gateway| gateway.shutdown()));
        let others = async {
            self.proxy.update(&Ports::new()).await;
            if let Some(overlay) = &mut self.overlay {
                overlay.close().await;
            }
            // The gateway's listeners close in tasks of their own.
            tokio::time::sleep(Duration::from_millis(5)).await;
            closed();
            self.proxy.drained().await;
        };
        futures::future::join(gateway, others).await;
    }
}

/// Removes ports from the plan, and fails the tasks that need them as host ports. Returns the warnings.
fn remove(withheld: Vec<Withheld>, ports: &mut Ports, status: &mut Status) -> Vec<String> {
    for Withheld { ports: removed, reason } in &withheld {
        let owners = removed.iter().filter_map(|port| ports.remove(port)?.owner);
        status.tasks.extend(owners.map(|owner| (owner, Some(reason.clone()))));
    }
    let unnamed: usize = withheld.iter().skip(MAX_PORT_WARNINGS).map(|one| one.ports.len()).sum();
    let mut warnings: Vec<_> = withheld.into_iter().take(MAX_PORT_WARNINGS).map(|one| one.reason).collect();
    if let Some(last) = warnings.last_mut().filter(|_| unnamed > 0) {
        last.push_str(&format!(" (and {unnamed} more ports)"));
    }
    warnings
}

impl Drop for DataPlane {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}
