//! Recovery from agent crashes and disk failures.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_agent::config::{LogLimits, Pressure, ProcessConfig, RuntimeConfig, Storage};
use quorate_agent::fleet::{FakeFleet, FleetConfig};
use quorate_agent::{Agent, AgentConfig};
use quorate_base::Clock;
use quorate_model::{Resources, TaskState, capability};
use quorate_pki::Security;

use crate::support::manager::{Manager, fake_task, process_task};
use crate::support::{group, name, shim, soon, until};

pub(crate) fn config(dir: &Path, manager: &str, runtimes: RuntimeConfig) -> AgentConfig {
    AgentConfig {
        node: name("n1"),
        storage: Storage::Directory(dir.to_owned()),
        labels: BTreeMap::new(),
        managers: vec![manager.to_owned()],
        security: Security::default(),
        reserved: Resources::default(),
        capacity: None,
        max_tasks: 0,
        runtimes,
        orphan_grace: Duration::from_millis(100),
        standby_after: [Duration::ZERO, Duration::from_millis(100)],
        pressure: None,
        secrets_dir: None,
        keep_secrets: false,
        sources: quorate_agent::config::SourcesConfig::default(),
        network: Default::default(),
    }
}

pub(crate) fn processes() -> RuntimeConfig {
    let process = Some(ProcessConfig { shim: shim(), logs: LogLimits::default() });
    RuntimeConfig { process, ..RuntimeConfig::default() }
}

#[tokio::test]
async fn pressure_is_reported_and_tasks_keep_running() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), &manager.address, processes());
    config.pressure =
        Some(Pressure { disk_used_percent: 0, disk_free_bytes: 0, memory_available_percent: 101 });
    let agent = Agent::start(config.clone(), Clock::system(), group()).await.unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    let conditions = conn.hello.facts.clone().unwrap().conditions;
    assert_eq!(conditions.keys().collect::<Vec<_>>(), ["disk-pressure", "memory-pressure"]);
    let disk = &conditions["disk-pressure"];
    assert!(disk.contains(&*dir.path().to_string_lossy()) && disk.contains("thresholds: 0 %"), "{disk}");
    // The scheduler avoids the node, but the agent still runs whatever is assigned.
    conn.complete(vec![process_task(1, "exec sleep 600")]).await;
    let running = conn.reaches(1, TaskState::Running).await;
    agent.shutdown().await;
    drop(conn);
    // Other thresholds clear the conditions without affecting the task.
    config.pressure =
        Some(Pressure { disk_used_percent: 101, disk_free_bytes: 0, memory_available_percent: 0 });
    let _agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let mut conn = manager.accept_as_leader(2).await;
    assert!(conn.hello.facts.as_ref().unwrap().conditions.is_empty());
    conn.complete(vec![process_task(1, "exec sleep 600")]).await;
    let reported = conn.status(1, |status| status.state == running.state).await;
    assert_eq!((reported.instance, reported.restarts), (running.instance, 0));
    conn.increment(Vec::new(), vec![1]).await;
    until("its end", || (!dir.path().join("tasks/t1").exists()).then_some(())).await;
}

/// An agent process that is killed on drop.
pub(crate) struct Killable(Child);

impl Killable {
    pub(crate) fn start(dir: &Path, manager: &str) -> Self {
        let mut command = Command::new(shim().program);
        command.arg("agent").arg(dir).arg(manager).stdin(Stdio::null());
        Self(command.spawn().unwrap())
    }
}

impl Drop for Killable {
    /// With SIGKILL.
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn running() -> impl Fn(&quorate_wire::agent::TaskStatus) -> bool {
    |status| status.state == u32::from(TaskState::Running.number())
}

#[tokio::test]
async fn a_killed_agent_stops_no_process_and_its_successor_adopts_it() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let agent = Killable::start(dir.path(), &manager.address);
    let mut conn = manager.accept_as_leader(1).await;
    let tasks = || {
        vec![
            process_task(1, "exec sleep 600"),
            process_task(2, "trap 'exit 4' TERM; echo ready; while :; do sleep 0.02; done"),
        ]
    };
    conn.complete(tasks()).await;
    let first = conn.reaches(1, TaskState::Running).await;
    let second = conn.status(2, running()).await;
    let second: i32 = second.instance.split(':').next().unwrap().parse().unwrap();
    let task = dir.path().join("tasks/t2/main");
    until("the trap", || (crate::support::output(&task, "stdout") == "ready\n").then_some(())).await;
    drop(agent);
    // While no agent lives: t2 ends with an exit code of its own.
    kill(Pid::from_raw(second), Signal::SIGTERM).unwrap();
    let agent = Killable::start(dir.path(), &manager.address);
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(tasks()).await;
    let adopted = conn.status(1, running()).await;
    assert_eq!((adopted.instance.as_str(), adopted.restarts), (first.instance.as_str(), 0));
    let restarted = conn.status(2, |status| status.restarts == 1 && status.reason.is_empty()).await;
    assert_eq!(restarted.exit_code, Some(4), "nobody was there, and yet it is known");
    conn.increment(Vec::new(), vec![1, 2]).await;
    until("the removal of both", || {
        let dirs = std::fs::read_dir(dir.path().join("tasks")).unwrap().count();
        (dirs == 0).then_some(())
    })
    .await;
    drop(agent);
}

#[tokio::test]
async fn processes_are_restarted_by_an_agent_that_finds_no_manager() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let agent = Killable::start(dir.path(), &manager.address);
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![process_task(1, "exec sleep 600")]).await;
    let before = conn.reaches(1, TaskState::Running).await;
    drop(agent);
    let address = manager.address.clone();
    manager.kill().await;
    let pid: i32 = before.instance.split(':').next().unwrap().parse().unwrap();
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    let config = config(dir.path(), &address, processes());
    let agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let status = until("the restart", || {
        let (_, status) = agent.status().tasks.into_iter().next()?;
        let runs = status.state == TaskState::Running && status.reason.is_empty();
        (runs && status.restarts == 1).then_some(status)
    })
    .await;
    assert_eq!(status.exit_code, Some(137));
    assert_ne!(*status.instance, *before.instance);
    let pid: i32 = status.instance.split(':').next().unwrap().parse().unwrap();
    agent.shutdown().await;
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
}

#[tokio::test]
async fn a_write_failure_is_reported_and_loses_no_exit_code() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), &manager.address, processes());
    let agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let mut conn = manager.accept_as_leader(1).await;
    conn.complete(vec![process_task(1, "trap 'exit 6' TERM; echo ready; while :; do sleep 0.02; done")])
        .await;
    let status = conn.reaches(1, TaskState::Running).await;
    let task = dir.path().join("tasks/t1/main");
    until("the trap", || (crate::support::output(&task, "stdout") == "ready\n").then_some(())).await;
    // Block the creation of temporary files.
    std::fs::create_dir(task.join("state.tmp")).unwrap();
    until("a moment between two writes", || std::fs::create_dir(dir.path().join("ledger.tmp")).ok()).await;
    let pid: i32 = status.instance.split(':').next().unwrap().parse().unwrap();
    kill(Pid::from_raw(pid), Signal::SIGTERM).unwrap();
    let ended = conn.status(1, |status| status.exit_code == Some(6)).await;
    assert_eq!(ended.restarts, 1);
    let trouble = until("the ledger's trouble", || agent.status().ledger_error).await;
    assert_eq!(trouble, "Is a directory");
    // The shim's new state fits over the old one as well.
    std::fs::remove_dir(task.join("state.tmp")).unwrap();
    conn.increment(Vec::new(), vec![1]).await;
    until("its removal", || agent.status().tasks.is_empty().then_some(())).await;
    std::fs::remove_dir(dir.path().join("ledger.tmp")).unwrap();
    until("the ledger", || agent.status().ledger_error.is_none().then_some(())).await;
}

#[tokio::test]
async fn a_fleet_keeps_a_session_for_each_of_its_agents() {
    let manager = Manager::start().await;
    let config = FleetConfig {
        count: 50,
        prefix: "load-".to_owned(),
        managers: vec![manager.address.clone()],
        security: Security::default(),
        capacity: Resources { cpu_millis: 8_000, memory_bytes: 16 << 30 },
        labels: BTreeMap::new(),
        network_map: None,
    };
    let fleet = FakeFleet::start(&config, &Clock::system(), &group()).await.unwrap();
    let mut nodes = BTreeMap::new();
    for task in 1..=50 {
        let mut conn = manager.accept_as_leader(1).await;
        conn.complete(vec![fake_task(task, &[])]).await;
        let capabilities = &conn.hello.facts.as_ref().unwrap().capabilities;
        assert!(capability::supported().iter().all(|one| capabilities.contains(one)), "{capabilities:?}");
        nodes.insert(conn.hello.node.clone(), conn);
    }
    assert_eq!((nodes.len(), nodes.contains_key("load-50")), (50, true));
    soon("readiness", fleet.wait_ready()).await;
    until("all tasks", || (fleet.running() == 50).then_some(())).await;
    assert_eq!(fleet.machines().map(|machine| machine.starts().len()).sum::<usize>(), 50);
    fleet.shutdown().await;
}

#[tokio::test]
async fn a_fleet_with_impossible_names_is_refused() {
    let config = FleetConfig {
        count: 1,
        prefix: "Load ".to_owned(),
        managers: vec!["127.0.0.1:1".to_owned()],
        security: Security::default(),
        capacity: Resources { cpu_millis: 1, memory_bytes: 1 },
        labels: BTreeMap::new(),
        network_map: None,
    };
    let error = FakeFleet::start(&config, &Clock::system(), &group()).await.unwrap_err().to_string();
    assert!(error.starts_with("fleet prefix: "), "{error}");
}
