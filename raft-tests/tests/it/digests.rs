//! Consistency checks detect divergence and raise no false alarms.

use std::io;

use quorate_model::{RaftId, Revision};
use quorate_raft::RaftConfig;
use quorate_state::{Command, Envelope, Record};
use quorate_storage::{LogOptions, Storage};
use quorate_wire::store::{RecordReader, write_record};

use crate::cluster::{Cluster, config, eventually, put};

/// Snapshots are built and installed often.
fn often() -> RaftConfig {
    RaftConfig { snapshot_every: 40, keep_logs: 5, ..config() }
}

/// Starts a consistency check and returns its revision.
async fn consistency_check(cluster: &Cluster) -> Revision {
    loop {
        let leader = cluster.leader().await;
        let consistency_check = Envelope { command: Command::MarkState, ..put(0) };
        // Once more does no harm.
        if let Ok(replies) = cluster.node(leader).propose(vec![consistency_check]).await {
            return replies[0].0;
        }
    }
}

/// Waits until all running managers have found their states the same at `revision` or later.
async fn agreed(cluster: &Cluster, revision: Revision) {
    eventually("all states are found the same", || {
        let checks = cluster.running().into_iter().map(|n| cluster.node(n).state_check());
        checks
            .into_iter()
            .all(|check| {
                assert_eq!(check.diverged, [], "a false alarm");
                check.agreed >= Some(revision)
            })
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn managers_agree_over_snapshots_restarts_and_different_speeds() {
    let mut cluster = Cluster::started(Cluster::new(3, true, 11, often())).await;
    cluster.write_all(0..30).await;
    agreed(&cluster, consistency_check(&cluster).await).await;

    // One member misses a check and finds it in the log later.
    let late = cluster.follower().await;
    cluster.kill(late);
    cluster.write(30).await;
    let missed = consistency_check(&cluster).await;
    cluster.start(late).await;
    agreed(&cluster, missed).await;

    // One member gets a snapshot and never sees the checks that it covers.
    cluster.kill(late);
    for id in 31..200 {
        cluster.write(id).await;
        if id % 40 == 0 {
            consistency_check(&cluster).await;
        }
    }
    cluster.start(late).await;
    let last = cluster.write(200).await;
    cluster.converged(last).await;
    agreed(&cluster, consistency_check(&cluster).await).await;

    // All of them read back what they had.
    for n in 0..3 {
        cluster.stop(n).await;
        cluster.start(n).await;
        cluster.leader().await;
    }
    agreed(&cluster, consistency_check(&cluster).await).await;
}

#[tokio::test]
async fn a_state_is_compared_without_a_leader() {
    let mut cluster = Cluster::three(12).await;
    let last = cluster.write(1).await;
    cluster.converged(last).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = cluster.running().into_iter().filter(|n| *n != leader).collect();
    cluster.kill(leader);
    cluster.kill(others[0]);
    let alone = cluster.node(others[1]);
    let revision = alone.mark_state();
    alone.digest_taken(revision).await;
    assert!(alone.state_check().digests.iter().any(|one| one.revision == revision));
}

/// Makes a stopped manager forget one record of its state.
async fn damage(cluster: &mut Cluster, n: usize) {
    let disk = cluster.memory(n);
    let name = cluster.members[n].name.clone();
    let opened = Storage::open_memory(&disk, &name, LogOptions::default(), &mut cluster.rng).unwrap();
    let snapshots = opened.storage.snapshots.clone();
    let snapshot = snapshots.newest().unwrap();
    let read = |body: &mut dyn io::Read| {
        RecordReader::new(body).collect::<Result<Vec<_>, _>>().map_err(io::Error::other)
    };
    let mut records = snapshot.read(read).unwrap();
    let before = records.len();
    records.retain(|record| !matches!(record, Record::Manager(manager) if manager.id == RaftId(7)));
    assert_eq!(records.len(), before - 1);
    let write = move |mut out: &mut dyn io::Write| {
        records.iter().try_for_each(|record| write_record(record, &mut out))
    };
    snapshots.write(snapshot.id(), snapshot.meta().clone(), write).await.unwrap();
    opened.storage.close().await;
}

#[tokio::test]
async fn divergence_alarms_all_managers_until_the_replica_is_replaced() {
    let mut cluster = Cluster::started(Cluster::new(3, true, 13, often())).await;
    let last = cluster.write(7).await;
    cluster.converged(last).await;
    let odd = cluster.follower().await;
    cluster.node(odd).build_snapshot().await.unwrap();
    eventually("a snapshot", || cluster.node(odd).status().snapshot.filter(|at| *at >= last)).await;
    cluster.stop(odd).await;
    damage(&mut cluster, odd).await;
    cluster.start(odd).await;
    let revision = consistency_check(&cluster).await;
    let id = cluster.node(odd).identity().id;
    eventually("everybody knows", || {
        cluster
            .running()
            .into_iter()
            .all(|n| {
                let check = cluster.node(n).state_check();
                let found: Vec<_> = check.diverged.iter().map(|one| (one.id, one.revision)).collect();
                assert!(check.diverged.iter().all(|one| one.ours != one.theirs));
                if n == odd {
                    found.len() == 2
                } else {
                    found == [(id, revision)] && check.agreed == Some(revision)
                }
            })
            .then_some(())
    })
    .await;

    // As the command line advises.
    cluster.kill(odd);
    cluster.memory(odd).wipe();
    cluster.start(odd).await;
    eventually("its new self has taken its place", || {
        cluster
            .running()
            .into_iter()
            .all(|n| {
                let members = cluster.node(n).status().members;
                members.len() == 3 && members.iter().all(|member| member.voter && member.id != id)
            })
            .then_some(())
    })
    .await;
    agreed(&cluster, consistency_check(&cluster).await).await;
}
