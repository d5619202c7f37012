//! Managers are added, replaced and removed over the API, and clients and agents follow.

use std::time::Duration;

use quorate_client::{Client, Options, WatchEvent};
use quorate_wire::{
    agent::{self, session_request, session_response::Body},
    api as pb,
    status::{ApiError, Reason},
};
use tonic::Status;

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, PATIENCE, until},
    watch::Watch,
    writes::{apply, service},
};

/// Bootstraps `formed` managers, and starts `others` waiting to be added.
async fn growing(formed: usize, others: usize) -> Cluster {
    let mut cluster = Cluster::prepare(formed + others).await;
    let first = cluster.members[0].addresses.raft.to_string();
    let names: Vec<_> = cluster.members.iter().map(|member| member.name.clone()).collect();
    for at in 0..formed + others {
        cluster.configure(at, |config| {
            if at < formed {
                config.managers.retain(|name, _| names[..formed].contains(name));
            } else {
                config.managers.clear();
                config.join = vec![first.clone()];
            }
        });
        cluster.run(at).await;
    }
    leader(&cluster, formed).await;
    cluster
}

/// The leader, once all `count` managers are in its table.
async fn leader(cluster: &Cluster, count: usize) -> usize {
    until("a leader that knows all managers", async || {
        (0..cluster.members.len()).find(|at| {
            let node = cluster.manager(*at).node();
            node.leadership().borrow().me && node.view().managers().count() == count
        })
    })
    .await
}

/// Who is a member, with a star for those that vote.
async fn members(cluster: &Cluster, at: usize) -> String {
    let answer = cluster.cluster(at).list_managers(pb::ListManagersRequest::default()).await;
    let managers = answer.map(|answer| answer.into_inner().managers).unwrap_or_default();
    let star = |m: &pb::Manager| if m.role() == pb::ManagerRole::Voter { "*" } else { "" };
    managers.iter().map(|m| format!("{}{}", m.name, star(m))).collect::<Vec<_>>().join(" ")
}

async fn reaches(cluster: &Cluster, at: usize, expected: &str) {
    until(expected, async || (members(cluster, at).await == expected).then_some(())).await;
}

fn add(cluster: &Cluster, at: usize) -> pb::AddManagerRequest {
    let address = cluster.members[at].addresses.raft.to_string();
    pb::AddManagerRequest { address, ..pb::AddManagerRequest::default() }
}

fn remove(names: &[&str]) -> pb::RemoveManagersRequest {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    pb::RemoveManagersRequest { names, ..pb::RemoveManagersRequest::default() }
}

fn reason<T: std::fmt::Debug>(answer: Result<T, Status>) -> Reason {
    ApiError::from_status(&answer.unwrap_err()).reason
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_and_agents_follow_a_cluster_that_grows_and_loses_its_first_manager() {
    let cluster = growing(1, 2).await;
    let seed = cluster.members[0].addresses.api.to_string();
    let client =
        Client::new(std::slice::from_ref(&seed), Options { deadline: PATIENCE, ..Options::default() })
            .unwrap();
    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    assert_eq!(agent.opened().await.0.managers.len(), 1);

    let dry = pb::AddManagerRequest { validate_only: true, ..add(&cluster, 1) };
    assert_eq!(cluster.cluster(0).add_manager(dry).await.unwrap().into_inner().managers.len(), 1);
    for at in [1, 2] {
        let answer = cluster.cluster(0).add_manager(add(&cluster, at)).await.unwrap().into_inner();
        assert_eq!(
            (answer.name.as_str(), answer.managers.len()),
            (cluster.members[at].name.as_str(), at + 1)
        );
    }
    reaches(&cluster, 0, "m1* m2* m3*").await;
    leader(&cluster, 3).await;
    let told = loop {
        // Every second one is answered.
        for beat in [agent::Heartbeat::default(), agent::Heartbeat::default()] {
            let body = Some(session_request::Body::Heartbeat(beat));
            agent.say.send(agent::SessionRequest { body }).await.unwrap();
        }
        if let Body::Heard(heard) = agent.next().await
            && heard.managers.len() == 3
        {
            break heard.managers;
        }
    };
    assert!(told.contains(&cluster.members[2].addresses.agents.to_string()));
    until("the client knows all three", async || {
        client.list_jobs(pb::ListJobsRequest::default()).await.unwrap();
        (client.managers().len() == 3).then_some(())
    })
    .await;

    // It is asked itself, hands over, and has the new leader remove it.
    let request = remove(&["m1"]);
    assert_eq!(reason(cluster.cluster(0).remove_managers(request.clone()).await), Reason::EvenVoters);
    let request = pb::RemoveManagersRequest { allow_even: true, request_id: "once".to_owned(), ..request };
    cluster.cluster(0).remove_managers(request.clone()).await.unwrap();
    reaches(&cluster, 1, "m2* m3*").await;
    until("m1 knows that it was removed", async || {
        let status = cluster.cluster(0).get_cluster_status(pb::GetClusterStatusRequest {}).await;
        let raft = status.unwrap().into_inner().raft.unwrap();
        (raft.state() == pb::ManagerState::Removed).then_some(())
    })
    .await;
    let again = cluster.cluster(1).remove_managers(request).await.unwrap().into_inner();
    assert_eq!(again.managers.len(), 2, "a retry gets the first answer");
    assert_eq!(reason(cluster.cluster(1).remove_managers(remove(&["m1"])).await), Reason::ManagerNotFound);
    client.with_deadline(Duration::from_secs(60)).list_jobs(pb::ListJobsRequest::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_manager_is_replaced_through_any_other_one() {
    let mut cluster = growing(3, 1).await;
    let leads = leader(&cluster, 3).await;
    let [dead, asked]: [usize; 2] = (0..3).filter(|at| *at != leads).collect::<Vec<_>>().try_into().unwrap();
    let names: Vec<String> = cluster.members.iter().map(|member| member.name.to_string()).collect();
    cluster.stop(dead).await;
    let one = |name: &str| remove(&[name]);
    until("it counts as silent", async || {
        (reason(cluster.cluster(asked).remove_managers(one(&names[asked])).await)
            == Reason::QuorumWouldBeLost)
            .then_some(())
    })
    .await;
    let to = |name: &str| pb::TransferLeadershipRequest { name: name.to_owned(), ..Default::default() };
    let mut api = cluster.cluster(asked);
    assert_eq!(reason(api.transfer_leadership(to(&names[dead])).await), Reason::ManagerUnreachable);
    let replace = pb::ReplaceManagerRequest {
        name: names[dead].clone(),
        replacement: cluster.members[3].addresses.raft.to_string(),
        ..pb::ReplaceManagerRequest::default()
    };
    assert_eq!(api.replace_manager(replace).await.unwrap().into_inner().name, names[3]);
    let mut left: Vec<String> =
        names.iter().filter(|name| **name != names[dead]).map(|name| format!("{name}*")).collect();
    left.sort();
    reaches(&cluster, asked, &left.join(" ")).await;
    api.transfer_leadership(to(&names[3])).await.unwrap();
    until("the new one leads", async || cluster.manager(3).node().leadership().borrow().me.then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_survives_the_loss_of_its_only_seed() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let seed = cluster.members[leader].addresses.api.to_string();
    let client = Client::new(&[seed], Options { deadline: PATIENCE, ..Options::default() }).unwrap();
    let mut watch = client.watch(pb::WatchRequest::default());
    assert!(matches!(watch.next().await.unwrap(), WatchEvent::Snapshot { .. }));
    cluster.stop(leader).await;
    cluster.jobs((leader + 1) % 3).apply_job(apply(service("web", 0))).await.unwrap();
    let heard = async {
        loop {
            let event = watch.next().await.unwrap();
            if matches!(&event, WatchEvent::Changes { changes, .. } if !changes.is_empty()) {
                return;
            }
        }
    };
    tokio::time::timeout(PATIENCE, heard).await.expect("the change is told by another manager");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_reports_manager_roles() {
    let cluster = Cluster::start(3).await;
    cluster.leader().await;
    let request = pb::WatchRequest { kinds: vec![pb::ObjectKind::Manager.into()], ..Default::default() };
    let mut watch = Watch::open(&cluster, 0, request).await.unwrap();
    let mut next_role = async || loop {
        for change in watch.next().await.unwrap().unwrap().changes {
            if let Some(pb::change::Object::Manager(manager)) = change.object
                && manager.name == "m2"
            {
                return manager.role();
            }
        }
    };
    while next_role().await != pb::ManagerRole::Voter {}
    for role in [pb::ManagerRole::Learner, pb::ManagerRole::Voter] {
        let names = vec!["m2".to_owned()];
        let change =
            pb::SetManagerRoleRequest { names, role: role.into(), allow_even: true, ..Default::default() };
        cluster.cluster(0).set_manager_role(change).await.unwrap();
        while next_role().await != role {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_once_for_each_request() {
    let cluster = Cluster::start(3).await;
    cluster.leader().await;
    let to = |at: usize, id: &str| pb::TransferLeadershipRequest {
        name: cluster.members[at].name.to_string(),
        request_id: id.to_owned(),
        ..Default::default()
    };
    let leads = async |at: usize| {
        until("it leads", async || cluster.manager(at).node().leadership().borrow().me.then_some(())).await;
    };
    for (at, id) in [(0, "first"), (1, "second")] {
        cluster.cluster(2).transfer_leadership(to(at, id)).await.unwrap();
        leads(at).await;
    }
    cluster.cluster(2).transfer_leadership(to(0, "first")).await.unwrap();
    assert_eq!(reason(cluster.cluster(2).transfer_leadership(to(2, "first")).await), Reason::RequestIdReused);
    leads(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_whose_attempts_time_out_is_not_reported_as_an_unknown_name() {
    let cluster = growing(3, 0).await;
    let leader = leader(&cluster, 3).await;
    let others: Vec<&str> = [1, 2].map(|step| cluster.members[(leader + step) % 3].name.as_str()).into();
    let request = pb::RemoveManagersRequest { request_id: "impatient".to_owned(), ..remove(&others) };
    let mut client = cluster.cluster(leader);
    for patience in (1..).map(Duration::from_millis) {
        if let Ok(response) = tokio::time::timeout(patience, client.remove_managers(request.clone())).await {
            assert_eq!(response.unwrap().into_inner().managers.len(), 1);
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_join_has_a_specific_reason() {
    let mut cluster = growing(1, 1).await;
    cluster
        .cluster(0)
        .add_manager(pb::AddManagerRequest { learner: true, ..add(&cluster, 1) })
        .await
        .unwrap();
    reaches(&cluster, 0, "m1* m2").await;
    let to = pb::TransferLeadershipRequest { name: "m2".to_owned(), ..Default::default() };
    assert_eq!(reason(cluster.cluster(0).transfer_leadership(to).await), Reason::NotAVoter);
    // One with a cluster of its own.
    let other = Cluster::start(1).await;
    assert_eq!(reason(cluster.cluster(0).add_manager(add(&other, 0)).await), Reason::WrongCluster);
    // One that has the name of another member.
    let mut namesake = Cluster::prepare(1).await;
    let first = cluster.members[0].addresses.raft.to_string();
    namesake.configure(0, |config| {
        config.managers.clear();
        config.join = vec![first];
    });
    namesake.run(0).await;
    assert_eq!(reason(cluster.cluster(0).add_manager(add(&namesake, 0)).await), Reason::ManagerExists);
    assert_eq!(members(&cluster, 0).await, "m1* m2", "nothing was changed");
    cluster.stop(1).await;
}
