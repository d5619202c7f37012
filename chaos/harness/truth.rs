//! Ground truth: what is running according to the kernel and the Docker engine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use quorate_wire::api::{JobSpec, Task, TaskState};
use quorate_wire::common::Runtime;

use crate::check::tasks::{InstanceFact, TaskFact};
use crate::harness::bed::engine::Socket;
use crate::harness::clients::docker;
use crate::harness::system::procfs::{began, pids};
use crate::harness::system::sweep::container_prefix;

/// Environment variable that tags a process with its run directory.
const MARK: &str = "CHAOS_RUN";

/// A task's parsed `instance` field.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Instance<'a> {
    /// A process: its pid and its start time in clock ticks since boot.
    Process(u32, &'a str),
    /// A container's id.
    Container(&'a str),
    /// A simulated task.
    Fake,
}

impl<'a> Instance<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        if text.starts_with("fake:") {
            return Some(Self::Fake);
        }
        match text.split_once(':') {
            Some((pid, began)) => Some(Self::Process(pid.parse().ok()?, began)),
            None if text.len() >= 12 && text.chars().all(|c| c.is_ascii_hexdigit()) => {
                Some(Self::Container(text))
            }
            None => None,
        }
    }
}

/// A task as the checkers compare it.
pub fn fact(task: &Task) -> TaskFact {
    let running = i32::from(TaskState::Running);
    TaskFact {
        id: task.id.clone(),
        label: format!("{}[{}]", task.job, task.slot),
        node: task.node.clone(),
        instance: task.instance.clone(),
        restarts: task.restarts,
        running: task.state == running && task.desired_state == running,
    }
}

/// Looks up the tasks' instances in the kernel or the engine, skipping fake ones. Without `engines`, it asks the
/// machine's engine.
///
/// # Errors
/// The engine does not respond, or a running task has no valid instance.
pub async fn instances(tasks: &[TaskFact], engines: &[Socket]) -> Result<BTreeMap<String, InstanceFact>> {
    let mut facts = BTreeMap::new();
    let mut containers = Vec::new();
    for task in tasks.iter().filter(|task| task.running) {
        match Instance::parse(&task.instance) {
            Some(Instance::Process(pid, start)) => {
                let fact = match began(pid) {
                    Some(now) if now == start => InstanceFact::RunsSince(now),
                    _ => InstanceFact::Gone,
                };
                facts.insert(task.instance.clone(), fact);
            }
            Some(Instance::Container(id)) => containers.push(id),
            Some(Instance::Fake) => {}
            None => bail!(
                "task {} runs as {:?}, which names neither process nor container",
                task.id,
                task.instance
            ),
        }
    }
    if !containers.is_empty() {
        facts.extend(inspect(&containers, engines).await?);
    }
    Ok(facts)
}

/// Tags a job's processes so that orphans can be found too.
#[must_use]
pub fn marked(mut spec: JobSpec, directory: &Path) -> JobSpec {
    let processes = spec.containers.values_mut().filter(|c| c.runtime == i32::from(Runtime::Process));
    processes.for_each(|c| drop(c.env.insert(MARK.to_owned(), directory.to_string_lossy().into_owned())));
    spec
}

/// All running instances: the tagged processes of the run in `directory`, and the containers of cluster `engine_of`.
///
/// # Errors
/// When the engine does not respond.
pub async fn running(directory: &Path, engine_of: Option<&str>) -> Result<BTreeSet<String>> {
    let mark = format!("{MARK}={}", directory.display());
    let is_marked = |pid: &u32| {
        let environ = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environ.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
    };
    let marked = pids().filter(is_marked).filter_map(|pid| Some(format!("{pid}:{}", began(pid)?)));
    let mut found: BTreeSet<String> = marked.collect();
    if let Some(cluster_id) = engine_of {
        let name = format!("name=^/{}", container_prefix(cluster_id));
        let listed = docker::run(&["ps", "--no-trunc", "--quiet", "--filter", &name]).await?;
        found.extend(listed.split_whitespace().map(ToOwned::to_owned));
    }
    Ok(found)
}

async fn inspect(ids: &[&str], engines: &[Socket]) -> Result<BTreeMap<String, InstanceFact>> {
    const FORMAT: &str = "{{.Id}} {{.State.Running}} {{.State.StartedAt}} pid={{.State.Pid}}";
    let command = [&["inspect", "--format", FORMAT], ids].concat();
    let mut listed = if engines.is_empty() { docker::run(&command).await? } else { String::new() };
    for engine in engines {
        let host = format!("--host=unix://{}", engine.path.display());
        listed += &docker::run(&[&[host.as_str()], command.as_slice()].concat()).await?;
    }
    let mut facts: BTreeMap<String, InstanceFact> =
        ids.iter().map(|id| ((*id).to_owned(), InstanceFact::Gone)).collect();
    for line in listed.lines() {
        let Some((id, rest)) = line.split_once(' ') else { continue };
        if let Some(since) = rest.strip_prefix("true ") {
            facts.insert(id.to_owned(), InstanceFact::RunsSince(since.to_owned()));
        }
    }
    Ok(facts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::runtime::{TaskRuntime, idle_service};

    fn task_as(instance: &str) -> TaskFact {
        TaskFact {
            id: "t1".to_owned(),
            label: "web[0]".to_owned(),
            node: "n1".to_owned(),
            instance: instance.to_owned(),
            restarts: 0,
            running: true,
        }
    }

    #[test]
    fn instances_are_told_apart_by_their_form() {
        assert_eq!(Instance::parse("fake:t1:1"), Some(Instance::Fake));
        assert_eq!(Instance::parse("42:1000"), Some(Instance::Process(42, "1000")));
        assert_eq!(Instance::parse("0123456789abcdef"), Some(Instance::Container("0123456789abcdef")));
        assert_eq!(Instance::parse(""), None);
    }

    #[tokio::test]
    async fn a_marked_process_is_found_and_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let spec = marked(idle_service("test", "job", TaskRuntime::Process, 1), directory.path());
        let container = spec.containers.values().next().unwrap();
        let start = |mark: bool| {
            let mut command = std::process::Command::new("sleep");
            let command = command.arg("1000");
            if mark { command.envs(&container.env) } else { command }.spawn().unwrap()
        };
        let mut ours = start(true);
        let mut other = start(false);
        let expected = format!("{}:{}", ours.id(), began(ours.id()).unwrap());
        let found = running(directory.path(), None).await.unwrap();
        for child in [&mut ours, &mut other] {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        assert_eq!(found, BTreeSet::from([expected]));
    }

    #[tokio::test]
    async fn a_process_counts_only_with_its_own_begin() {
        let pid = std::process::id();
        let own = format!("{pid}:{}", began(pid).unwrap());
        let facts = instances(&[task_as(&own), task_as(&format!("{pid}:1"))], &[]).await.unwrap();
        assert_eq!(facts[&own], InstanceFact::RunsSince(began(pid).unwrap()));
        assert_eq!(facts[&format!("{pid}:1")], InstanceFact::Gone);
    }

    #[tokio::test]
    async fn a_running_task_without_an_instance_is_an_error() {
        assert!(instances(&[task_as("")], &[]).await.is_err());
    }
}
