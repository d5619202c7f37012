//! A caller with a short deadline gets a specific error before it expires.

use std::time::Duration;

use quorate_raft::Timers;
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};
use tonic::Status;

use crate::{
    cluster::Cluster,
    http::grpc_error,
    writes::{apply, service},
};

/// Longer than anything that a test waits for.
const NEVER: Duration = Duration::from_secs(60);

/// Below the manager's own limits.
const DEADLINE: &str = "4S";

/// The error's reason. It must come from the manager, not from a transport timeout.
fn reason(status: &Status) -> Reason {
    assert!(ApiError::is_ours(status), "{status:?}");
    ApiError::from_status(status).reason
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_deadline_gets_a_specific_error() {
    let mut cluster = Cluster::start_with(3, |config| {
        let election_min = NEVER;
        let election_max = NEVER * 2;
        config.consensus.timers = Timers { election_min, election_max, ..config.consensus.timers };
        config.consensus.read_timeout = NEVER;
        config.consensus.propose_timeout = NEVER;
    })
    .await;
    let leader = cluster.leader().await;
    cluster.jobs(leader).apply_job(apply(service("web", 0))).await.expect("with a quorum it is fast");
    for at in (0..3).filter(|at| *at != leader) {
        cluster.stop(at).await;
    }
    // It remains the leader but cannot reach a quorum.
    let to = cluster.members[leader].addresses.api;
    let list = pb::ListJobsRequest::default();
    let write = pb::ApplyJobRequest { request_id: "r1".to_owned(), ..apply(service("web", 1)) };
    let (read, written) = tokio::join!(
        grpc_error(to, "/quorate.api.v1.JobService/ListJobs", DEADLINE, list),
        grpc_error(to, "/quorate.api.v1.JobService/ApplyJob", DEADLINE, write),
    );
    assert_eq!(reason(&read), Reason::ReadTimeout);
    assert_eq!(reason(&written), Reason::CommitTimeout);
    let named = ApiError::from_status(&written).metadata;
    assert_eq!(named.get("request_id").map(String::as_str), Some("r1"), "what to repeat");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_lost_its_followers_says_that_nobody_leads_and_when_to_ask_again() {
    let mut cluster = Cluster::start_with_default_timers(3).await;
    let leader = cluster.leader().await;
    for at in (0..3).filter(|at| *at != leader) {
        cluster.stop(at).await;
    }
    let to = cluster.members[leader].addresses.api;
    let read =
        grpc_error(to, "/quorate.api.v1.JobService/ListJobs", DEADLINE, pb::ListJobsRequest::default()).await;
    assert_eq!(reason(&read), Reason::NoLeader);
    assert!(ApiError::from_status(&read).retry_after.is_some());
}
