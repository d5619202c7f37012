//! Networks, services and the network settings.

use quorate_base::Timestamp;
use quorate_wire::Restricted;
use quorate_wire::api::{GetNetworkSettingsResponse, Network, NetworkNode, Service, ServiceEndpoint};
use quorate_wire::common::{HttpRoute, NetworkSettings, TaskPort};

use super::table::{Align, Cell, Column, Keep, Key, Layout, column, draw};
use super::words::{ago, job_name, or_none, printable};

pub(crate) const NETWORKS: &[Column<Network>] = &[
    column("namespace", "NAMESPACE", Align::Left, Keep::Wide, |one, _| one.namespace.as_str().into()),
    column("name", "NAME", Align::Left, Keep::Always, |one, _| name(&one.namespace, &one.name)),
    column("internal", "INTERNAL", Align::Left, Keep::Until(1), |one, _| yes_no(one.internal).into()),
    column("jobs", "USED BY", Align::Left, Keep::Shorten(12), |one, _| or_none(&one.jobs.join(", ")).into()),
    column("labels", "LABELS", Align::Left, Keep::Wide, |one, _| or_none(&labels(one)).into()),
    column("age", "AGE", Align::Right, Keep::Until(2), |one, now| ago(one.create_time.as_ref(), now)),
];

/// A service, with what its URLs need.
#[derive(Clone, Debug)]
pub(crate) struct ServiceRow {
    pub(crate) service: Service,
    pub(crate) gateway: GatewayPorts,
}

/// The ports of the gateway. 0 stands for the scheme's default.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GatewayPorts {
    pub(crate) http: u32,
    pub(crate) https: u32,
}

pub(crate) const SERVICES: &[Column<ServiceRow>] = &[
    column("namespace", "NAMESPACE", Align::Left, Keep::Wide, |row, _| row.service.namespace.as_str().into()),
    column("name", "NAME", Align::Left, Keep::Always, |row, _| {
        name(&row.service.namespace, &row.service.name)
    }),
    column("vip", "VIP", Align::Left, Keep::Until(1), |row, _| row.service.vip.as_str().into()),
    column("ready", "READY", Align::Right, Keep::Always, |row, _| {
        let ready = ready(&row.service);
        Cell::from(format!("{ready}/{}", row.service.endpoints.len())).by(Key::Number(ready as u64))
    }),
    column("networks", "NETWORKS", Align::Left, Keep::Until(2), |row, _| {
        or_none(&join(row.service.networks.iter().map(|network| network.name.clone()))).into()
    }),
    column("ingress", "INGRESS", Align::Left, Keep::Shorten(12), |row, _| ingress(&row.service).into()),
    column("routes", "ROUTES", Align::Left, Keep::Shorten(20), |row, _| {
        join(row.service.routes.iter().map(|route| url(route, row.gateway))).into()
    }),
];

const ENDPOINTS: &[Column<ServiceEndpoint>] = &[
    column("task", "TASK", Align::Left, Keep::Always, |one, _| one.task.as_str().into()),
    column("slot", "SLOT", Align::Right, Keep::Until(2), |one, _| Cell::number(one.slot)),
    column("node", "NODE", Align::Left, Keep::Until(1), |one, _| one.node.as_str().into()),
    column("address", "ADDRESS", Align::Left, Keep::Always, |one, _| {
        or_none(if one.address.is_empty() { &one.node_address } else { &one.address }).into()
    }),
    column("ready", "READY", Align::Left, Keep::Always, |one, _| yes_no(one.ready).into()),
    column("ports", "HOST PORTS", Align::Left, Keep::Shorten(12), |one, _| host_ports(&one.ports).into()),
];

const NODES: &[Column<NetworkNode>] = &[
    column("name", "NODE", Align::Left, Keep::Always, |one, _| one.name.as_str().into()),
    column("address", "ADDRESS", Align::Left, Keep::Always, |one, _| or_none(&one.address).into()),
    column("subnet", "SUBNET", Align::Left, Keep::Always, |one, _| or_none(&one.subnet).into()),
    column("tasks", "TASKS", Align::Right, Keep::Until(1), |one, _| Cell::number(one.addresses)),
    column("status", "STATUS", Align::Left, Keep::Always, |one, _| match one.problem.as_str() {
        _ if one.down => "down".into(),
        "" if !one.unreachable_peers.is_empty() => "degraded".into(),
        "" => "ready".into(),
        problem => printable(problem).into(),
    }),
];

fn name(namespace: &str, name: &str) -> Cell {
    Cell::from(job_name(namespace, name)).by(Key::Word(name.to_owned()))
}

fn yes_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

fn labels(network: &Network) -> String {
    printable(&join(network.labels.iter().map(|(key, value)| format!("{key}={value}"))))
}

fn ready(service: &Service) -> usize {
    service.endpoints.iter().filter(|endpoint| endpoint.ready).count()
}

/// A published port as Docker writes it: `127.0.0.1:8080->80/tcp`.
pub(super) fn mapping(ip: &str, (published, container): (u32, u32), count: u32, udp: bool) -> String {
    let range =
        |first: u32| if count > 1 { format!("{first}-{}", first + count - 1) } else { first.to_string() };
    let outer = host_and_port(ip, &range(published));
    format!("{outer}->{}/{}", range(container), if udp { "udp" } else { "tcp" })
}

/// `10.0.0.1:80` or `[::1]:80`, or only the port if there is no host.
pub(crate) fn host_and_port(host: &str, port: &str) -> String {
    match host {
        "" => port.to_owned(),
        host if host.contains(':') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}

/// `*` for an empty address or host name, which means all.
pub(super) fn or_any(host: &str) -> &str {
    if host.is_empty() { "*" } else { host }
}

/// The ports that a task has on its own node.
pub(crate) fn host_ports(ports: &[TaskPort]) -> String {
    let published = ports.iter().filter(|port| port.host != 0);
    join(published.map(|port| mapping(&port.host_ip, (port.host, port.container), port.count, port.udp)))
}

/// A task's ingress ports, marked with `*` unless they have an address, and its host ports.
pub(crate) fn task_ports(ports: &[TaskPort]) -> String {
    let ingress = ports.iter().filter(|port| port.ingress != 0);
    let ingress = ingress
        .map(|port| mapping(or_any(&port.ingress_ip), (port.ingress, port.container), port.count, port.udp));
    join(ingress.chain(Some(host_ports(ports)).filter(|text| !text.is_empty())))
}

/// A service's ingress ports.
pub(crate) fn ingress(service: &Service) -> String {
    join(
        service
            .ingress
            .iter()
            .map(|port| mapping(&port.host_ip, (port.port, port.container), port.count, port.udp)),
    )
}

/// The scheme, host and port of a route.
pub(crate) fn origin(route: &HttpRoute, gateway: GatewayPorts) -> String {
    let (scheme, port, default) =
        if route.has_tls() { ("https", gateway.https, 443) } else { ("http", gateway.http, 80) };
    let port = if port == 0 || port == default { String::new() } else { format!(":{port}") };
    format!("{scheme}://{}{port}", or_any(&route.host))
}

pub(super) fn url(route: &HttpRoute, gateway: GatewayPorts) -> String {
    format!("{}{}", origin(route, gateway), route.path.trim_end_matches('/'))
}

/// A heading, and the labeled fields that have a value.
fn fields(heading: String, fields: &[(&str, String)]) -> String {
    let width = fields.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    let shown = fields.iter().filter(|(_, text)| !text.is_empty());
    shown.fold(heading, |out, (label, text)| format!("{out}\n{label:<width$}  {text}"))
}

pub(crate) fn network_details(network: &Network) -> String {
    let facts = [
        ("internal", yes_no(network.internal).to_owned()),
        ("labels", labels(network)),
        ("used by", or_none(&network.jobs.join(", "))),
    ];
    fields(format!("network {}/{}", network.namespace, network.name), &facts)
}

pub(crate) fn service_details(row: &ServiceRow, layout: &Layout, now: Timestamp) -> Result<String, String> {
    let service = &row.service;
    let mut facts = vec![("vip", service.vip.clone())];
    facts.extend(service.networks.iter().map(|network| match network.aliases.join(", ").as_str() {
        "" => ("network", network.name.clone()),
        aliases => ("network", format!("{}, also as {aliases}", network.name)),
    }));
    facts.push(("ingress", ingress(service)));
    facts.extend(service.routes.iter().map(|route| {
        let strip = if route.strip_prefix { ", without the prefix" } else { "" };
        ("route", format!("{}{} to port {}{strip}", url(route, row.gateway), route.qualifier(), route.port))
    }));
    if service.omitted_endpoints > 0 {
        facts
            .push(("omitted", format!("{} more endpoints; quorate ps lists all", service.omitted_endpoints)));
    }
    let ready = ready(service);
    let all = service.endpoints.len();
    let text =
        fields(format!("service {}/{} · {ready} of {all} ready", service.namespace, service.name), &facts);
    Ok(if all == 0 {
        text
    } else {
        format!("{text}\n\n{}", draw(ENDPOINTS, &service.endpoints, layout, now)?)
    })
}

pub(crate) fn settings(settings: &NetworkSettings) -> String {
    if !settings.is_enabled() {
        return "networking is off; to enable it: quorate network configure --mode overlay".to_owned();
    }
    let overlay = [
        ("tunnel", format!("{}, UDP port {}", settings.tunnel, settings.tunnel_port)),
        ("task range", format!("{}, a /{} per node", settings.task_range, settings.node_prefix)),
        ("service range", settings.service_range.clone()),
        ("mtu", settings.mtu.map_or_else(|| "automatic".to_owned(), |mtu| mtu.to_string())),
    ];
    let mut facts = if settings.is_overlay() { overlay.to_vec() } else { Vec::new() };
    facts.push(("gateway ports", format!("{} (HTTP), {} (HTTPS)", settings.http_port, settings.https_port)));
    facts.push(("dynamic ports", settings.dynamic_ports.clone()));
    facts.push(("open ports", settings.open_ports_or_default().to_owned()));
    if settings.is_overlay() {
        facts.extend(Restricted::ALL.map(|kind| (kind.description(), reach(settings, kind))));
    }
    fields(format!("networking · {}", settings.mode), &facts)
}

fn reach(settings: &NetworkSettings, kind: Restricted) -> String {
    match settings.allowed(kind) {
        _ if settings.allows_all(kind) => "open to all tasks".to_owned(),
        "none" => "closed to tasks".to_owned(),
        namespaces => format!("open to the tasks of {}", namespaces.replace(',', ", ")),
    }
}

/// The warnings about the settings, then those of the nodes that are up.
pub(crate) fn warnings(found: &GetNetworkSettingsResponse) -> Vec<String> {
    let reach = found.settings.as_ref().and_then(NetworkSettings::reach_warning);
    let of_overlay = found.warnings.iter().map(|warning| printable(warning));
    let of_nodes = found.nodes.iter().filter(|node| !node.down).flat_map(|node| {
        node.warnings.iter().map(|warning| format!("node {}: {}", node.name, printable(warning)))
    });
    reach.into_iter().chain(of_overlay).chain(of_nodes).map(|text| format!("warning: {text}")).collect()
}

pub(crate) fn nodes(nodes: &[NetworkNode], layout: &Layout, now: Timestamp) -> Result<String, String> {
    draw(NODES, nodes, layout, now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ingress_port_shows_its_address() {
        let port =
            |ip: &str| TaskPort { ingress: 8080, ingress_ip: ip.into(), container: 80, ..Default::default() };
        assert_eq!(task_ports(&[port(""), port("127.0.0.1")]), "*:8080->80/tcp, 127.0.0.1:8080->80/tcp");
    }

    #[test]
    fn a_url_has_the_gateways_port_unless_it_is_the_default() {
        let plain = HttpRoute { host: "a.example".into(), path: "/api".into(), ..HttpRoute::default() };
        let secure = HttpRoute { acme: true, ..plain.clone() };
        let urls = |http, https| [&plain, &secure].map(|route| url(route, GatewayPorts { http, https }));
        assert_eq!(urls(8080, 8443), ["http://a.example:8080/api", "https://a.example:8443/api"]);
        assert_eq!(urls(80, 443), ["http://a.example/api", "https://a.example/api"]);
        assert_eq!(urls(0, 0), urls(80, 443));
    }
}
