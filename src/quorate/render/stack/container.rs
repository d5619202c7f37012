//! Tasks in the terms of Docker Compose, which knows only containers.

use std::time::Duration;

use clap::ValueEnum;
use quorate_base::Timestamp;
use quorate_wire::api::{Job, Task, TaskHealth, TaskState};
use quorate_wire::common::{Suspension, TaskPort, moment};
use serde::Serialize;

use super::stack_name;
use crate::render::words::shortened;
use crate::render::{job, network, task};

/// The length of a shortened container or image ID.
pub(crate) const SHORT_ID: usize = 12;
/// The length of a shortened command.
const SHORT_COMMAND: usize = 20;
/// Docker's way to say "every address".
const ANY_ADDRESS: &str = "0.0.0.0";

/// The container of one replica of a service.
#[derive(Clone, Debug)]
pub(crate) struct Container {
    pub(crate) stack: String,
    pub(crate) service: String,
    /// Empty if it is not known.
    pub(crate) image: String,
    /// Empty if it is the image's, or not known.
    command: String,
    /// Its name in the job of the service whose network it shares. Empty for a main container.
    pub(crate) guest: String,
    pub(crate) task: Task,
}

/// Docker's states of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Created,
    Running,
    Restarting,
    Exited,
    Dead,
    // Not Docker's: the node or its engine does not respond.
    Unknown,
    Paused,
    // A task is never in this one.
    Removing,
}

/// A port on a node that leads to a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Publisher {
    #[serde(rename = "URL")]
    pub(crate) address: String,
    pub(crate) target_port: u32,
    pub(crate) published_port: u32,
    pub(crate) protocol: &'static str,
    /// Whether only the task's own node has the port, on all its addresses.
    #[serde(skip)]
    pub(crate) needs_node_address: bool,
}

/// A row of `compose ps --format`, with Docker Compose's field names.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Summary {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    names: String,
    image: String,
    command: String,
    project: String,
    service: String,
    created_at: String,
    running_for: String,
    state: Option<State>,
    status: String,
    health: String,
    /// `None` if it has ended without one.
    exit_code: Option<i32>,
    ports: String,
    publishers: Vec<Publisher>,
    networks: String,
    pub(crate) task: String,
    node: String,
}

/// The tasks of a job that stand for its containers: the active ones, and the last one of each slot that has none.
pub(crate) fn current(mut tasks: Vec<Task>) -> Vec<Task> {
    // In each slot, the one to keep first: active before ended, then newest first.
    tasks.sort_by_key(|one| (one.slot, task::is_ended(one), std::cmp::Reverse(task::number(one))));
    tasks.dedup_by(|later, first| later.slot == first.slot && task::is_ended(later));
    tasks.retain(|one| !task::is_ended(one) || one.desired_state() != TaskState::Remove);
    tasks
}

/// The task as it would be with only this container. An empty name means the main one.
pub(crate) fn narrow(mut task: Task, container: &str) -> Task {
    let Some(own) = task.containers.iter().find(|one| one.name == container).cloned() else {
        if task.suspension() == Suspension::Stopped && !task::is_ended(&task) {
            task.set_state(TaskState::Shutdown);
        }
        return task;
    };
    let state = match own.state.as_str() {
        _ if task::is_ended(&task) => task.state(),
        "running" | "paused" | "restarting" => TaskState::Running,
        "stopped" | "shutdown" => TaskState::Shutdown,
        "complete" => TaskState::Complete,
        "failed" => TaskState::Failed,
        "rejected" => TaskState::Rejected,
        _ => task.state().min(TaskState::Starting),
    };
    let suspension = if own.state == "paused" { Suspension::Paused } else { Suspension::Unspecified };
    Task {
        state: state.into(),
        suspension: suspension.into(),
        running_since: task.running_since.or(task.state_time).filter(|_| own.state != "restarting"),
        ready: own.ready,
        restarts: own.restarts,
        exit_code: own.exit_code,
        reason: own.reason,
        // These describe the main container.
        health: TaskHealth::Unspecified.into(),
        events: Vec::new(),
        ports: Vec::new(),
        ..task
    }
}

impl Container {
    /// The job has only its latest spec, which says nothing about an outdated task.
    pub(crate) fn of_service(job: &Job, service: &str, guest: &str, task: Task) -> Self {
        let is_outdated =
            task.job_version != job.version && job.counts.is_some_and(|counts| counts.outdated > 0);
        let of_guest = job.spec.as_ref().and_then(|spec| spec.containers.get(guest));
        let spec = of_guest.or_else(|| job::main_container(job)).filter(|_| !is_outdated);
        let words = spec.into_iter().flat_map(|spec| spec.command.iter().chain(&spec.args));
        let quoted = |word: &String| if word.contains(' ') { format!("'{word}'") } else { word.clone() };
        Self {
            stack: stack_name(job).to_owned(),
            service: service.to_owned(),
            image: spec.map(|spec| spec.image.clone()).unwrap_or_default(),
            command: words.map(quoted).collect::<Vec<_>>().join(" "),
            guest: guest.to_owned(),
            task: narrow(task, guest),
        }
    }

    /// The number of the replica, from 1.
    pub(crate) fn index(&self) -> u32 {
        self.task.slot.saturating_add(1)
    }

    /// The engine's ID. A task reports only that of its main container, and only once it has started.
    pub(crate) fn id(&self) -> &str {
        if self.guest.is_empty() { &self.task.instance } else { "" }
    }

    /// `PROJECT-SERVICE-INDEX`
    pub(crate) fn name(&self) -> String {
        if self.guest.is_empty() {
            format!("{}-{}", self.task.job, self.index())
        } else {
            format!("{}-{}-{}", self.stack, self.service, self.index())
        }
    }

    pub(crate) fn state(&self) -> State {
        match self.task.state() {
            _ if task::is_unknown(&self.task) => State::Unknown,
            TaskState::Running if self.task.suspension() == Suspension::Paused => State::Paused,
            _ if task::is_restarting(&self.task) => State::Restarting,
            TaskState::Running => State::Running,
            TaskState::Rejected | TaskState::Orphaned => State::Dead,
            _ if task::is_ended(&self.task) => State::Exited,
            _ => State::Created,
        }
    }

    /// One for each port number, by port in the container.
    pub(crate) fn publishers(&self) -> Vec<Publisher> {
        let mut all: Vec<Publisher> = self.task.ports.iter().flat_map(publishers).collect();
        all.sort_by_key(|one| (one.target_port, one.protocol, one.published_port));
        all
    }

    pub(crate) fn summary(&self, is_whole: bool, now: Timestamp) -> Summary {
        let task = &self.task;
        let created = task.create_time.as_ref().map_or(now, moment);
        let is_over = matches!(self.state(), State::Exited | State::Dead | State::Restarting);
        let command = if is_whole { self.command.clone() } else { shortened(&self.command, SHORT_COMMAND) };
        Summary {
            id: self.id().chars().take(if is_whole { usize::MAX } else { SHORT_ID }).collect(),
            name: self.name(),
            names: self.name(),
            image: self.image.clone(),
            command: format!("{command:?}"),
            project: self.stack.clone(),
            service: self.service.clone(),
            created_at: format!("{} +0000 UTC", date_and_time(created).split('.').next().unwrap_or_default()),
            running_for: format!("{} ago", spoken(now.since(created))),
            state: Some(self.state()),
            status: self.status(now),
            health: task::health(task),
            exit_code: if is_over { task.exit_code } else { Some(0) },
            ports: self.task.ports.iter().filter_map(mapping).collect::<Vec<_>>().join(", "),
            publishers: self.publishers(),
            networks: task.networks.join(","),
            task: task.id.clone(),
            node: task.node.clone(),
        }
    }

    /// `Up 5 minutes (healthy)`
    fn status(&self, now: Timestamp) -> String {
        let task = &self.task;
        let since = |time: Option<&pbjson_types::Timestamp>| spoken(now.since(time.map_or(now, moment)));
        let code = task.exit_code.map(|code| format!(" ({code})")).unwrap_or_default();
        let health = match task.health() {
            TaskHealth::Unspecified => "",
            TaskHealth::Starting => " (health: starting)",
            TaskHealth::Healthy => " (healthy)",
            TaskHealth::Unhealthy => " (unhealthy)",
        };
        match self.state() {
            State::Running => format!("Up {}{health}", since(task.running_since.as_ref())),
            State::Restarting => format!("Restarting{code}"),
            State::Exited => format!("Exited{code} {} ago", since(task.state_time.as_ref())),
            State::Created => "Created".to_owned(),
            State::Dead => "Dead".to_owned(),
            State::Paused => format!("Up {} (Paused)", since(task.running_since.as_ref())),
            State::Unknown | State::Removing => "Unknown".to_owned(),
        }
    }
}

/// The address and first number under which a port is published. In bridge mode, the host port of an ingress port is
/// only the proxy's way to the task.
fn outer(port: &TaskPort) -> Option<(&str, u32)> {
    let (address, first) =
        if port.ingress == 0 { (&port.host_ip, port.host) } else { (&port.ingress_ip, port.ingress) };
    (first != 0).then_some((if address.is_empty() { ANY_ADDRESS } else { address.as_str() }, first))
}

fn mapping(port: &TaskPort) -> Option<String> {
    let (address, first) = outer(port)?;
    Some(network::mapping(address, (first, port.container), port.count, port.udp))
}

fn publishers(port: &TaskPort) -> Vec<Publisher> {
    let Some((address, first)) = outer(port) else { return Vec::new() };
    let publisher = |offset| Publisher {
        address: address.to_owned(),
        target_port: port.container + offset,
        published_port: first + offset,
        protocol: if port.udp { "udp" } else { "tcp" },
        needs_node_address: port.ingress == 0 && address == ANY_ADDRESS,
    };
    (0..port.count.max(1)).map(publisher).collect()
}

/// `2026-01-31 08:00:00.250`, in UTC.
pub(super) fn date_and_time(time: Timestamp) -> String {
    time.to_string().trim_end_matches('Z').replace('T', " ")
}

/// A duration in the largest unit of which it has at least two: `90 seconds`, `3 hours`.
pub(super) fn spoken(span: Duration) -> String {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes"), (1, "seconds")];
    let counts = units.map(|(seconds, unit)| (span.as_secs() / seconds, unit));
    let fitting = counts.into_iter().find(|(count, _)| *count >= 2);
    fitting.map_or_else(|| "1 second".to_owned(), |(count, unit)| format!("{count} {unit}"))
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_wire::api::TaskCounts;

    use super::*;
    use crate::render::job::tests::service;
    use crate::render::task::tests::{NOW, task};

    pub(in crate::render) fn container(task: Task) -> Container {
        Container::of_service(&service("web", TaskCounts::default()), "web", "", task)
    }

    #[test]
    fn a_slot_shows_its_active_tasks_or_else_its_last_one() {
        use TaskState::{Failed, Running, Shutdown, Starting};
        let scaled_away = Task { desired_state: TaskState::Remove.into(), ..task(7, 2, Shutdown) };
        let tasks = vec![
            task(1, 0, Running),
            task(2, 0, Failed),
            task(3, 0, Starting),
            task(4, 1, Failed),
            task(10, 1, Shutdown),
            scaled_away,
        ];
        assert_eq!(
            current(tasks).iter().map(|task| task.id.as_str()).collect::<Vec<_>>(),
            ["t3", "t1", "t10"]
        );
    }

    #[test]
    fn neither_a_lost_task_nor_a_missing_exit_code_passes_for_success() {
        let lost = container(Task { node_down: true, ..task(1, 0, TaskState::Running) }).summary(false, NOW);
        assert_eq!((lost.state, lost.status.as_str()), (Some(State::Unknown), "Unknown"));
        let rejected =
            container(Task { exit_code: None, ..task(1, 0, TaskState::Rejected) }).summary(false, NOW);
        assert_eq!((rejected.state, rejected.exit_code), (Some(State::Dead), None));
        let failed =
            container(Task { exit_code: Some(3), ..task(1, 1, TaskState::Failed) }).summary(false, NOW);
        assert_eq!((failed.name.as_str(), failed.exit_code), ("web-2", Some(3)));
        assert!(failed.status.starts_with("Exited (3) "), "{}", failed.status);
    }

    #[test]
    fn ports_are_published_under_their_own_addresses() {
        let port = |container| TaskPort { container, count: 1, ..TaskPort::default() };
        let ports = vec![
            TaskPort { ingress: 8080, ingress_ip: "::1".into(), host: 30_001, ..port(80) },
            TaskPort { host: 5300, count: 2, udp: true, ..port(53) },
            port(9),
        ];
        let summary = container(Task { ports, ..task(1, 0, TaskState::Running) }).summary(false, NOW);
        assert_eq!(summary.ports, "[::1]:8080->80/tcp, 0.0.0.0:5300-5301->53-54/udp");
        let found = summary
            .publishers
            .iter()
            .map(|one| (one.target_port, one.published_port, one.needs_node_address));
        assert_eq!(found.collect::<Vec<_>>(), [(53, 5300, true), (54, 5301, true), (80, 8080, false)]);
    }
}
