//! Recovery from agent crashes and engine outages.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_agent::Agent;
use quorate_agent::config::{DockerConfig, RuntimeConfig};
use quorate_base::{Clock, TaskKind};
use quorate_model::TaskState;
use quorate_wire::agent::session_request;
use quorate_wire::common;
use tokio::net::{UnixListener, UnixStream};

use crate::recovery::{Killable, config, running};
use crate::support::engine::{Cluster, IMAGE, docker};
use crate::support::manager::{Manager, assignment};
use crate::support::{group, until};

/// `sh -c SCRIPT` in the test image.
fn container(script: &str) -> common::ContainerSpec {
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

/// Passes connections on to the engine while the switch is on.
fn proxy(socket: &Path) -> Arc<AtomicBool> {
    let switch = Arc::new(AtomicBool::new(true));
    let (listener, on) = (UnixListener::bind(socket).unwrap(), Arc::clone(&switch));
    let tasks = group();
    let connections = tasks.clone();
    tasks.spawn::<std::io::Error>(TaskKind::critical("proxy"), async move {
        loop {
            let (mut agent, _) = listener.accept().await?;
            let on = Arc::clone(&on);
            connections.spawn(TaskKind::best_effort("connection"), async move {
                if !on.load(Ordering::SeqCst) {
                    return Ok(());
                }
                let mut engine = UnixStream::connect("/var/run/docker.sock").await?;
                let off = until("the switch", || (!on.load(Ordering::SeqCst)).then_some(()));
                tokio::select! {
                    copied = tokio::io::copy_bidirectional(&mut agent, &mut engine) => copied.map(drop),
                    () = off => Ok(()),
                }
            });
        }
    });
    switch
}

#[tokio::test]
async fn tasks_survive_an_engine_outage() {
    let cluster = Cluster::new();
    let (manager, dir) = (Manager::start().await, tempfile::tempdir().unwrap());
    let socket = dir.path().join("docker.sock");
    let switch = proxy(&socket);
    let runtimes = RuntimeConfig {
        docker: Some(DockerConfig { socket: Some(socket), ..DockerConfig::default() }),
        ..RuntimeConfig::default()
    };
    let config = config(&dir.path().join("data"), &manager.address, runtimes);
    let agent = Agent::start(config, Clock::system(), group()).await.unwrap();
    let mut conn = manager.accept().await;
    assert!(conn.hello.facts.as_ref().unwrap().runtimes.contains_key("docker"));
    conn.welcome_with(|welcome| welcome.cluster_id = cluster.0.clone()).await;
    conn.complete(vec![assignment(1, container("exec sleep 600"))]).await;
    let before = conn.reaches(1, TaskState::Running).await;
    switch.store(false, Ordering::SeqCst);
    // A task that comes meanwhile waits, and says for what.
    conn.increment(vec![assignment(2, container("exec sleep 600"))], Vec::new()).await;
    let waiting = conn.status(2, |status| !status.reason.is_empty()).await;
    assert!(waiting.reason.starts_with("the Docker engine is unreachable"), "{}", waiting.reason);
    assert!(waiting.state < u32::from(TaskState::Starting.number()));
    assert_eq!(agent.status().tasks[0].1.state, TaskState::Running, "silence is no end");
    docker(&["kill", "--signal", "KILL", &before.instance]);
    switch.store(true, Ordering::SeqCst);
    let restarted = conn.status(1, |status| status.restarts == 1 && status.reason.is_empty()).await;
    assert_eq!((restarted.exit_code, restarted.instance), (Some(137), before.instance));
    conn.reaches(2, TaskState::Running).await;
    agent.shutdown().await;
}
