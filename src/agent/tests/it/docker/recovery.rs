//! Recovery from agent crashes and engine outages.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate_agent::Agent;
use quorate_agent::config::{DockerConfig, RuntimeConfig};
use quorate_base::{Clock, TaskKind};
use quorate_model::TaskState;
use quorate_runtime::Runtime as _;
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::streams::{Attach, ExecOutput};
use quorate_wire::agent::session_request;
use quorate_wire::common;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};

use crate::recovery::{Killable, config, running};
use crate::support::engine::{Cluster, IMAGE, docker};
use crate::support::manager::{Manager, assignment};
use crate::support::{group, soon, until};

/// `sh -c SCRIPT` in the test image.
pub(super) fn container(script: &str) -> common::ContainerSpec {
    common::ContainerSpec {
        runtime: common::Runtime::Docker.into(),
        image: IMAGE.to_owned(),
        pull: common::PullPolicy::Never.into(),
        command: ["sh", "-c", script].map(str::to_owned).to_vec(),
        ..common::ContainerSpec::default()
    }
}

#[tokio::test]
async fn a_killed_agent_stops_no_container_and_its_successor_adopts_it() {
    let cluster = Cluster::new();
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let tasks =
        || vec![assignment(1, container("exec sleep 600")), assignment(2, container("exec sleep 600"))];
    let mut instances = Vec::new();
    let agent = Killable::start(dir.path(), &manager.address);
    let mut conn = manager.accept().await;
    conn.welcome_with(|welcome| welcome.cluster_id = cluster.0.clone()).await;
    conn.complete(tasks()).await;
    for task in [1, 2] {
        instances.push(conn.status(task, running()).await.instance);
    }
    drop(agent);
    // While no agent lives: t2 is killed.
    docker(&["kill", "--signal", "KILL", &instances[1]]);
    // Its successor has lost the ledger, too.
    std::fs::write(dir.path().join("ledger"), "torn").unwrap();
    let _agent = Killable::start(dir.path(), &manager.address);
    let mut conn = manager.accept().await;
    conn.welcome_with(|welcome| welcome.cluster_id = cluster.0.clone()).await;
    let mut known = tasks();
    known.iter_mut().for_each(|task| task.observed_state = TaskState::Running.number().into());
    conn.complete(known).await;
    let mut seen = BTreeMap::new();
    while seen.len() < 2 {
        let Some(session_request::Body::Status(batch)) = conn.next().await else { continue };
        let settled = batch.statuses.into_iter().filter(|status| status.reason.is_empty());
        seen.extend(
            settled.map(|status| (status.task_id, (status.instance, status.restarts, status.exit_code))),
        );
    }
    assert_eq!(seen[&1], (instances[0].clone(), 0, None));
    assert_eq!(seen[&2], (instances[1].clone(), 1, Some(137)));
}

/// How the engine appears through the proxy.
#[derive(Clone, Copy, PartialEq)]
enum Engine {
    Up,
    Dead,
    Hung,
    /// As under socket activation: its connections close, and new ones wait.
    Restarting,
}

/// Passes connections on to the engine while the switch says that it is up.
fn proxy(socket: &Path) -> watch::Sender<Engine> {
    let listener = UnixListener::bind(socket).unwrap();
    let (switch, state) = watch::channel(Engine::Up);
    let tasks = group();
    let connections = tasks.clone();
    tasks.spawn::<std::io::Error>(TaskKind::critical("proxy"), async move {
        loop {
            let (mut agent, _) = listener.accept().await?;
            let mut state = state.clone();
            let is_new = *state.borrow() == Engine::Restarting;
            connections.spawn(TaskKind::best_effort("connection"), async move {
                let mut engine = UnixStream::connect("/var/run/docker.sock").await?;
                let mut copy = std::pin::pin!(tokio::io::copy_bidirectional(&mut agent, &mut engine));
                loop {
                    let now = *state.borrow_and_update();
                    let is_closed = now == Engine::Dead || (now == Engine::Restarting && !is_new);
                    tokio::select! {
                        biased;
                        Ok(()) = state.changed(), if !is_closed => {}
                        copied = &mut copy, if now == Engine::Up => return copied.map(drop),
                        else => return Ok(()),
                    }
                }
            });
        }
    });
    switch
}

#[tokio::test]
async fn output_is_not_complete_if_the_container_exits_while_the_engine_restarts() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let switch = proxy(&socket);
    let config = DockerConfig { socket: Some(socket), ..DockerConfig::default() };
    let runtime = DockerRuntime::new(config, Clock::system());
    let work = cluster.shell(1, "trap 'echo lost; exit 0' USR1; echo ready; while :; do sleep 0.05; done");
    let container = work.unit.to_string();
    runtime.pull(&work).await.unwrap();
    runtime.create(&work).await.unwrap();

    let (_input, input) = mpsc::channel(4);
    let (output, mut received) = mpsc::channel(4);
    let restart = async {
        assert_eq!(received.recv().await, Some(ExecOutput::Started));
        docker(&["start", &container]);
        assert_eq!(received.recv().await, Some(ExecOutput::Stdout("ready\n".into())));
        switch.send_replace(Engine::Restarting);
        // The proxy must see this state before the next one.
        tokio::task::yield_now().await;
        docker(&["kill", "--signal", "USR1", &container]);
        assert_eq!(docker(&["wait", &container]), "0");
        switch.send_replace(Engine::Up);
        assert_eq!(received.recv().await, None);
    };
    let attached = runtime.attach(Attach { work: &work, input, output });
    let (attached, ()) = soon("the command", async { tokio::join!(attached, restart) }).await;
    let fault = attached.unwrap_err();
    assert!(fault.message.contains("the engine has restarted"), "{fault}");
}

#[tokio::test]
async fn tasks_survive_an_engine_outage() {
    let cluster = Cluster::new();
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let switch = proxy(&socket);
    let runtimes = RuntimeConfig {
        docker: Some(DockerConfig { socket: Some(socket), ..DockerConfig::default() }),
        ..RuntimeConfig::default()
    };
    let config = config(&dir.path().join("data"), &manager.address, runtimes);
    let agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let mut conn = manager.accept().await;
    until("the engine", || agent.status().runtimes.pop_first()).await;
    conn.welcome_with(|welcome| welcome.cluster_id = cluster.0.clone()).await;
    conn.complete(vec![assignment(1, container("exec sleep 600"))]).await;
    let before = conn.reaches(1, TaskState::Running).await;
    // The container keeps running, as with live-restore.
    switch.send_replace(Engine::Dead);
    let during = conn.status(1, |status| !status.reason.is_empty()).await;
    assert_eq!((during.unknown, during.running_since), (false, before.running_since));
    switch.send_replace(Engine::Up);
    let after = conn.status(1, |status| status.reason.is_empty()).await;
    assert_eq!((after.running_since, after.restarts, after.reason.as_str()), (before.running_since, 0, ""));
    switch.send_replace(Engine::Dead);
    // A task that comes meanwhile waits, and says for what.
    conn.increment(vec![assignment(2, container("exec sleep 600"))], Vec::new()).await;
    let waiting = conn.status(2, |status| !status.reason.is_empty()).await;
    assert!(waiting.reason.starts_with("the Docker engine is unreachable"), "{}", waiting.reason);
    assert!(waiting.state < u32::from(TaskState::Starting.number()));
    assert_eq!(agent.status().tasks[0].1.state, TaskState::Running, "silence is no end");
    docker(&["kill", "--signal", "KILL", &before.instance]);
    switch.send_replace(Engine::Up);
    let restarted = conn.status(1, |status| status.restarts == 1 && status.reason.is_empty()).await;
    assert_eq!((restarted.exit_code, restarted.instance), (Some(137), before.instance));
    conn.reaches(2, TaskState::Running).await;
    agent.shutdown().await;
}

#[tokio::test]
async fn a_hung_engine_is_withdrawn_and_its_tasks_run_on_until_they_are_stopped() {
    let cluster = Cluster::new();
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let switch = proxy(&socket);
    let engine = DockerConfig {
        socket: Some(socket),
        outage_grace: Some(Duration::from_secs(1)),
        ..DockerConfig::default()
    };
    let runtimes = RuntimeConfig { docker: Some(engine), ..RuntimeConfig::default() };
    let config = config(&dir.path().join("data"), &manager.address, runtimes);
    let _agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let mut conn = super::health::welcomed(&manager, &cluster).await;
    let task = |id| assignment(id, container("trap exit TERM; sleep 600 & wait"));
    conn.complete(vec![task(1)]).await;
    let id = conn.reaches(1, TaskState::Running).await.instance;
    switch.send_replace(Engine::Hung);
    conn.increment(vec![task(2)], Vec::new()).await;
    let facts = loop {
        match conn.next().await.unwrap() {
            session_request::Body::Facts(facts) if facts.runtimes.is_empty() => break facts,
            _ => {}
        }
    };
    assert_eq!(facts.conditions["runtime-unavailable"], "the docker runtime does not respond");
    conn.reaches(2, TaskState::Rejected).await;
    assert_eq!(docker(&["inspect", "--format", "{{.State.Status}}", &id]), "running");
    let mut stopped = task(1);
    stopped.desired_state = TaskState::Shutdown.number().into();
    conn.increment(vec![stopped], Vec::new()).await;
    conn.reaches(1, TaskState::Shutdown).await;
    until("its stop", || {
        (docker(&["inspect", "--format", "{{.State.Status}}", &id]) == "exited").then_some(())
    })
    .await;
}
