//! Reconciles the host with the overlay: rules, devices, routes and the name server.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use quorate_base::{Clock, TaskGroup};
use tokio::sync::watch;

use crate::daemon::files::HostClaim;
use crate::dns::Resolver;
use crate::doctor::{self, forwarding};
use crate::host::drift::Drift;
use crate::host::wireguard::Key;
use crate::host::{self, challenges, command, conntrack, firewall, links, nft, uplink};
use crate::listeners::Listeners;
use crate::plan::incremental::{Inputs, RulePlanner};
use crate::plan::losses::Losses;
use crate::plan::ports::Ports;
use crate::plan::reach::Host;
use crate::plan::rules::transit;
use crate::plan::{self, DNS_PORT, ECHO_PORT, TRANSIT_PORT, Topology, Uplink, control};
use crate::socket::spawn;
use crate::{Desired, Faults, Map, Node, Status, fencing, monitor, probe};

pub(crate) struct Overlay {
    dir: PathBuf,
    tasks: TaskGroup,
    pub(crate) table: nft::Table,
    drift: Drift,
    planner: RulePlanner,
    claim: Option<HostClaim>,
    key: Option<Key>,
    /// The data interface, and the configuration that selected it.
    uplink: Option<(Node, Uplink)>,
    /// The ranges that were found not to overlap the host's routes.
    ranges: Option<[Ipv4Net; 2]>,
    /// The topology that devices and routes were last reconciled with.
    linked: Option<Arc<Topology>>,
    /// The last topology that was linked. Unlike `linked`, it outlasts a failed audit.
    established: Option<Arc<Topology>>,
    /// The last topology, and the input that it was derived from.
    topology: Option<(Desired, Arc<Topology>)>,
    /// Whether the host supports [`transit`], once that has been tried.
    supports_transit: Option<bool>,
    /// What keeps the transit device from working on a host that supports it.
    transit_obstacle: Option<String>,
    host: Host,
    warnings: Vec<String>,
    resolver: Arc<Resolver>,
    sockets: Listeners,
    servers: Option<(Ipv4Addr, TaskGroup)>,
    loaded: watch::Sender<conntrack::Loaded>,
    losses: watch::Sender<Losses>,
}

impl Overlay {
    pub(crate) fn new(
        dir: PathBuf,
        sockets: Listeners,
        faults: watch::Sender<Faults>,
        tasks: &TaskGroup,
    ) -> Self {
        let (loaded, changes) = watch::channel(None);
        monitor::start(&dir, changes.clone(), faults, tasks);
        spawn(tasks, "conntrack", conntrack::sweep(changes));
        let losses = watch::Sender::new(Losses::default());
        spawn(tasks, "challenges", challenges::follow(losses.subscribe()));
        Self {
            dir,
            tasks: tasks.clone(),
            table: nft::Table::default(),
            drift: Drift::default(),
            planner: RulePlanner::default(),
            claim: None,
            key: None,
            uplink: None,
            ranges: None,
            linked: None,
            established: None,
            topology: None,
            supports_transit: None,
            transit_obstacle: None,
            host: Host::default(),
            warnings: Vec::new(),
            resolver: Arc::default(),
            sockets,
            servers: None,
            loaded,
            losses,
        }
    }

    /// Whether an audit could find anything that the last one did not.
    pub(crate) fn needs_audit(&mut self) -> bool {
        // The kernel does not announce changes of WireGuard's peers.
        let is_watched = self.linked.as_ref().is_some_and(|topology| !topology.wireguard);
        self.drift.is_possible(Clock::system().monotonic()) || !is_watched
    }

    /// Makes the next audit inspect the host, even if the kernel announces nothing more.
    pub(crate) fn repeat_audit(&mut self) {
        self.drift.distrust();
    }

    /// Reads the host's addresses and bridges. After a failure the last ones stay, and `apply` reports the cause.
    pub(crate) async fn observe_host(&mut self, audit: bool) {
        if (audit || self.host.addresses.is_empty())
            && let Ok(links) = links::list().await
        {
            self.host.observe(&links);
        }
    }

    pub(crate) fn host_addresses(&self) -> &[IpAddr] {
        &self.host.addresses
    }

    /// The address of the data interface, if the node announces another.
    pub(crate) fn address_behind_nat(&self) -> Option<IpAddr> {
        let (_, uplink) = self.uplink.as_ref()?;
        (uplink.local != uplink.announced).then_some(uplink.local)
    }

    /// The addresses by which the cluster knows the node come first, because the managers keep only so many.
    fn control_addresses(&self, desired: &Desired, topology: &Topology) -> Vec<SocketAddrV4> {
        let Uplink { local, announced, .. } = topology.uplink;
        let mut listeners = control::listeners(desired, &self.host.addresses);
        let on_uplink = listeners.iter().filter(|listener| listener.ip() == local);
        let through_nat: Vec<_> =
            on_uplink.map(|listener| SocketAddr::new(announced, listener.port())).collect();
        listeners.extend(through_nat);
        let mut reachable: Vec<IpAddr> = vec![announced, local, topology.gateway().into()];
        reachable.extend(&self.host.addresses);
        control::expand(&listeners, &reachable)
    }

    /// Applies what has changed, and fills in `status`. With `audit`, also inspects the host for drift.
    pub(crate) async fn apply(
        &mut self,
        desired: &Desired,
        ports: Ports,
        audit: bool,
        status: &mut Status,
    ) -> Result<(), String> {
        let result = Box::pin(self.reconcile(desired, ports, audit, status)).await;
        if result.is_err() {
            self.report_served_tasks(desired, status);
        }
        result
    }

    /// The kernel keeps forwarding after a fault, so the tasks that it has rules for can still restart in place.
    fn report_served_tasks(&self, desired: &Desired, status: &mut Status) {
        let loaded = self.loaded.borrow();
        let (Some(inputs), Some(topology)) = (loaded.as_ref(), &self.established) else { return };
        for address in served_tasks(&inputs.desired.map, &desired.map, topology.node) {
            status.tasks.entry(address).or_default();
        }
        status.gateway = Some(topology.gateway());
        status.mtu = topology.mtu;
    }

    async fn reconcile(
        &mut self,
        desired: &Desired,
        ports: Ports,
        audit: bool,
        status: &mut Status,
    ) -> Result<(), String> {
        self.resolver.update(desired);
        if let Some(gateway) = own_gateway(desired) {
            // A restarted daemon answers at once. On a new host this fails until the address exists.
            let _early = self.listen(gateway).await;
        }
        let prepared = Box::pin(self.prepare(desired, audit)).await;
        status.address = self.uplink.as_ref().map(|(_, uplink)| uplink.announced);
        status.wireguard_key = self.key.as_ref().map(|key| key.public.clone()).unwrap_or_default();
        let uplink = prepared?;
        Box::pin(self.check_transit(desired, audit)).await;
        let Some(topology) = Box::pin(self.topology(desired, uplink)).await else { return Ok(()) };
        status.control_addresses = self.control_addresses(desired, &topology);

        // The rules come first, so that the tunnel is never open without them.
        let inputs = Inputs {
            topology: Arc::clone(&topology),
            desired: desired.clone(),
            ports,
            host: self.host.clone(),
        };
        let is_replaced = self.table.load(self.planner.update(&inputs)).await?;
        // Few changes call for a sweep, but a sweep must always compare the flows with the latest rules.
        self.loaded.send_if_modified(|loaded| {
            let needs_sweep = is_replaced
                || loaded.as_ref().is_none_or(|before| plan::flows::may_go_stale(before, &inputs));
            *loaded = Some(inputs);
            needs_sweep
        });
        let losses = Losses::of(&desired.map);
        self.losses.send_if_modified(|known| std::mem::replace(known, losses) != *known);
        if audit || self.linked.as_ref() != Some(&topology) {
            Box::pin(self.link(&topology)).await?;
            match Box::pin(forwarding::warnings(desired)).await {
                Ok(warnings) => self.warnings.extend(warnings),
                // A table can vanish between the two listings.
                Err(error) => tracing::debug!(error, "cannot check the host's forward chains"),
            }
        }
        let gateway = topology.gateway();
        let listening = self.listen(gateway).await;
        listening.map_err(|error| {
            format!("cannot listen on {gateway}, ports {DNS_PORT} and {ECHO_PORT}: {error}")
        })?;
        for (address, _) in plan::members(desired.map.tasks_on(topology.node)) {
            status.tasks.entry(address).or_default();
        }
        status.gateway = Some(gateway);
        status.keeps_client_addresses = Some(topology.keeps_client_addresses);
        status.mtu = topology.mtu;
        status.warnings.extend(self.warnings.iter().chain(&self.transit_obstacle).cloned());
        Ok(())
    }

    /// Looks for an obstacle before the transit device is first used, and at every audit.
    async fn check_transit(&mut self, desired: &Desired, audit: bool) {
        if !desired.settings().is_wireguard() {
            self.transit_obstacle = None;
            return;
        }
        let is_checked = self.linked.as_ref().is_some_and(|topology| topology.wireguard);
        if is_checked && !audit {
            return;
        }
        match doctor::transit::obstacle(desired).await {
            Ok(obstacle) if obstacle == self.transit_obstacle => {}
            Ok(obstacle) => {
                self.transit_obstacle = obstacle;
                self.topology = None;
            }
            // A table can vanish between two listings.
            Err(error) => tracing::debug!(error, "cannot check the firewall for the transit device"),
        }
    }

    /// Parses the peers only if the topology can have changed.
    async fn topology(&mut self, desired: &Desired, uplink: Uplink) -> Option<Arc<Topology>> {
        let known = self.topology.take().filter(|(from, topology)| {
            topology.uplink == uplink
                && from.node == desired.node
                && from.map.head == desired.map.head
                && from.map.peers == desired.map.peers
        });
        let topology = match known {
            Some((_, topology)) => topology,
            None => {
                let planned = Topology::new(desired, uplink)?;
                let keeps_client_addresses = self.can_keep_client_addresses(&planned).await;
                Arc::new(Topology { keeps_client_addresses, ..planned })
            }
        };
        self.topology = Some((desired.clone(), Arc::clone(&topology)));
        Some(topology)
    }

    /// A failed trial is repeated with the next topology, since its cause may have passed.
    async fn can_keep_client_addresses(&mut self, topology: &Topology) -> bool {
        if self.supports_transit != Some(true) {
            let trial = nft::dry_run(&transit::trial(topology)).await;
            let is_first = self.supports_transit.replace(trial.is_ok()).is_none();
            if is_first && let Err(error) = trial {
                tracing::warn!(error, "ingress ports cannot keep client addresses to or from this node");
            }
        }
        let is_port_taken = topology.wireguard && topology.port == u32::from(TRANSIT_PORT);
        self.supports_transit == Some(true) && !is_port_taken && self.transit_obstacle.is_none()
    }

    /// Checks everything that can be checked before the host is changed.
    async fn prepare(&mut self, desired: &Desired, audit: bool) -> Result<Uplink, String> {
        let settings = desired.settings();
        host::prerequisites(&settings)?;
        let uplink = match self.uplink.take() {
            Some((node, uplink)) if !audit && node == desired.node => uplink,
            known => match (uplink::select(&desired.node, &links::list().await?), known) {
                // Local tasks still need their rules while the interface is down.
                (Err(_), Some((node, uplink))) if node == desired.node => uplink,
                (selected, _) => selected?,
            },
        };
        self.uplink = Some((desired.node.clone(), uplink.clone()));
        let ranges = plan::ranges(&settings)?;
        if self.ranges != Some(ranges) {
            nft::check_version().await?;
            host::check_ranges(&settings).await?;
            self.ranges = Some(ranges);
        }
        if self.claim.is_none() {
            self.claim = Some(HostClaim::take(&self.dir)?);
        }
        if settings.is_wireguard() && self.key.is_none() {
            self.key = Some(Key::open(&self.dir).await?);
        }
        Ok(uplink)
    }

    async fn link(&mut self, topology: &Arc<Topology>) -> Result<(), String> {
        let was_linked = self.linked.take().as_ref() == Some(topology);
        firewall::enable_forwarding().await?;
        let key = self.key.as_ref().filter(|_| topology.wireguard);
        let previous = self.established.as_deref();
        let changed = match links::reconcile(topology, previous, key).await {
            Ok(changed) => changed,
            // A task's device can vanish between the listing and a command.
            Err(_) => links::reconcile(topology, previous, key).await?,
        };
        if changed {
            let verb = if was_linked { "repaired" } else { "configured" };
            tracing::info!(subnet = %topology.subnet, peers = topology.peers.len(), "{verb} devices and routes");
        }
        let opened = firewall::open().await.map(|bridges| self.host.docker_bridges = bridges);
        self.warnings = opened.err().into_iter().chain(command::locate("conntrack").err()).collect();
        conntrack::outlast_half_closed();
        self.linked = Some(Arc::clone(topology));
        self.established = Some(Arc::clone(topology));
        Ok(())
    }

    async fn listen(&mut self, address: Ipv4Addr) -> std::io::Result<()> {
        if self.servers.as_ref().is_some_and(|(current, _)| *current == address) {
            return Ok(());
        }
        self.close().await;
        let udp = self.sockets.udp((address, DNS_PORT).into()).await?;
        let tcp = self.sockets.tcp((address, DNS_PORT).into()).await?;
        let echo = Arc::new(self.sockets.udp((address, ECHO_PORT).into()).await?);
        let group = self.tasks.child("servers");
        let store = fencing::Store::of(&self.dir);
        fencing::ask(store.clone(), address, self.loaded.subscribe(), &group).await?;
        let responder = fencing::Responder::start(store, Arc::clone(&echo), self.loaded.subscribe(), &group);
        self.resolver.serve(udp, tcp, &group);
        spawn(&group, "echo", probe::respond(echo, move |datagram, from| responder.take(datagram, from)));
        self.servers = Some((address, group));
        Ok(())
    }

    /// Closes the listeners. The kernel keeps forwarding.
    pub(crate) async fn close(&mut self) {
        if let Some((_, group)) = self.servers.take() {
            group.shutdown(Duration::from_secs(1)).await;
        }
    }
}

/// The tasks of `node` in `desired` that the rules of `loaded` isolate correctly. An address may have passed to another task.
pub(crate) fn served_tasks(loaded: &Map, desired: &Map, node: u32) -> Vec<Ipv4Addr> {
    let known: BTreeMap<_, _> = plan::members(loaded.tasks_on(node)).collect();
    plan::members(desired.tasks_on(node))
        .filter(|(address, task)| {
            known.get(address).is_some_and(|old| {
                old.service == task.service && old.networks == task.networks && old.internal == task.internal
            })
        })
        .map(|(address, _)| address)
        .collect()
}

/// The node's own overlay address.
fn own_gateway(desired: &Desired) -> Option<Ipv4Addr> {
    let (_, own) = plan::find_node(&desired.map, &desired.node.name)?;
    own.subnet.parse().ok().map(plan::gateway_of)
}
