//! A manager responds to every accepted request before it stops.

use std::{
    error::Error as _,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};

use futures::future::join_all;
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};
use tonic::Status;

use crate::{
    cluster::{Cluster, until},
    writes::{apply, service},
};

/// Clients that write all the while.
const CALLERS: usize = 16;

/// Whether the call never left its client, or came after the manager had said that it takes no more on that connection.
fn not_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        let cancelled = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled);
        let too_late = format!("{error:?}").contains("GoAway(b\"\", NO_ERROR, Remote)");
        if cancelled || too_late || error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_that_a_stopping_manager_has_taken_is_answered() {
    let mut cluster = Cluster::start(3).await;
    let follower = cluster.follower().await;
    let written = AtomicUsize::new(0);
    let stopping = AtomicBool::new(false);
    let callers = (0..CALLERS).map(|caller| {
        let mut jobs = cluster.jobs(follower);
        let written = &written;
        let stopping = &stopping;
        async move {
            for number in 0.. {
                match jobs.apply_job(apply(service(&format!("job-{caller}-{number}"), 0))).await {
                    Ok(_) => drop(written.fetch_add(1, Ordering::Relaxed)),
                    Err(status) if stopping.load(Ordering::Relaxed) => return status,
                    // The cluster is young, and may have no leader for a moment.
                    Err(_) => {}
                }
            }
            unreachable!()
        }
    });
    let callers: Vec<_> = callers.collect();
    let stop = async {
        until("some writes", async || (written.load(Ordering::Relaxed) > 2 * CALLERS).then_some(())).await;
        stopping.store(true, Ordering::Relaxed);
        cluster.stop(follower).await;
    };
    let (ends, ()) = tokio::join!(join_all(callers), stop);
    for end in ends {
        let told = ApiError::is_ours(&end) && ApiError::from_status(&end).reason == Reason::ShuttingDown;
        assert!(told || not_sent(&end), "{end:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_with_request_ids_survive_leader_shutdown() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let written = AtomicUsize::new(0);
    let stopped = AtomicUsize::new(usize::MAX);
    let callers = (0..CALLERS).map(|caller| {
        let mut jobs = cluster.jobs(follower);
        let written = &written;
        let stopped = &stopped;
        async move {
            for number in 0.. {
                let name = format!("job-{caller}-{number}");
                let request = pb::ApplyJobRequest { request_id: name.clone(), ..apply(service(&name, 0)) };
                let answer = loop {
                    match jobs.apply_job(request.clone()).await {
                        Ok(answer) => break answer.into_inner(),
                        // On a busy machine the next leader may come too late for this call, never for the write.
                        Err(late) => assert_eq!(ApiError::from_status(&late).reason, Reason::CommitTimeout),
                    }
                };
                assert!(answer.created);
                if written.fetch_add(1, Ordering::Relaxed)
                    > stopped.load(Ordering::Relaxed).saturating_add(CALLERS)
                {
                    return;
                }
            }
        }
    });
    let callers: Vec<_> = callers.collect();
    let stop = async {
        until("some writes", async || (written.load(Ordering::Relaxed) > 2 * CALLERS).then_some(())).await;
        cluster.stop(leader).await;
        stopped.store(written.load(Ordering::Relaxed), Ordering::Relaxed);
    };
    tokio::join!(join_all(callers), stop);
}
