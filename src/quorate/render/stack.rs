//! Stacks: their plans, services and addresses.

pub(crate) mod backup;
pub(crate) mod container;
pub(crate) mod contents;
pub(crate) mod event;
pub(crate) mod format;
pub(crate) mod keys;
pub(crate) mod revision;
pub(crate) mod status;

use std::collections::BTreeMap;

use quorate_wire::api::{
    Job, PlanJobResponse, Service, StackAction, StackChange, StackCondition, StackServiceStatus, StackStatus,
    Volume,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::job;
use super::network::{GatewayPorts, mapping, or_any, origin};
use super::style::{Style, Tint};
use super::table::{Align, Cell, Column, Keep, column};
use super::words::{job_name, or_none, printable};

/// The stack of a job, or an empty string.
pub(crate) fn stack_name(job: &Job) -> &str {
    job.spec.as_ref().and_then(|spec| spec.job_options.as_ref()).map_or("", |options| &options.stack)
}

/// The name of a job's service in the Compose file.
pub(crate) fn service_name(job: &Job) -> &str {
    job.spec.as_ref().and_then(|spec| spec.labels.get(quorate_compose::SERVICE_LABEL)).unwrap_or(&job.name)
}

/// Whether the job is a command of `compose run`, and not a service.
pub(crate) fn is_one_off(job: &Job) -> bool {
    job.spec
        .as_ref()
        .and_then(|spec| spec.task_options.as_ref())
        .is_some_and(|options| options.one_off.is_some())
}

/// A row of `compose ps`.
#[derive(Serialize)]
pub(crate) struct ServiceRow {
    service: String,
    status: String,
    ports: Vec<String>,
    pub(crate) job: Job,
    #[serde(skip)]
    reported: StackServiceStatus,
}

impl ServiceRow {
    pub(crate) fn new(reported: &StackServiceStatus, ports: Vec<String>, job: Job) -> Self {
        Self {
            service: reported.name.clone(),
            status: reported.status.clone(),
            ports,
            job,
            reported: reported.clone(),
        }
    }
}

pub(crate) const SERVICES: &[Column<ServiceRow>] = &[
    column("service", "SERVICE", Align::Left, Keep::Always, |row, _| row.service.as_str().into()),
    column("job", "JOB", Align::Left, Keep::Until(2), |row, _| row.job.name.as_str().into()),
    column("status", "STATUS", Align::Left, Keep::Always, |row, _| {
        Cell::from(row.status.as_str()).tint(status::verdict_tint(row.reported.verdict()))
    }),
    column("tasks", "TASKS", Align::Left, Keep::Shorten(14), |row, _| {
        job::tasks(&Job { counts: row.reported.counts, ..row.job.clone() }).into()
    }),
    column("version", "VER", Align::Right, Keep::Until(3), |row, _| Cell::number(row.job.version)),
    column("image", "IMAGE", Align::Left, Keep::Shorten(12), |row, _| or_none(&row.reported.image).into()),
    column("ports", "PORTS", Align::Left, Keep::Shorten(20), |row, _| or_none(&row.ports.join(", ")).into()),
];

/// An item of `compose ls -o json`.
#[derive(Serialize)]
pub(crate) struct StackItem<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    /// The number of services with each status.
    services: &'a BTreeMap<String, u32>,
    health: &'static str,
    revision: u64,
    conditions: &'a [StackCondition],
}

impl<'a> From<&'a StackStatus> for StackItem<'a> {
    fn from(stack: &'a StackStatus) -> Self {
        Self {
            namespace: &stack.namespace,
            name: &stack.name,
            services: &stack.service_counts,
            health: status::health(stack.health()),
            revision: stack.revision,
            conditions: &stack.conditions,
        }
    }
}

/// An item of `docker compose ls --all --format json`. The files are on no path of this machine.
pub(crate) fn as_project(stack: &StackStatus) -> Value {
    let states: Vec<_> =
        stack.container_counts.iter().map(|(state, count)| format!("{state}({count})")).collect();
    json!({
        "Name": stack.name,
        "Namespace": stack.namespace,
        "Status": states.join(", "),
        "Health": status::health(stack.health()),
        "ConfigFiles": "",
    })
}

pub(crate) const STACKS: &[Column<StackStatus>] = &[
    column("name", "STACK", Align::Left, Keep::Always, |stack, _| {
        job_name(&stack.namespace, &stack.name).into()
    }),
    column("services", "SERVICES", Align::Left, Keep::Always, |stack, _| {
        let counts = stack.service_counts.iter().map(|(status, count)| format!("{count} {status}"));
        counts.collect::<Vec<_>>().join(", ").into()
    }),
    column("health", "HEALTH", Align::Left, Keep::Always, |stack, _| {
        Cell::from(status::health(stack.health())).tint(status::health_tint(stack.health()))
    }),
    column("condition", "CONDITION", Align::Left, Keep::Shorten(20), |stack, _| {
        or_none(&status::worst(stack)).into()
    }),
];

/// A service's ingress ports, host ports and routes. `*` stands for every node.
pub(crate) fn published(service: &Service, gateway: GatewayPorts) -> Vec<String> {
    let mut all = Vec::new();
    for port in &service.ingress {
        all.push(mapping(or_any(&port.host_ip), (port.port, port.container), port.count, port.udp));
    }
    for endpoint in &service.endpoints {
        let direct =
            endpoint.ports.iter().filter(|port| !service.ingress.iter().any(|one| one.name == port.name));
        for port in direct.filter(|port| port.host != 0) {
            let host = if port.host_ip.is_empty() { &endpoint.node } else { &port.host_ip };
            all.push(mapping(host, (port.host, port.container), port.count, port.udp));
        }
    }
    all.extend(service.routes.iter().map(|route| format!("{}{}", origin(route, gateway), route.path)));
    all
}

pub(crate) fn volume_location(volume: &Volume) -> String {
    let Volume { name, node, path, location, .. } = volume;
    printable(&match (node.as_str(), path.as_str()) {
        ("", _) if !location.is_empty() => location.clone(),
        _ if !location.is_empty() => format!("{location} on {node}"),
        ("", _) => format!("volume {name}"),
        (_, "") => format!("volume {name} on {node}"),
        _ => format!("volume {name} on {node} at {path}"),
    })
}

/// A summary line, then each object that changes.
pub(crate) fn plan(stack: &str, changes: &[StackChange], style: Style) -> String {
    use StackAction::{Create, Orphan, Remove, Unchanged, Unspecified, Update};
    let count = |action| changes.iter().filter(|change| change.action() == action).count();
    let totals =
        [(Create, "to create"), (Update, "to update"), (Remove, "to remove"), (Unchanged, "unchanged")];
    let totals = totals.into_iter().filter(|(action, _)| count(*action) > 0);
    let totals: Vec<String> = totals.map(|(action, what)| format!("{} {what}", count(action))).collect();
    let same = if count(Create) + count(Update) + count(Remove) == 0 { "no changes, " } else { "" };
    let mut lines = vec![format!("stack {stack}: {same}{}", totals.join(", "))];
    let shown =
        || changes.iter().filter(|change| change.action() != Unchanged || !change.warnings.is_empty());
    let width = shown().map(|change| change.name.len()).max().unwrap_or(0);
    for change in shown() {
        let (sign, tint) = match change.action() {
            Create => ("+", Tint::Good),
            Update => ("~", Tint::Warn),
            Remove => ("-", Tint::Bad),
            Orphan => ("?", Tint::Warn),
            Unchanged | Unspecified => ("=", Tint::None),
        };
        let effect = match &change.plan {
            Some(plan) => effects(plan),
            None if change.action() == Orphan => {
                "no longer in the file; compose up --remove-orphans removes it".into()
            }
            None => String::new(),
        };
        let line =
            format!("{} {:<7}  {:<width$}  {effect}", style.tint(tint, sign), change.kind, change.name);
        lines.push(line.trim_end().to_owned());
        let plan = change.plan.clone().unwrap_or_default();
        if change.action() == Update {
            lines.extend(super::plan::planned_diff(&plan, style));
        }
        let unplaced = style.tint(Tint::Bad, "unplaced:");
        let warning = style.tint(Tint::Warn, "warning:");
        lines.extend(
            plan.failures.iter().map(|failure| format!("  {unplaced} {}", printable(&failure.summary))),
        );
        lines.extend(
            change
                .warnings
                .iter()
                .chain(&plan.warnings)
                .map(|text| format!("  {warning} {}", printable(text))),
        );
    }
    lines.join("\n")
}

fn effects(plan: &PlanJobResponse) -> String {
    let counts =
        [(plan.creates, "create"), (plan.replaces, "replace"), (plan.stops, "stop"), (plan.keeps, "keep")];
    let parts =
        counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{what} {count}"));
    format!("tasks: {}", or_none(&parts.collect::<Vec<_>>().join(", ")))
}
