//! Decides whether a restarted service is as healthy as it was. Pure.

use quorate_wire::api::{Task, TaskState};
use semver::Version;
use serde::{Deserialize, Serialize};

use super::survey::Service;
use crate::commands::cluster::upgrade::observe::Cluster;
use crate::commands::cluster::upgrade::plan::Member;
use crate::render::words::job_name;

/// A service's health before its restart. Its machine stores this, so that a later run applies the same standard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Baseline {
    pub(super) cluster_version: u32,
    pub(super) tasks: Vec<ReadyTask>,
    /// The kinds of its node's conditions.
    conditions: Vec<String>,
    /// The names of the checks of `doctor` that did not fail.
    pub(super) checks: Vec<String>,
    /// Set before the installation, in case a reboot starts the new version. Void while this version still runs.
    pub(super) unless_running: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReadyTask {
    id: String,
    pub(super) namespace: String,
    pub(super) job: String,
    job_version: u32,
    slot: u32,
    restarts: u32,
}

/// What has become of a task that was ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It runs on, has finished, or was stopped or updated on purpose.
    Unharmed,
    /// It is ready again, or its replacement is.
    Restarted,
    NotReady,
}

fn is_wanted(task: &Task) -> bool {
    task.desired_state() <= TaskState::Running && task.state() <= TaskState::Running
}

fn is_serving(task: &Task) -> bool {
    is_wanted(task) && task.ready && !task.node_down && !task.runtime_down
}

impl Baseline {
    /// `tasks` are those of the service's node.
    pub(super) fn new(service: &Service, cluster: &Cluster, tasks: &[Task], checks: Vec<String>) -> Self {
        let ready = tasks.iter().filter(|task| is_serving(task)).map(|task| ReadyTask {
            id: task.id.clone(),
            namespace: task.namespace.clone(),
            job: task.job.clone(),
            job_version: task.job_version,
            slot: task.slot,
            restarts: task.restarts,
        });
        Self {
            cluster_version: cluster.version(),
            tasks: ready.collect(),
            conditions: conditions(service, cluster),
            checks,
            unless_running: None,
        }
    }

    /// What the cluster shows to be wrong with `service`.
    pub(super) fn problems(
        &self,
        service: &Service,
        cluster: &Cluster,
        tasks: &[Task],
        target: &Version,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        for member in cluster.members.iter().filter(|member| service.runs(member)) {
            problems.extend(member.complaint());
            if member.is_older_than(target) {
                problems.push(format!(
                    "{} {} has not reported version {target}",
                    member.role.as_str(),
                    member.name
                ));
            }
        }
        let new = conditions(service, cluster).into_iter().filter(|kind| !self.conditions.contains(kind));
        problems.extend(new.map(|kind| format!("the node has the condition {kind}")));
        problems.extend(
            self.tasks_that_are(Fate::NotReady, tasks).iter().map(|task| format!("{task} is not ready")),
        );
        problems
    }

    pub(super) fn tasks_that_are(&self, fate: Fate, now: &[Task]) -> Vec<String> {
        let tasks = self.tasks.iter().filter(|task| task.fate(now) == fate);
        tasks.map(|task| format!("task {} of {}", task.id, job_name(&task.namespace, &task.job))).collect()
    }
}

fn conditions(service: &Service, cluster: &Cluster) -> Vec<String> {
    let node = service.agent.as_deref().and_then(|name| cluster.node(name));
    node.iter().flat_map(|node| &node.conditions).map(|condition| condition.kind.clone()).collect()
}

impl ReadyTask {
    /// If not, its fate depends on its job's tasks on other nodes.
    pub(super) fn is_still_wanted(&self, now: &[Task]) -> bool {
        now.iter().any(|task| task.id == self.id && is_wanted(task))
    }

    pub(super) fn fate(&self, now: &[Task]) -> Fate {
        let own = now.iter().find(|task| task.id == self.id);
        if let Some(own) = own.filter(|own| is_wanted(own)) {
            return match () {
                () if !is_serving(own) => Fate::NotReady,
                () if own.restarts > self.restarts => Fate::Restarted,
                () => Fate::Unharmed,
            };
        }
        let has_same_slot =
            |task: &Task| task.namespace == self.namespace && task.job == self.job && task.slot == self.slot;
        let successors = now.iter().filter(|task| has_same_slot(task) && is_wanted(task));
        match successors.max_by_key(|task| is_serving(task)) {
            Some(next) if !is_serving(next) => Fate::NotReady,
            Some(next) if next.job_version == self.job_version => Fate::Restarted,
            None if own.is_some_and(|own| own.state() == TaskState::Failed) => Fate::NotReady,
            _ => Fate::Unharmed,
        }
    }
}

/// The unhealthy manager on another machine that explains why this check of `doctor` fails for `service`.
pub(super) fn lost_peer<'a>(check: &str, service: &Service, members: &'a [Member]) -> Option<&'a Member> {
    let name = check.strip_prefix("manager ")?;
    let peer = members.iter().find(|member| member.is_manager() && member.name == name)?;
    (peer.problem.is_some() && !service.runs(peer)).then_some(peer)
}

/// What the machine shows to be wrong with a service, which it described as `earlier` some seconds ago.
pub(super) fn process_problem(earlier: &Service, now: &Service, target: &Version) -> Option<String> {
    if !now.has_reached(target) {
        return Some(format!("{} is not running {target}", now.unit));
    }
    if now.pid != earlier.pid {
        return Some(format!("{} keeps restarting", now.unit));
    }
    let outdated = now.network_daemon.as_ref().filter(|version| *version != target);
    outdated.map(|version| format!("the network daemon still runs {version}"))
}
