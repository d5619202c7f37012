//! Whether visitors still reach a service: floating addresses, managed DNS records, gateways and host ports.

use std::{cell::OnceCell, net::IpAddr, time::Duration};

use quorate_model::{JobSpec, NodeId, Port};
use quorate_state::{
    State,
    dns::{DnsStatus, DnsTargets},
    pb::DnsZone,
};
use quorate_wire::api::{FloatingAddressStatus, LossEffect};

use super::{
    baseline::Baseline,
    gap::{Gap, Kind},
    impact::{Aftermath, Impact, PROPAGATION, REROUTING},
};

/// The time limit of the hook that has a provider route an address to its new holder.
const PROVIDER_HOOK: Duration = Duration::from_secs(30);

/// How the cluster is reached before any loss.
pub(super) struct Entries<'a> {
    view: &'a State,
    floating: Vec<FloatingAddressStatus>,
    gateways: Vec<NodeId>,
    dns: DnsTargets,
}

/// The ways to one service.
#[derive(Default)]
pub(super) struct Ways<'a> {
    /// The hosts whose records follow the gateways, each with its zone and whether it has TLS.
    managed: Vec<(&'a str, &'a DnsZone, bool)>,
    /// Whether it has a route or a port that visitors reach at the address of any machine.
    is_on_every_node: bool,
    has_routes: bool,
    /// The addresses to which its ingress ports are limited.
    addresses: Vec<IpAddr>,
    /// A port that only the machines of its tasks open.
    host_port: Option<u16>,
}

fn bound_address(port: &Port) -> Option<IpAddr> {
    port.host_ip()?.parse().ok().filter(|address: &IpAddr| !address.is_unspecified())
}

impl<'a> Entries<'a> {
    pub(super) fn new(baseline: &Baseline<'a>) -> Self {
        let view = baseline.view;
        let gateways =
            view.gateways().iter().filter(|gateway| gateway.works()).map(|gateway| gateway.node.id).collect();
        Self {
            view,
            floating: view.floating_statuses(),
            gateways,
            dns: view.dns_targets(baseline.inputs.now),
        }
    }

    pub(super) fn ways(&self, spec: &'a JobSpec) -> Ways<'a> {
        let mut ways = Ways::default();
        if spec.kind.is_batch() {
            return ways;
        }
        for route in &spec.job_options.routes {
            let status = self.view.dns_status(spec.namespace.as_str(), &route.host);
            let is_managed = status.is_some_and(|status| !matches!(status, DnsStatus::Conflict(_)));
            ways.has_routes = true;
            match self.view.zone_of(&route.host).filter(|zone| is_managed && zone.fixed_addresses.is_empty())
            {
                Some(zone) => ways.managed.push((&route.host, zone, route.tls.is_some())),
                None => ways.is_on_every_node = true,
            }
        }
        for port in spec.ports.values() {
            match bound_address(port) {
                // Its clients die with the machine.
                Some(address) if address.is_loopback() => {}
                _ if !port.is_ingress() => ways.host_port = ways.host_port.or(port.host),
                Some(address) => ways.addresses.push(address),
                None => ways.is_on_every_node = true,
            }
        }
        ways
    }

    /// An entry that the cluster does not move. A load balancer in front of it may, so that is no failure.
    pub(super) fn unmanaged(&self, spec: &JobSpec, ways: &Ways<'_>) -> Option<Gap> {
        let is_floating =
            |address: &IpAddr| self.floating.iter().any(|one| one.address.parse() == Ok(*address));
        let has_floating = !self.floating.is_empty();
        let is_fixed = (ways.is_on_every_node && !has_floating) || !ways.addresses.iter().all(is_floating);
        if is_fixed {
            let message = "visitors who use the address of the lost machine are not redirected";
            let remedy = "run quorate gateway address add or quorate gateway dns set, unless a load balancer is in front";
            return Some(Gap::warning(Kind::Entry, message, remedy));
        }
        // Such a service listens without publishing a port.
        let is_on_host = spec.task_options.network.as_ref().is_some_and(|network| network.mode == "host");
        let has_known_way = ways.has_routes || ways.is_on_every_node || ways.host_port.is_some();
        if is_on_host && !has_known_way && !spec.kind.is_global() && !spec.kind.is_batch() {
            let message = "it uses its machine's network, so it returns at another address";
            let remedy = "publish its ports instead, unless its clients find the new address";
            return Some(Gap::warning(Kind::Entry, message, remedy));
        }
        let is_behind_floating = spec.kind.is_global() && has_floating;
        let port = ways.host_port.filter(|_| !is_behind_floating && spec.kind.width() != 1)?;
        let message = format!("port {port} is open only on the machines of its replicas");
        Some(Gap::warning(
            Kind::Entry,
            message,
            "publish it in ingress mode, unless a load balancer is in front",
        ))
    }

    /// Adds what a loss does to the ways to a service. `dns_after` is shared by all services of that loss.
    pub(super) fn judge(
        &self,
        aftermath: &Aftermath<'_, '_>,
        dns_after: &OnceCell<DnsTargets>,
        spec: &JobSpec,
        ways: &Ways<'_>,
        impact: &mut Impact,
    ) {
        let loss = aftermath.loss;
        // With no task left, the way to it is beside the point.
        if impact.task_effect == LossEffect::StaysDown {
            return;
        }
        if let Some(port) = ways.host_port.filter(|_| impact.task_effect == LossEffect::Recovers) {
            let message = format!("port {port} is published in host mode, so it returns at another address");
            impact.stay_down(Gap::fatal(Kind::Entry, message, "publish it in ingress mode"));
        }
        if ways.has_routes
            && !self.gateways.is_empty()
            && self.gateways.iter().all(|node| loss.nodes.contains(node))
        {
            impact.stay_down(Gap::fatal(
                Kind::Entry,
                "no other machine has a working gateway",
                "see quorate network status",
            ));
        }
        for address in &ways.addresses {
            let mut peers = loss.nodes.iter().filter_map(|node| self.view.network_peer(*node));
            if peers.any(|peer| peer.address.parse() == Ok(*address)) {
                let message =
                    format!("a port is published only on {address}, which is lost with its machine");
                impact.stay_down(Gap::fatal(
                    Kind::Entry,
                    message,
                    "publish it on all addresses, or on a floating one",
                ));
            }
        }
        for status in &self.floating {
            let is_named =
                status.address.parse().is_ok_and(|address: IpAddr| ways.addresses.contains(&address));
            if ways.is_on_every_node || is_named {
                judge_floating(aftermath, status, impact);
            }
        }
        for &(host, zone, has_tls) in &ways.managed {
            let left =
                dns_after.get_or_init(|| aftermath.after.dns_targets(aftermath.ended.now)).of(zone, has_tls);
            if self.dns.of(zone, has_tls).is_subset(&left) {
                continue;
            }
            let stuck = format!("the DNS records of {host} keep pointing at the lost machine");
            let has_failed =
                matches!(self.view.dns_status(spec.namespace.as_str(), host), Some(DnsStatus::Failed(_)));
            if let Some(gap) = &loss.quorum_gap {
                impact.stay_down(gap.clone().after(&stuck));
            } else if left.is_empty() {
                impact.stay_down(Gap::fatal(
                    Kind::Entry,
                    stuck,
                    "give a second machine the label public-address",
                ));
            } else if has_failed {
                impact.stay_down(Gap::fatal(
                    Kind::Entry,
                    stuck,
                    "see why they cannot be updated: quorate gateway dns records",
                ));
            } else {
                let cached = Duration::from_secs(zone.ttl_seconds.into());
                impact.worsen(
                    LossEffect::Continues,
                    loss.detection + PROPAGATION + cached,
                    "some visitors wait for DNS to change",
                );
            }
        }
    }
}

fn judge_floating(aftermath: &Aftermath<'_, '_>, status: &FloatingAddressStatus, impact: &mut Impact) {
    let address = &status.address;
    let survives = |node: &String| !node.is_empty() && !aftermath.loss.machines.contains(node);
    if survives(&status.holder) {
        return;
    }
    if status.standbys.iter().any(survives) {
        let hook = if status.provider { PROVIDER_HOOK } else { Duration::ZERO };
        impact.worsen(
            LossEffect::Continues,
            REROUTING + hook,
            format!("address {address} moves to another machine"),
        );
    } else if status.starting.iter().any(survives) {
        impact.stay_down(Gap::pending(
            Kind::Entry,
            format!("no other machine is ready for address {address} yet"),
        ));
    } else {
        let message = format!("no other machine can take over address {address}");
        impact.stay_down(Gap::fatal(Kind::Entry, message, "see quorate gateway address ls"));
    }
}
