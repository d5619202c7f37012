//! The version floor. The upgrade drills cover managers of two releases.

use quorate_base::{Rng, tasks::TaskGroup, test_util::ReservedPort};
use quorate_model::{BelowFloor, ClusterVersion, RaftId, capability::spec_capability};
use quorate_pki::Security;
use quorate_raft::{Advertised, Node, RaftConfig, Setup};
use quorate_storage::{LogOptions, Storage};
use quorate_wire::{
    agent::{
        SyncVolumesRequest, node_storage_service_client::NodeStorageServiceClient, session_response::Body,
    },
    api,
    status::{ApiError, Reason},
};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, PATIENCE, channel, until},
    writes::{apply, reason, service},
};

/// Starts manager m1 on a log below the floor, with a member m2 that has never joined.
async fn with_absent_member() -> Cluster {
    let mut cluster = Cluster::prepare(1).await;
    let mut rng = Rng::seeded(1);
    let addr = cluster.members[0].addresses.raft.to_string();
    let setup = Setup {
        opened: Storage::open(cluster.data_dir(0), "m1", LogOptions::default(), &mut rng).unwrap(),
        managers: [("m1".to_owned(), addr.clone())].into(),
        addr,
        advertised: Advertised::default(),
        join: Vec::new(),
        config: RaftConfig::default(),
        security: Security::PlaintextLoopback,
        rng,
    };
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let node = Node::start(setup, &group).await.unwrap();
    node.leadership().wait_for(|leadership| leadership.me).await.unwrap();
    node.add_learner(RaftId(2), "m2", &ReservedPort::new().unwrap().leak().to_string()).await.unwrap();
    node.shutdown().await;
    group.shutdown(PATIENCE).await;
    drop(node);
    cluster.run(0).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_not_rejoined_holds_the_cluster_until_it_is_removed() {
    let cluster = with_absent_member().await;
    cluster.manager(0).node().leadership().wait_for(|leadership| leadership.me).await.unwrap();
    let advice = "manager m2 has not rejoined: start it";
    until("the status names the member", async || {
        let status = cluster.cluster(0).get_cluster_status(api::GetClusterStatusRequest::default()).await;
        status.ok()?.into_inner().notices.into_iter().find(|notice| notice.words.contains(advice))
    })
    .await;
    let health = HealthClient::new(channel(&cluster.members[0].addresses.api.to_string()));
    let readiness =
        async || health.clone().check(HealthCheckRequest::default()).await.unwrap().into_inner().status();
    assert_eq!(readiness().await, ServingStatus::NotServing);
    let held =
        ApiError::from_status(&cluster.jobs(0).list_jobs(api::ListJobsRequest::default()).await.unwrap_err());
    assert!(held.reason == Reason::NoLeader && held.message.contains(advice), "{held:?}");
    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    assert!(matches!(agent.next().await, Body::Redirect(_)));

    let remove = api::RemoveManagersRequest { names: vec!["m2".to_owned()], ..Default::default() };
    cluster.cluster(0).remove_managers(remove).await.unwrap();
    until("readiness", async || (readiness().await == ServingStatus::Serving).then_some(())).await;
    cluster.jobs(0).apply_job(apply(service("web", 1))).await.unwrap();
    assert_eq!(cluster.manager(0).node().view().settings().version, ClusterVersion::NEWEST);
    Agent::dial(&cluster, 0, hello("n1", "a")).await.opened().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_downgraded_agent_gets_neither_tasks_nor_orders_for_its_volumes() {
    let cluster = Cluster::start(1).await;
    Agent::dial(&cluster, 0, hello("n1", "a")).await.opened().await;

    let mut downgraded = hello("n1", "a");
    downgraded.facts.as_mut().unwrap().capabilities = [2, 3, 4].map(spec_capability).into();
    let Body::Refusal(refusal) = Agent::dial(&cluster, 0, downgraded).await.next().await else {
        panic!("the agent was admitted")
    };
    assert_eq!(refusal.message, BelowFloor::Agents(vec!["n1".to_owned()]).to_string());
    assert!(cluster.manager(0).node().view().nodes().all(|node| node.facts.meets_floor()));

    let mut storage =
        NodeStorageServiceClient::new(channel(&cluster.members[0].addresses.agents.to_string()));
    let unpaged =
        SyncVolumesRequest { node: "n1".to_owned(), agent_id: "a".to_owned(), ..Default::default() };
    assert_eq!(reason(&storage.sync_volumes(unpaged).await.unwrap_err()), Reason::WrongState);
}
