//! The gateway's routes and certificates.

use quorate_base::Timestamp;
use quorate_wire::api::{ConditionSeverity, GatewayRoute, HostCertificate, StackCondition};
use quorate_wire::common::moment;

use super::network::{GatewayPorts, url};
use super::stack::status::condition_lines;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::words::{age, job_name, or_none, printable};

const ROUTE_COLUMNS: &[Column<(GatewayRoute, GatewayPorts)>] = &[
    column("route", "ROUTE", Align::Left, Keep::Always, |(one, gateway), _| route_url(one, *gateway).into()),
    column("job", "JOB", Align::Left, Keep::Always, |(one, _), _| job_name(&one.namespace, &one.job).into()),
    column("port", "PORT", Align::Right, Keep::Until(2), |(one, _), _| match port(one) {
        0 => or_none("").into(),
        port => Cell::number(port),
    }),
    column("ready", "READY", Align::Right, Keep::Always, |(one, _), _| match port(one) {
        0 => or_none("").into(),
        _ => Cell::number(one.ready_tasks),
    }),
    column("state", "STATE", Align::Left, Keep::Always, |(one, _), _| state(one).into()),
    column("rules", "RULES", Align::Left, Keep::Shorten(20), |(one, _), _| or_none(&rules(one)).into()),
];

/// The table, and below it each problem in full.
pub(crate) fn routes(
    all: &[GatewayRoute],
    of_cluster: &[StackCondition],
    total: u32,
    gateway: GatewayPorts,
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    if total == 0 {
        return Ok("no job has a route".to_owned());
    }
    let problems = all.iter().filter(|one| !one.problem.is_empty());
    let rows: Vec<_> = all.iter().map(|one| (one.clone(), gateway)).collect();
    let mut parts = vec![draw(ROUTE_COLUMNS, &rows, layout, now)?];
    parts.extend(problems.map(|one| format!("{}: {}", route_url(one, gateway), printable(&one.problem))));
    parts.extend(of_cluster.iter().map(|one| condition_lines(one, layout.style).join("\n")));
    if all.len() < total as usize {
        parts.push(format!("showing {} of {total} routes; narrow the list with --namespace", all.len()));
    }
    Ok(parts.join("\n\n"))
}

pub(crate) fn route_url(one: &GatewayRoute, gateway: GatewayPorts) -> String {
    one.route.as_ref().map(|route| url(route, gateway) + &printable(&route.qualifier())).unwrap_or_default()
}

fn state(one: &GatewayRoute) -> &'static str {
    match one.severity() {
        ConditionSeverity::Down => "down",
        ConditionSeverity::Degraded => "degraded",
        ConditionSeverity::Pending => "pending",
        ConditionSeverity::Warning | ConditionSeverity::Unspecified => "ok",
    }
}

fn port(one: &GatewayRoute) -> u32 {
    one.route.as_ref().map_or(0, |route| route.port)
}

/// What the gateway does with a request, in order.
fn rules(one: &GatewayRoute) -> String {
    let Some(route) = &one.route else { return String::new() };
    let mut names: Vec<&str> = route.rules.iter().flat_map(|rule| rule.kinds()).collect();
    names.extend(route.strip_prefix.then_some("stripPrefix"));
    names.extend(route.sticky.is_some().then_some("sticky"));
    names.join(", ")
}

const COLUMNS: &[Column<HostCertificate>] = &[
    column("host", "HOST", Align::Left, Keep::Always, |one, _| host(one).into()),
    column("job", "JOB", Align::Left, Keep::Until(2), |one, _| job_name(&one.namespace, &one.job).into()),
    column("source", "SOURCE", Align::Left, Keep::Until(1), |one, _| match one.secret.as_str() {
        "" if one.acme_name.starts_with('*') => format!("acme {}", one.acme_name).into(),
        "" => "acme".into(),
        name => format!("secret {name}").into(),
    }),
    column("state", "STATE", Align::Left, Keep::Always, |one, _| one.state.as_str().into()),
    column("expires", "EXPIRES IN", Align::Right, Keep::Always, |one, now| {
        left(one.expire_time.as_ref(), now)
    }),
    column("order", "NEXT ORDER", Align::Right, Keep::Until(3), |one, now| {
        left(one.renew_time.as_ref(), now)
    }),
];

/// The table, and below it each problem in full.
pub(crate) fn certificates(
    all: &[HostCertificate],
    layout: &Layout,
    now: Timestamp,
) -> Result<String, String> {
    if all.is_empty() {
        return Ok("no route uses TLS".to_owned());
    }
    let problems = all.iter().filter(|one| !one.message.is_empty());
    let mut parts = vec![draw(COLUMNS, all, layout, now)?];
    parts.extend(problems.map(|one| format!("{}: {}", host(one), printable(&one.message))));
    Ok(parts.join("\n\n"))
}

fn host(certificate: &HostCertificate) -> &str {
    if certificate.host.is_empty() { "*" } else { &certificate.host }
}

fn left(until: Option<&pbjson_types::Timestamp>, now: Timestamp) -> Cell {
    or_none(&until.map(|until| age(moment(until).since(now))).unwrap_or_default()).into()
}
