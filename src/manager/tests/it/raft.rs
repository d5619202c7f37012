//! Raft status, with and without a leader.

use std::time::Duration;

use quorate_manager::ManagerConfig;
use quorate_model::ClusterVersion;
use quorate_wire::api::{self as pb, raft_service_client::RaftServiceClient};
use tonic::transport::Channel;

use crate::{
    cluster::{Cluster, channel, until},
    writes::{apply, service},
};

fn raft(cluster: &Cluster, at: usize) -> RaftServiceClient<Channel> {
    RaftServiceClient::new(channel(&cluster.members[at].addresses.api.to_string()))
}

async fn status(cluster: &Cluster, at: usize) -> pb::GetRaftStatusResponse {
    raft(cluster, at).get_raft_status(pb::GetRaftStatusRequest {}).await.unwrap().into_inner()
}

async fn log(cluster: &Cluster, at: usize, first: Option<u64>, limit: u32) -> pb::ListLogEntriesResponse {
    let request = pb::ListLogEntriesRequest { first_index: first, limit };
    raft(cluster, at).list_log_entries(request).await.unwrap().into_inner()
}

async fn digest(cluster: &Cluster, at: usize, revision: u64) -> Option<String> {
    let request = pb::ListStateDigestsRequest { revision };
    let answer = raft(cluster, at).list_state_digests(request).await.unwrap().into_inner();
    let found = answer.digests.into_iter().find(|one| revision == 0 || one.revision == revision);
    found.map(|one| one.digest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_status_and_log_work_without_a_leader() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let mut write = apply(service("web", 0));
    write.request_id = "mine".to_owned();
    let revision = cluster.jobs(follower).apply_job(write).await.unwrap().into_inner().revision;

    let version = ClusterVersion::NEWEST.0;
    let told = until("all members respond and the version is raised", async || {
        let told = status(&cluster, leader).await;
        let answered = |member: &pb::RaftMember| member.leader || member.last_answer.is_some();
        (told.members.iter().all(answered) && told.cluster_version == version).then_some(told)
    })
    .await;
    assert_eq!(told.members.len(), 3);
    assert!(told.members.iter().all(|member| member.role() == pb::ManagerRole::Voter));
    assert!(
        told.members.iter().all(|member| member.matched_index.is_some() && member.follows_version == version)
    );
    assert_eq!((told.cluster_version, told.follows_version, told.raft_id.len()), (version, version, 16));

    let entry = log(&cluster, leader, Some(revision), 1).await.entries.remove(0);
    assert_eq!((entry.index, entry.command_count), (revision, 1));
    let command = &entry.commands[0];
    assert_eq!((command.kind.as_str(), command.words.as_str()), ("ApplyJob", "submit service default/web"));
    assert_eq!((command.actor.as_str(), command.request_id.as_str()), ("anonymous", "mine"));
    let begin = log(&cluster, leader, Some(0), 2).await.entries;
    assert_eq!(begin[0].words, "members: m1, m2, m3");
    assert_eq!(begin[1].words, "a new term begins");
    let newest = log(&cluster, leader, None, 3).await;
    assert_eq!(newest.entries.last().unwrap().index, newest.last_index);
    assert_eq!(newest.entries.len(), 3);
    assert_eq!(log(&cluster, leader, Some(newest.last_index + 100), 1).await.entries, []);

    // One is left, and nobody leads.
    let last = (0..3).find(|at| ![leader, follower].contains(at)).unwrap();
    cluster.stop(leader).await;
    cluster.stop(follower).await;
    let told = status(&cluster, last).await;
    assert_eq!(told.members.len(), 3);
    assert!(log(&cluster, last, Some(revision), 1).await.entries.len() == 1);
    assert!(digest(&cluster, last, 0).await.is_some(), "its present state has a digest");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managers_compare_their_states_by_themselves_and_when_asked() {
    let cluster = Cluster::start_with(3, |config| config.compare = Duration::from_millis(500)).await;
    until("all states are compared", async || {
        let mut agreed = true;
        for at in 0..3 {
            let told = status(&cluster, at).await;
            assert_eq!(told.divergences, []);
            agreed &= told.agreed_revision > 0;
        }
        agreed.then_some(())
    })
    .await;
    let follower = cluster.follower().await;
    let marked = raft(&cluster, follower).mark_state(pb::MarkStateRequest {}).await.unwrap().into_inner();
    let digests = [0, 1, 2].map(|at| digest(&cluster, at, marked.revision));
    let [one, two, three] = futures::future::join_all(digests).await.try_into().unwrap();
    assert!(one.is_some() && one == two && two == three, "{one:?} {two:?} {three:?}");
    let told = cluster.cluster(follower).get_cluster_status(pb::GetClusterStatusRequest {}).await;
    assert_eq!(told.unwrap().into_inner().divergences, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn step_down_reason_survives_a_leader_change() {
    // This is shorter than the main runtime's watchdog heartbeat interval.
    let impatient = |config: &mut ManagerConfig| config.consensus.stalled_after = Duration::from_millis(100);
    let cluster = Cluster::start_with(3, impatient).await;
    for at in 0..3 {
        let told = until("a notice", async || {
            let notices = status(&cluster, at).await.notices;
            notices.into_iter().find(|notice| notice.topic() == pb::NoticeTopic::StepDown)
        })
        .await;
        let why = "its API threads are stalled";
        assert!(
            told.words.starts_with("gave up its leadership in term") && told.words.ends_with(why),
            "{told:?}"
        );
        assert!(told.ago.is_some());
        let answer = async || {
            let request = pb::GetClusterStatusRequest::default();
            cluster.cluster(at).get_cluster_status(request).await.unwrap().into_inner()
        };
        let notices = answer().await.notices;
        assert!(notices.iter().any(|notice| notice.manager == told.manager), "{notices:?}");
        // The step-down is also stored, so watchers see it.
        until("the record", async || {
            answer().await.managers.into_iter().find(|manager| manager.gave_up.ends_with(why))
        })
        .await;
    }
}
