//! Image health checks as task events.

use std::collections::BTreeMap;

use quorate_agent::config::{RuntimeConfig, Storage};
use quorate_agent::{Agent, AgentConfig};
use quorate_base::Rng;
use quorate_model::TaskState;
use quorate_pki::Security;
use quorate_wire::agent::TaskStatus;
use quorate_wire::common;

use super::*;
use crate::support::engine::IMAGE;
use crate::support::group;
use crate::support::manager::{Conn, Manager, assignment};

/// A private image whose health check fails if `/sick` exists.
struct Checked(String);

impl Checked {
    fn build() -> Self {
        let name = format!("quorate-test/checked-{:016x}:1", Rng::from_entropy().next_u64());
        let check = "echo sick; test ! -e /sick";
        let script = format!(
            "printf 'FROM {IMAGE}\\nHEALTHCHECK --interval=300ms --retries=1 CMD {check}\\n' | docker build -q -t {name} -"
        );
        let built = std::process::Command::new("sh").args(["-ec", &script]).output().unwrap();
        assert!(built.status.success(), "{built:?}");
        Self(name)
    }
}

impl Drop for Checked {
    fn drop(&mut self) {
        docker(&["rmi", "--force", &self.0]);
    }
}

async fn start(manager: &Manager, dir: &std::path::Path) -> Agent {
    let config = AgentConfig {
        node: name("n1"),
        storage: Storage::Directory(dir.to_owned()),
        labels: BTreeMap::new(),
        managers: vec![manager.address.clone()],
        security: Security::default(),
        reserved: Resources::default(),
        capacity: Some(Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 }),
        max_tasks: 0,
        runtimes: RuntimeConfig { docker: Some(DockerConfig::default()), ..RuntimeConfig::default() },
        orphan_grace: Duration::from_secs(60),
        standby_after: [Duration::ZERO, Duration::from_millis(100)],
        pressure: None,
    };
    Agent::start(config, Clock::system(), group()).await.unwrap()
}

async fn welcomed(manager: &Manager, cluster: &Cluster) -> Conn {
    let conn = manager.accept().await;
    conn.welcome_with(|welcome| welcome.cluster_id = cluster.0.clone()).await;
    conn
}

/// Waits until the latest health event is `kind`. Returns all event kinds and that event's detail.
async fn health_event(conn: &mut Conn, kind: u32) -> (Vec<u32>, String) {
    let newest =
        |status: &TaskStatus| status.events.iter().rev().find(|event| [6, 15].contains(&event.kind)).cloned();
    let reported = |status: &TaskStatus| newest(status).is_some_and(|event| event.kind == kind);
    let status = conn.status(1, reported).await;
    assert_eq!(status.state, u32::from(TaskState::Running.number()), "nothing acts on it");
    (status.events.iter().map(|event| event.kind).collect(), newest(&status).unwrap().detail)
}

#[tokio::test]
async fn health_checks_become_task_events() {
    let (manager, dir) = (Manager::start().await, tempfile::tempdir().unwrap());
    let (image, cluster) = (Checked::build(), Cluster::new());
    let agent = start(&manager, dir.path()).await;
    let mut conn = welcomed(&manager, &cluster).await;
    let container = common::ContainerSpec {
        runtime: common::Runtime::Docker.into(),
        image: image.0.clone(),
        pull: common::PullPolicy::Never.into(),
        command: ["sleep", "600"].map(str::to_owned).to_vec(),
        ..Default::default()
    };
    let task = assignment(1, container);
    conn.complete(vec![task.clone()]).await;
    // Received, pulling, pulled, created, started, healthy.
    assert_eq!(health_event(&mut conn, 6).await, (vec![1, 2, 3, 4, 5, 6], String::new()));
    let id = docker(&["ps", "--quiet", "--filter", &format!("label=quorate.cluster={}", cluster.0)]);
    docker(&["exec", &id, "touch", "/sick"]);
    let (kinds, detail) = health_event(&mut conn, 15).await;
    assert_eq!((kinds, detail.as_str()), (vec![1, 2, 3, 4, 5, 6, 15], "sick"));
    // It recovers while the agent is down, and the restarted agent notices.
    agent.shutdown().await;
    drop(conn);
    docker(&["exec", &id, "rm", "/sick"]);
    until("its health", || {
        let health = docker(&["inspect", "--format", "{{.State.Health.Status}}", &id]);
        (health == "healthy").then_some(())
    })
    .await;
    let _agent = start(&manager, dir.path()).await;
    let mut conn = welcomed(&manager, &cluster).await;
    conn.complete(vec![task]).await;
    let kinds = health_event(&mut conn, 6).await.0;
    assert_eq!(kinds.iter().filter(|kind| [6, 15].contains(*kind)).collect::<Vec<_>>(), [&6, &15, &6]);
}
