//! The leader's part in running a slot only once.

use quorate_wire::agent::{self as pb, session_request, session_response::Body};

use crate::{
    agents::{Agent, hello},
    cluster::Cluster,
    writes::{apply, service},
};

/// Sends a heartbeat that asks for a lease. Returns the grant, or `None` if the session ends without one.
async fn request(agent: &mut Agent, lease_request: u64, orphans: Vec<pb::Orphan>) -> Option<pb::Heard> {
    let beat = pb::Heartbeat { lease_request, orphans, ..pb::Heartbeat::default() };
    agent.say.send(pb::SessionRequest { body: Some(session_request::Body::Heartbeat(beat)) }).await.ok()?;
    loop {
        match agent.next_or_end().await? {
            Body::Heard(heard) if heard.lease_granted == lease_request => return Some(heard),
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_grants_no_lease() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut agent = Agent::dial(&cluster, leader, hello("n1", "a")).await;
    agent.opened().await;
    assert!(request(&mut agent, 1, Vec::new()).await.is_some());
    for follower in (0..3).filter(|at| *at != leader) {
        cluster.stop(follower).await;
    }
    // A confirmation stays valid for this long.
    tokio::time::sleep(quorate_raft::ORDERS_WITHIN).await;
    assert_eq!(request(&mut agent, 2, Vec::new()).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_orphan_whose_slot_has_another_task_loses_its_grace() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::dial(&cluster, cluster.leader().await, hello("n1", "a")).await;
    let (_, set) = agent.opened().await;
    cluster.jobs(0).apply_job(apply(service("web", 1))).await.unwrap();
    let task = agent.assigned(set.results_in, 1).await.1.remove(0);
    let orphans = [
        ("replaced", 99, "web", task.slot),
        ("assigned", task.task_id, "web", task.slot),
        ("other slot", 98, "web", 7),
        ("other job", 97, "db", task.slot),
    ];
    let orphans = orphans.map(|(name, task_id, job, slot)| {
        let name = name.to_owned();
        let job = job.to_owned();
        let namespace = task.namespace.clone();
        pb::Orphan { name, task_id, namespace, job, slot, ..pb::Orphan::default() }
    });
    assert_eq!(request(&mut agent, 1, orphans.into()).await.unwrap().replaced_orphans, ["replaced"]);
}
