use std::sync::Arc;

use futures::stream;
use quorate_model::{NodeFacts, Revision};
use quorate_raft::{ProposeError, RaftConfig, Update};
use quorate_state::{Command, Envelope};
use quorate_wire::raft::{AppendRequest, AppendResponse, LogEntry, LogId, Vote};

use crate::cluster::{Cluster, PATIENT_TIMERS, call, config, eventually, put, written};

/// Snapshots after few entries, and hardly any log behind them.
fn often() -> RaftConfig {
    RaftConfig { snapshot_every: 40, keep_logs: 5, ..config() }
}

/// A write of about so many bytes.
fn large(id: u64, bytes: usize) -> Envelope {
    let mut envelope = put(id);
    if let Command::UpsertManager { manager } = &mut envelope.command {
        manager.binary_version = "x".repeat(bytes);
    }
    envelope
}

#[tokio::test]
async fn the_whole_cluster_restarts_with_everything_it_acknowledged() {
    for memory in [true, false] {
        let mut cluster = Cluster::started(Cluster::new(3, memory, 1, often())).await;
        cluster.write_all(0..130).await;
        for n in 0..3 {
            cluster.kill(n);
            if memory {
                cluster.memory(n).power_cut(n as u64);
            }
        }
        for n in 0..3 {
            cluster.start(n).await;
        }
        let revision = cluster.write(130).await;
        assert_eq!(written(&cluster.converged(revision).await), (0..131).collect());
        eventually("a snapshot covers most, and the log before it is gone", || {
            let status = cluster.node(0).status();
            (status.snapshot > Some(Revision(40)) && status.purged > Some(Revision(30))).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_log_of_few_large_entries_is_purged_by_its_size() {
    let config = RaftConfig { log_bytes: 64 << 10, ..config() };
    let cluster = Cluster::started(Cluster::new(1, true, 4, config)).await;
    let mut id = 0;
    while cluster.node(0).status().purged < Some(Revision(40)) {
        cluster.node(0).propose(vec![large(id, 8 << 10)]).await.unwrap();
        id += 1;
        assert!(id < 40_000, "long before the count of entries would have it purged");
    }
}

#[tokio::test]
async fn a_member_that_was_away_for_long_gets_a_snapshot() {
    let mut cluster = Cluster::started(Cluster::new(3, true, 2, often())).await;
    cluster.write_all(0..10).await;
    let away = cluster.follower().await;
    cluster.power_cut(away);
    cluster.write_all(10..300).await;
    let leader = cluster.leader().await;
    eventually("the log the member needs is gone", || {
        (cluster.node(leader).status().purged > Some(Revision(200))).then_some(())
    })
    .await;
    cluster.start(away).await;
    let mut updates = cluster.node(away).updates();
    let revision = cluster.write(300).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..301).collect());
    let first = updates.recv().await.unwrap();
    assert!(matches!(first, Update::Replaced { .. } | Update::Changed { .. }));
    assert!(cluster.node(away).status().snapshot > Some(Revision(200)));
}

#[tokio::test]
async fn a_large_snapshot_arrives_while_heartbeats_go_on() {
    let timers = PATIENT_TIMERS;
    let mut cluster = Cluster::started(Cluster::new(3, true, 3, RaftConfig { timers, ..often() })).await;
    let away = cluster.follower().await;
    cluster.power_cut(away);
    for id in 0..60 {
        let leader = cluster.leader().await;
        // Text that does not compress to nothing.
        let mut envelope = large(id, 0);
        let text: String =
            (0..20_000_u64).map(|i| format!("{:x}", (i * 7919 + id).wrapping_mul(2_654_435_761))).collect();
        if let Command::UpsertManager { manager } = &mut envelope.command {
            manager.binary_version = text;
        }
        cluster.node(leader).propose(vec![envelope]).await.unwrap();
    }
    let leader = cluster.leader().await;
    let term = cluster.node(leader).leadership().borrow().term;
    eventually("a snapshot was built", || {
        (cluster.node(leader).status().purged > Some(Revision(30))).then_some(())
    })
    .await;
    cluster.start(away).await;
    let revision = cluster.write(60).await;
    assert_eq!(written(&cluster.converged(revision).await).len(), 61);
    assert_eq!(
        cluster.node(leader).leadership().borrow().term,
        term,
        "the transfer cost the leader its term"
    );
}

#[tokio::test]
async fn large_entries_replicate_and_too_large_ones_are_refused_at_once() {
    let cluster = Cluster::three(4).await;
    let leader = cluster.leader().await;
    let limit = config().proposal_bytes;
    for id in 0..6 {
        cluster.node(leader).propose(vec![large(id, limit - 1000)]).await.unwrap();
    }
    let refused = cluster.node(leader).propose(vec![large(9, limit)]).await.unwrap_err();
    assert!(matches!(refused, ProposeError::TooLarge { .. }), "{refused}");
    let revision = cluster.write(6).await;
    assert_eq!(written(&cluster.converged(revision).await).len(), 7);
}

#[tokio::test]
async fn every_member_applies_other_commands_alike() {
    let cluster = Cluster::three(5).await;
    let leader = cluster.leader().await;
    let facts = Arc::new(NodeFacts::default());
    for n in 0..20 {
        let name = quorate_model::Name::parse("name", &format!("node{}", n % 7)).unwrap();
        let command = Command::RegisterNode { name, agent: format!("agent{n}"), facts: facts.clone() };
        cluster.node(leader).propose(vec![Envelope { command, ..put(n) }]).await.unwrap();
    }
    let revision = cluster.write(99).await;
    cluster.converged(revision).await;
}

/// What a leader of term 1 has from the first manager as its first answer, when it opens a stream with the entry at `index`.
async fn first_answer(cluster: &Cluster, index: u64) -> AppendResponse {
    let part = AppendRequest {
        fragment: None,
        vote: Some(Vote { term: 1, node: 2, committed: true }),
        previous: index.checked_sub(1).map(|index| LogId { term: 1, index }),
        entries: vec![LogEntry { term: 1, index, ..LogEntry::default() }],
        commit: None,
    };
    let to = format!("{:016x}", cluster.node(0).identity().id.0);
    let ids = [("quorate-cluster", "01JZ0000000000000000000000"), ("quorate-from", "2"), ("quorate-to", &to)];
    let answers = cluster.peer(0).stream_append(call(stream::iter([part]), &ids)).await.unwrap();
    answers.into_inner().message().await.unwrap().unwrap()
}

/// The leader treats the reported log end as durable, which entries from the same stream may not be.
#[tokio::test]
async fn a_follower_reports_its_log_end_from_before_the_stream() {
    let mut cluster = Cluster::new(3, true, 14, config());
    // The others are not there: the test is the leader.
    cluster.start(0).await;
    assert_eq!(first_answer(&cluster, 0).await.end, None);
    assert_eq!(first_answer(&cluster, 1).await.end, Some(LogId { term: 1, index: 0 }));
}
