//! Holders, bridge networks and shared tmpfs volumes.

use quorate_agent::Agent;
use quorate_agent::config::{DockerConfig, RuntimeConfig};
use quorate_base::Clock;
use quorate_wire::agent::{Assignment, TaskNetwork};
use quorate_wire::common::NetworkMembership;
use serde_json::{from_value, json};

use super::recovery::container;
use crate::recovery::{config, running};
use crate::support::engine::{Cluster, docker};
use crate::support::manager::{Manager, add_container, assignment};
use crate::support::{group, until};

/// A task with a tmpfs at `/shared`, in these networks.
fn task(id: u64, script: &str, networks: &[u32], alias: &str) -> Assignment {
    let mut container = container(script);
    container.mounts = from_value(json!([{"volume": "shared", "target": "/shared"}])).unwrap();
    container.stop = from_value(json!({"signal": "SIGKILL"})).unwrap();
    let mut task = assignment(id, container);
    let member = |id: &u32| NetworkMembership {
        id: *id,
        name: "net".into(),
        aliases: vec![alias.into()],
        internal: true,
    };
    let spec = task.spec.as_mut().unwrap();
    spec.volumes = from_value(json!({"shared": {"tmpfs": {}}})).unwrap();
    spec.network =
        Some(TaskNetwork { networks: networks.iter().map(member).collect(), ..TaskNetwork::default() });
    task
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_is_found_by_name_survives_its_holder_and_leaves_nothing_as_an_orphan() {
    let cluster = Cluster::new();
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let runtimes = RuntimeConfig { docker: Some(DockerConfig::default()), ..RuntimeConfig::default() };
    let start = async |tasks| {
        let config = config(dir.path(), &manager.address, runtimes.clone());
        let agent = Agent::start(config, Clock::system(), group()).await.unwrap();
        let mut conn = manager.accept().await;
        conn.welcome_with(|welcome| welcome.cluster_id = cluster.0.clone()).await;
        conn.complete(tasks).await;
        (agent, conn)
    };
    let mut server = task(1, "exec httpd -f -h /shared", &[1, 2], "My_Site");
    add_container(
        &mut server,
        "fill",
        task(1, "echo hi >> /shared/index.html", &[], ""),
        json!({"hook": "prestart"}),
    );
    let (agent, mut conn) = start(vec![server, task(2, "exec sleep 600", &[2], "client")]).await;
    conn.status(1, running()).await;
    let client = conn.status(2, running()).await.instance;
    let fetch = |host: &str| {
        let script = format!("for _ in $(seq 600); do wget -qO- http://{host}./ && break; sleep 0.1; done");
        assert_eq!(docker(&["exec", &client, "sh", "-c", &script]).trim(), "hi", "{host}");
    };
    ["My_Site", "tasks.My_Site", "0.My_Site"].into_iter().for_each(fetch);

    let own = format!("--filter=label=quorate.cluster={}", cluster.0);
    docker(&["kill", docker(&["ps", "-q", &own, "--filter=label=quorate.holder.task=t1"]).trim()]);
    conn.status(1, |status| status.restarts == 1 && status.running_since.is_some()).await;
    fetch("My_Site");

    agent.shutdown().await;
    std::fs::remove_file(dir.path().join("ledger")).unwrap();
    let _next = start(Vec::new()).await;
    for list in
        [["container", "ls", "-aq", &own], ["network", "ls", "-q", &own], ["volume", "ls", "-q", &own]]
    {
        until(list[0], || docker(&list).trim().is_empty().then_some(())).await;
    }
}
