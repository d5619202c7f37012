//! What a survival report knows about the managers, and what it settles.

use quorate_base::time::Clock;
use quorate_state::{
    Actor, Envelope,
    pb::{BrokenPromise, PromiseChanges, stack_operation::Action},
};
use quorate_wire::api::{
    self as pb, scheduling_service_client::SchedulingServiceClient, stack_service_client::StackServiceClient,
};

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, channel, until},
    writes::{apply, service},
};

/// How many machines would take the quorum with them, as the manager `at` reports it.
async fn critical_machines(cluster: &Cluster, at: usize) -> usize {
    let mut client = SchedulingServiceClient::new(channel(&cluster.members[at].addresses.api.to_string()));
    let response = client.check_cluster(pb::CheckClusterRequest::default()).await.unwrap();
    let scenarios = response.into_inner().report.unwrap().scenarios;
    scenarios.iter().filter(|scenario| scenario.quorum_lost).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reports_a_dead_manager_whose_node_is_still_ready() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let dead = (leader + 2) % 3;
    let mut agents = Vec::new();
    for name in ["m1", "m2", "m3"] {
        let mut agent = Agent::dial(&cluster, leader, hello(name, name)).await;
        agent.opened().await;
        agents.push(agent);
    }
    until("all respond", async || (critical_machines(&cluster, follower).await == 0).then_some(())).await;

    cluster.stop(dead).await;
    until("the leader knows", async || (critical_machines(&cluster, leader).await == 2).then_some(())).await;
    assert_eq!(critical_machines(&cluster, follower).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_passes_ends_the_record_that_degrades_the_status() {
    let cluster = Cluster::start(1).await;
    let mut spec = service("web", 0);
    spec.job_options.get_or_insert_default().stack = "shop".into();
    cluster.jobs(0).apply_job(apply(spec)).await.unwrap();
    let broken =
        BrokenPromise { namespace: "default".into(), subject: "stack shop".into(), ..Default::default() };
    let record = Envelope {
        proposed_at: Clock::system().now(),
        fence: None,
        actor: Actor::Manager(cluster.members[0].name.clone()),
        request: None,
        trace: None,
        audit: None,
        command: Action::RecordPromises(PromiseChanges { broken: vec![broken], ended: Vec::new() }).into(),
    };
    let node = cluster.manager(0).node();
    assert!(node.propose(vec![record]).await.unwrap()[0].1.is_ok());

    let mut client = StackServiceClient::new(channel(&cluster.members[0].addresses.api.to_string()));
    client.check_stack(pb::CheckStackRequest { name: "shop".into(), ..Default::default() }).await.unwrap();
    assert_eq!(node.view().count::<BrokenPromise>(), 0);
}
