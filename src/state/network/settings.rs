//! The cluster's network mode and address ranges.

use std::{net::Ipv4Addr, sync::LazyLock};

use ipnet::Ipv4Net;
use quorate_model::{InvalidList, JobId, JobStatus, Name, network::DEFAULT_NETWORK, task::cut};
use quorate_proto::{common::NetworkSettings, parse_port_ranges};

use super::{claims, floating, networks, peers, pool::Pool, receipt, service};
use crate::{
    ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    feature::Feature,
    pb::{NetworkConfig, NetworkPeer, ServiceRecord},
};

/// This network, loopback, link-local, and multicast with everything above it.
const RESERVED: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];

/// The length of a list of ports or namespaces.
const MAX_LIST_BYTES: usize = 4096;

static DEFAULTS: LazyLock<NetworkSettings> = LazyLock::new(|| NetworkSettings {
    mode: "off".to_owned(),
    tunnel: "vxlan".to_owned(),
    task_range: "10.210.0.0/16".to_owned(),
    node_prefix: 24,
    service_range: "10.224.0.0/16".to_owned(),
    tunnel_port: default_port("vxlan"),
    mtu: None,
    http_port: 80,
    https_port: 443,
    dynamic_ports: "30000-32767".to_owned(),
    // Cluster version 2 must store none of the other fields.
    ..NetworkSettings::default()
});

fn default_port(tunnel: &str) -> u32 {
    if tunnel == "wireguard" { 51821 } else { 4790 }
}

impl Resource for NetworkConfig {
    const KIND: u32 = 40;

    fn key(&self) -> String {
        String::new()
    }
}

impl State {
    /// The network settings, with all defaults filled in.
    #[must_use]
    pub fn network_settings(&self) -> &NetworkSettings {
        self.get::<NetworkConfig>("").and_then(|config| config.settings.as_ref()).unwrap_or(&DEFAULTS)
    }
}

/// Parses a range of validated settings.
pub(super) fn range(text: &str) -> Ipv4Net {
    text.parse().unwrap_or_default()
}

fn port_range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-')?;
    let first = first.trim().parse().ok()?;
    let last = last.trim().parse().ok()?;
    (1024..=last).contains(&first).then_some((first, last))
}

pub(super) fn vip_pool(settings: &NetworkSettings) -> Pool {
    let range = range(&settings.service_range);
    Pool::new("vip", u32::from(range.network()) + 1, u32::from(range.hostmask()).saturating_sub(1))
}

pub(super) fn port_pool(state: &State) -> Pool {
    let settings = state.network_settings();
    let (first, last) = port_range(&settings.dynamic_ports).unwrap_or_default();
    // Several clusters in bridge mode may share a machine.
    let start = state.cluster().filter(|_| settings.is_bridge()).map_or(0, |id| id.as_u128() as u32);
    Pool { start, ..Pool::new("port", first.into(), u32::from(last - first) + 1) }
}

/// The settings that result from applying the set fields of `change` to `old`, or to the defaults.
///
/// # Errors
/// Every invalid field.
pub fn merge_settings(
    old: Option<&NetworkSettings>,
    change: &NetworkSettings,
) -> Result<NetworkSettings, InvalidList> {
    let old = old.unwrap_or(&DEFAULTS);
    let text =
        |new: &str, old: &str| cut(if new.is_empty() { old } else { new.trim() }, 64).to_ascii_lowercase();
    let number = |new: u32, old: u32| if new == 0 { old } else { new };
    let tunnel = text(&change.tunnel, &old.tunnel);
    let port =
        if old.tunnel_port == default_port(&old.tunnel) { default_port(&tunnel) } else { old.tunnel_port };
    let new = NetworkSettings {
        mode: text(&change.mode, &old.mode),
        tunnel,
        task_range: text(&change.task_range, &old.task_range),
        node_prefix: number(change.node_prefix, old.node_prefix),
        service_range: text(&change.service_range, &old.service_range),
        tunnel_port: number(change.tunnel_port, port),
        mtu: change.mtu.or(old.mtu).filter(|mtu| *mtu != 0),
        http_port: number(change.http_port, old.http_port),
        https_port: number(change.https_port, old.https_port),
        dynamic_ports: text(&change.dynamic_ports, &old.dynamic_ports),
        open_ports: list(&change.open_ports, &old.open_ports),
        allow_control_ports: list(&change.allow_control_ports, &old.allow_control_ports),
        allow_docker_networks: list(&change.allow_docker_networks, &old.allow_docker_networks),
        allow_link_local: list(&change.allow_link_local, &old.allow_link_local),
    };
    validate(&new).map(|()| new)
}

/// The new value of a comma-separated setting, without spaces around its items.
fn list(new: &str, old: &str) -> String {
    let items: Vec<_> = new.split(',').map(str::trim).collect();
    if new.trim().is_empty() { old.to_owned() } else { items.join(",").to_ascii_lowercase() }
}

fn check_open_ports(text: &str) -> Result<(), String> {
    let invalid = || format!("invalid ports {:?}: use none, or a list such as 25,1024-65535", cut(text, 64));
    parse_port_ranges(text).map(drop).ok_or_else(invalid)
}

fn check_namespaces(text: &str) -> Result<(), String> {
    let is_keyword = |item: &str| matches!(item, "all" | "none");
    let is_namespace = |item: &str| !is_keyword(item) && Name::parse("", item).is_ok();
    if is_keyword(text) || text.split(',').all(is_namespace) {
        return Ok(());
    }
    Err(format!("invalid value {:?}: use all, none, or namespaces such as ci,monitoring", cut(text, 64)))
}

fn validate_lists(new: &NetworkSettings, out: &mut InvalidList) {
    let mut validate = |path: &str, text: &str, check: fn(&str) -> Result<(), String>| {
        if text.len() > MAX_LIST_BYTES {
            out.push(path, format!("is longer than {MAX_LIST_BYTES} bytes"));
        } else if !text.is_empty()
            && let Err(reason) = check(text)
        {
            out.push(path, reason);
        }
    };
    validate("openPorts", &new.open_ports, check_open_ports);
    validate("allowControlPorts", &new.allow_control_ports, check_namespaces);
    validate("allowDockerNetworks", &new.allow_docker_networks, check_namespaces);
    validate("allowLinkLocal", &new.allow_link_local, check_namespaces);
}

fn validate(new: &NetworkSettings) -> Result<(), InvalidList> {
    let mut out = InvalidList::default();
    if !new.is_enabled() && new.mode != "off" {
        out.push("mode", format!("unknown mode {:?}: use overlay, bridge or off", new.mode));
    }
    if !new.is_wireguard() && new.tunnel != "vxlan" {
        out.push("tunnel", format!("unknown tunnel {:?}: use vxlan or wireguard", new.tunnel));
    }
    for (path, value, least, most) in [
        ("nodePrefix", new.node_prefix, 20, 29),
        ("tunnelPort", new.tunnel_port, 1, 65535),
        ("mtu", new.mtu.unwrap_or(1500), 576, 9000),
        ("httpPort", new.http_port, 1, 65535),
        ("httpsPort", new.https_port, 1, 65535),
    ] {
        if !(least..=most).contains(&value) {
            out.push(path, format!("{value} is out of range: {least} to {most}"));
        }
    }
    if new.http_port == new.https_port {
        out.push("httpsPort", "must differ from the HTTP port");
    }
    if port_range(&new.dynamic_ports).is_none() {
        out.push(
            "dynamicPorts",
            format!("invalid range {:?}: use FIRST-LAST within 1024-65535", new.dynamic_ports),
        );
    }
    validate_lists(new, &mut out);
    let tasks = parse_range(&new.task_range).map_err(|reason| out.push("taskRange", reason));
    let services = parse_range(&new.service_range).map_err(|reason| out.push("serviceRange", reason));
    if let (Ok(tasks), Ok(services)) = (tasks, services) {
        if overlap(tasks, services) {
            out.push(
                "serviceRange",
                format!("{services} overlaps the task range {tasks}: change one of them"),
            );
        }
        if u32::from(tasks.prefix_len()) > new.node_prefix {
            out.push("taskRange", format!("{tasks} is smaller than one node's /{} subnet", new.node_prefix));
        }
    }
    out.into_result()
}

fn parse_range(text: &str) -> Result<Ipv4Net, String> {
    let range = text.parse::<Ipv4Net>().ok().filter(|range| (8..=30).contains(&range.prefix_len()));
    let range = range
        .ok_or_else(|| format!("invalid range {text:?}: use IPv4 from /8 to /30, such as 10.210.0.0/16"))?;
    if range.trunc().to_string() != text {
        return Err(format!("{text} is not the start of a range: use {}", range.trunc()));
    }
    match RESERVED.iter().find(|reserved| overlap(range, **reserved)) {
        Some(reserved) => Err(format!("{range} overlaps the reserved range {reserved}: use a private range")),
        None => Ok(range),
    }
}

fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

/// The overlay range that contains a machine's address, which routing that range would cut off.
pub(super) fn covering<'a>(settings: &'a NetworkSettings, address: &str) -> Option<&'a String> {
    let address: Ipv4Addr = address.parse().ok().filter(|_| settings.is_overlay())?;
    [&settings.task_range, &settings.service_range].into_iter().find(|text| range(text).contains(&address))
}

pub(super) fn configure(tx: &mut Transaction<'_>, change: &NetworkSettings) -> Result<Receipt, Rejection> {
    let view = tx.state.clone();
    let mut new = merge_settings(Some(view.network_settings()), change).map_err(Rejection::Invalid)?;
    let enables_overlay = new.is_overlay() && !view.network_settings().is_overlay();
    if enables_overlay && view.has(Feature::NetworkSafeguards) {
        deny_by_default(&mut new);
    }
    if new == *view.network_settings() {
        return Ok(receipt(String::new(), true));
    }
    check_fit(&view, &new).map_err(|message| Rejection::new(ErrorKind::Invalid, message))?;
    let unused = check_users(&view, &new).and_then(|()| claims::check_own_ports(&view, &new));
    unused.map_err(|message| Rejection::new(ErrorKind::InUse, message))?;
    floating::check_settings(&view, &new)?;
    let enabled = new.is_enabled();
    let recut = new.node_prefix != view.network_settings().node_prefix;
    tx.put(NetworkConfig { settings: Some(new) });
    if enabled {
        networks::ensure(tx, "default", DEFAULT_NETWORK);
    }
    peers::assign_subnets(tx.state, recut);
    for job in view.list::<ServiceRecord>("").filter_map(|service| view.job(JobId(service.job))) {
        if enabled { service::sync(tx, job) } else { service::forget(tx, job) }
    }
    Ok(receipt(String::new(), false))
}

/// A new overlay has no task yet that could lose a destination.
fn deny_by_default(new: &mut NetworkSettings) {
    for allowed in [&mut new.allow_control_ports, &mut new.allow_docker_networks, &mut new.allow_link_local] {
        if allowed.is_empty() {
            "none".clone_into(allowed);
        }
    }
}

/// Checks that the ranges avoid the machines and have room for what exists.
fn check_fit(state: &State, new: &NetworkSettings) -> Result<(), String> {
    if !new.is_overlay() {
        return Ok(());
    }
    let managers = state.managers().flat_map(|manager| [&manager.raft_addr, &manager.agent_addr]);
    let managers = managers.filter_map(|address| Some(address.rsplit_once(':')?.0));
    for address in managers.chain(state.list::<NetworkPeer>("").map(|peer| peer.address.as_str())) {
        if let Some(range) = covering(new, address) {
            return Err(format!(
                "{range} overlaps {address}, the address of a cluster member: choose another range"
            ));
        }
    }
    let specs = state.list::<ServiceRecord>("").filter_map(|service| state.job(JobId(service.job))?.spec());
    let subnets = state.list::<NetworkPeer>("").filter(|peer| peer.subnet != 0).count();
    for (range, room, needed, what) in [
        (&new.service_range, vip_pool(new).size, specs.filter(|spec| spec.wants_vip()).count(), "services"),
        (&new.task_range, peers::subnet_pool(new).size, subnets, "nodes"),
    ] {
        if needed > room as usize {
            return Err(format!("{range} has room for {room} of the {needed} {what}: choose a larger range"));
        }
    }
    Ok(())
}

/// Checks that no job loses something that it uses.
fn check_users(state: &State, new: &NetworkSettings) -> Result<(), String> {
    let old = state.network_settings();
    let keeps_addresses = new.mode == old.mode
        && new.node_prefix == old.node_prefix
        && range(&new.task_range).contains(&range(&old.task_range))
        && range(&new.service_range).contains(&range(&old.service_range));
    let attached = state.attachments().find(|attachment| !attachment.networks().is_empty());
    let user = attached.and_then(|attachment| state.job(state.task(attachment.task)?.job));
    if let Some(job) = user.filter(|_| !keeps_addresses) {
        return Err(format!(
            "job {} has tasks on a network, so the mode and node prefix are fixed and ranges can only be widened: stop such jobs first",
            job.key()
        ));
    }
    let mut jobs = state.jobs().filter(|job| !new.is_enabled() && job.status != JobStatus::Purging);
    match jobs.find_map(|job| Some((job.key(), job.spec()?.networking_field()?))) {
        Some((job, field)) => {
            Err(format!("job {job} needs networking for {field}: change or purge the job first"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::ClusterVersion;
    use quorate_proto::Restricted;

    use super::*;
    use crate::{Command, lab::Lab, pb::network_operation::Action};

    fn overlay(change: NetworkSettings) -> Command {
        Action::Configure(NetworkSettings { mode: "overlay".into(), ..change }).into()
    }

    #[test]
    fn a_new_overlay_denies_what_is_not_allowed() {
        let mut lab = Lab::new();
        let change = NetworkSettings { allow_control_ports: "CI, ops".into(), ..Default::default() };
        lab.done(overlay(change)).unwrap();
        let allowed = Restricted::ALL.map(|kind| lab.state.network_settings().allowed(kind));
        assert_eq!(allowed, ["ci,ops", "none", "none"]);
    }

    #[test]
    fn an_upgraded_overlay_stays_open_with_a_warning() {
        let mut lab = Lab::at_version(ClusterVersion::V2);
        lab.done(overlay(NetworkSettings::default())).unwrap();
        let change = NetworkSettings { open_ports: "25".into(), ..Default::default() };
        lab.done(Command::RaiseVersion { version: ClusterVersion::NEWEST }).unwrap();
        lab.done(overlay(change)).unwrap();
        let settings = lab.state.network_settings();
        assert!(Restricted::ALL.iter().all(|kind| settings.allows_all(*kind)));
        assert!(settings.reach_warning().is_some());
    }

    #[test]
    fn invalid_lists_are_refused() {
        for (ports, namespaces) in [("9-1", ""), ("0", ""), ("25,", ""), ("", "a b"), ("", "all,ci")] {
            let change = NetworkSettings {
                open_ports: ports.into(),
                allow_link_local: namespaces.into(),
                ..Default::default()
            };
            assert!(merge_settings(None, &change).is_err(), "{ports}{namespaces}");
        }
    }
}
