//! Stacks: their plans, services and addresses.

pub(crate) mod container;
pub(crate) mod contents;
pub(crate) mod event;
pub(crate) mod format;

use std::collections::BTreeMap;

use quorate_wire::api::job_spec::Kind;
use quorate_wire::api::{Job, JobStatus, PlanJobResponse, Service, StackAction, StackChange, Volume};
use serde::Serialize;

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
}

impl ServiceRow {
    pub(crate) fn new(ports: Vec<String>, job: Job) -> Self {
        Self { service: service_name(&job).to_owned(), status: status(&job), ports, job }
    }
}

/// The status of a job, with Compose's words for one that is up or has ended.
fn status(job: &Job) -> String {
    let counts = job.counts.unwrap_or_default();
    match job::status(job).as_str() {
        "active" => "running",
        "converging" | "deploy-failed" if counts.given_up >= counts.desired.max(1) => "exited",
        other => other,
    }
    .to_owned()
}

pub(crate) const SERVICES: &[Column<ServiceRow>] = &[
    column("service", "SERVICE", Align::Left, Keep::Always, |row, _| row.service.as_str().into()),
    column("job", "JOB", Align::Left, Keep::Until(2), |row, _| row.job.name.as_str().into()),
    column("status", "STATUS", Align::Left, Keep::Always, |row, _| {
        Cell::from(row.status.as_str()).tint(job::tint(&row.job))
    }),
    column("tasks", "TASKS", Align::Left, Keep::Shorten(14), |row, _| job::tasks(&row.job).into()),
    column("version", "VER", Align::Right, Keep::Until(3), |row, _| Cell::number(row.job.version)),
    column("image", "IMAGE", Align::Left, Keep::Shorten(12), |row, _| job::image(&row.job).into()),
    column("ports", "PORTS", Align::Left, Keep::Shorten(20), |row, _| or_none(&row.ports.join(", ")).into()),
];

/// A row of `compose ls`.
#[derive(Serialize)]
pub(crate) struct StackRow {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The number of services with each status.
    services: BTreeMap<String, u32>,
    /// The number of containers in each of Docker's states.
    #[serde(skip)]
    containers: BTreeMap<&'static str, u32>,
}

impl StackRow {
    /// An item of `docker compose ls --all --format json`. The cluster does not know the files.
    pub(crate) fn as_project(&self) -> serde_json::Value {
        let states: Vec<_> =
            self.containers.iter().map(|(state, count)| format!("{state}({count})")).collect();
        serde_json::json!({
            "Name": self.name,
            "Namespace": self.namespace,
            "Status": states.join(", "),
            "ConfigFiles": "",
        })
    }
}

pub(crate) const STACKS: &[Column<StackRow>] = &[
    column("name", "STACK", Align::Left, Keep::Always, |row, _| job_name(&row.namespace, &row.name).into()),
    column("services", "SERVICES", Align::Left, Keep::Always, |row, _| {
        row.services
            .iter()
            .map(|(status, count)| format!("{count} {status}"))
            .collect::<Vec<_>>()
            .join(", ")
            .into()
    }),
];

/// Groups jobs by stack.
pub(crate) fn stacks(jobs: &[Job]) -> Vec<StackRow> {
    let mut all = BTreeMap::new();
    for job in jobs.iter().filter(|job| !stack_name(job).is_empty() && !is_one_off(job)) {
        let row = all.entry((&job.namespace, stack_name(job))).or_insert_with(|| StackRow {
            namespace: job.namespace.clone(),
            name: stack_name(job).to_owned(),
            services: BTreeMap::new(),
            containers: BTreeMap::new(),
        });
        *row.services.entry(status(job)).or_default() += 1;
        for (state, count) in container_counts(job).into_iter().filter(|(_, count)| *count > 0) {
            *row.containers.entry(state).or_default() += count;
        }
    }
    all.into_values().collect()
}

/// The replicas of a job, by Docker's states.
fn container_counts(job: &Job) -> [(&'static str, u32); 4] {
    let counts = job.counts.unwrap_or_default();
    let stopped = match job.spec.as_ref().and_then(|spec| spec.kind.as_ref()) {
        Some(Kind::Service(service)) if job.status() == JobStatus::Stopped => service.replicas,
        _ => 0,
    };
    [
        ("created", counts.pending + counts.starting),
        ("exited", counts.given_up + counts.succeeded + stopped),
        ("running", counts.running + counts.outdated),
        ("unknown", counts.unknown),
    ]
}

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
    let Volume { name, node, path, .. } = volume;
    printable(&match (node.as_str(), path.as_str()) {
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
            lines.extend(super::plan::diff(&plan.diff, style));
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
