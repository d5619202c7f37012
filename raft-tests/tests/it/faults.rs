//! Power cuts and failing disks under load, by seed.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use quorate_model::Revision;
use quorate_raft::{ChangeOptions, FatalError, RaftConfig, StepDownReason};
use quorate_state::{Actor, Envelope};

use crate::cluster::{Acknowledged, Cluster, PATIENT_TIMERS, config, eventually, put, written};

/// Concurrent writers of a load.
const WRITERS: u64 = 8;

/// How often a load may find that its leader has been deposed. Members that start together can both win a pre-vote, and the
/// later candidate then ends the first one's term a moment after its election.
const MAX_LEADERS: usize = 5;

/// Writers at one member, each with one write after the other until one fails;
/// notes which were acknowledged, and skips those that already are.
async fn load(cluster: &Cluster, member: usize, ids: Range<u64>, acknowledged: &Acknowledged) {
    let node = cluster.node(member);
    let done = acknowledged.all();
    let writer = async |mine: u64| {
        for id in ids.clone().filter(|id| id % WRITERS == mine && !done.contains(id)) {
            if node.propose(vec![put(id)]).await.is_err() {
                return;
            }
            acknowledged.add(id);
        }
    };
    join_all((0..WRITERS).map(writer)).await;
}

/// A load that follows the leader until every write is acknowledged.
async fn complete_load(cluster: &Cluster, ids: Range<u64>, acknowledged: &Acknowledged) {
    for _ in 0..MAX_LEADERS {
        load(cluster, cluster.leader().await, ids.clone(), acknowledged).await;
        let done = acknowledged.all();
        if ids.clone().all(|id| done.contains(&id)) {
            return;
        }
    }
    panic!("{MAX_LEADERS} leaders did not acknowledge the writes {ids:?}");
}

/// Cuts the power of some members, by default the leader, while one of them leads a load: after some
/// writes were acknowledged, in the middle of what follows.
async fn cut_under_load(cluster: &mut Cluster, round: u64, victims: &[usize], acknowledged: &Acknowledged) {
    let slow = Duration::from_millis(cluster.rng.below(10));
    (0..3).for_each(|n| cluster.memory(n).slow_flushes(slow));
    let cuts: Vec<u64> = (0..victims.len().max(1)).map(|_| cluster.rng.next_u64()).collect();
    let before = cluster.rng.between(1, 30) as usize;
    for _ in 0..MAX_LEADERS {
        let leader = cluster.leader().await;
        let mut writers = Box::pin(load(cluster, leader, round * 1000..round * 1000 + 400, acknowledged));
        tokio::select! {
            biased;
            () = acknowledged.more(before) => {}
            () = &mut writers => continue,
        }
        let victims = if victims.is_empty() { &[leader] } else { victims };
        victims.iter().zip(&cuts).for_each(|(n, cut)| cluster.memory(*n).power_cut(*cut));
        writers.await;
        victims.iter().for_each(|n| cluster.kill(*n));
        return heal(cluster).await;
    }
    panic!("round {round}: {MAX_LEADERS} leaders did not acknowledge {before} writes");
}

async fn heal(cluster: &mut Cluster) {
    for n in 0..cluster.members.len() {
        if !cluster.is_running(n) {
            cluster.start(n).await;
        }
    }
}

async fn check(cluster: &Cluster, acknowledged: &BTreeSet<u64>, seed: u64, last: u64) {
    let revision = cluster.write(last).await;
    let state = cluster.converged(revision).await;
    let missing: Vec<_> = acknowledged.difference(&written(&state)).copied().collect();
    assert!(missing.is_empty(), "seed {seed}: acknowledged writes {missing:?} are lost");
}

fn quick() -> RaftConfig {
    RaftConfig { snapshot_every: 60, keep_logs: 10, propose_timeout: Duration::from_secs(2), ..config() }
}

#[tokio::test]
async fn acknowledged_writes_survive_power_cuts_of_the_leader() {
    for seed in 0..10 {
        let mut cluster = Cluster::started(Cluster::new(3, true, seed, quick())).await;
        let acknowledged = Acknowledged::new();
        for round in 0..4 {
            cut_under_load(&mut cluster, round, &[], &acknowledged).await;
        }
        check(&cluster, &acknowledged.all(), seed, 1 << 40).await;
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_power_cuts_of_the_whole_cluster() {
    for seed in 100..105 {
        let mut cluster = Cluster::started(Cluster::new(3, true, seed, quick())).await;
        let acknowledged = Acknowledged::new();
        for round in 0..4 {
            cut_under_load(&mut cluster, round, &[0, 1, 2], &acknowledged).await;
        }
        check(&cluster, &acknowledged.all(), seed, 1 << 40).await;
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_kills_on_sled() {
    let mut cluster = Cluster::started(Cluster::new(3, false, 7, quick())).await;
    let acknowledged = Acknowledged::new();
    for round in 0..3 {
        complete_load(&cluster, round * 1000..round * 1000 + 60, &acknowledged).await;
        let victim = if round == 1 { cluster.follower().await } else { cluster.leader().await };
        cluster.kill(victim);
        complete_load(&cluster, round * 1000 + 60..round * 1000 + 80, &acknowledged).await;
        heal(&mut cluster).await;
    }
    (0..3).for_each(|n| cluster.kill(n));
    heal(&mut cluster).await;
    check(&cluster, &acknowledged.all(), 7, 1 << 40).await;
}

#[tokio::test]
async fn a_leader_whose_disk_fails_stops_and_another_takes_over() {
    let mut cluster = Cluster::three(8).await;
    cluster.write_all(0..10).await;
    let leader = cluster.leader().await;
    cluster.memory(leader).fail_next_flush(io::ErrorKind::Other);
    let outcome = cluster.node(leader).propose(vec![put(10)]).await;
    let fatal = cluster.node(leader).fatal().await;
    assert!(matches!(fatal, FatalError::Storage(_) | FatalError::Core(_)), "{fatal}");
    assert!(fatal.to_string().contains("flushing the log failed"), "{fatal}");
    cluster.power_cut(leader);
    let revision = cluster.write(11).await;
    let state = written(&cluster.converged(revision).await);
    assert!((0..10).all(|id| state.contains(&id)));
    assert!(outcome.is_err() || state.contains(&10), "acknowledged and lost");
    heal(&mut cluster).await;
    cluster.converged(revision).await;
}

#[tokio::test]
async fn a_full_disk_stops_its_manager_with_the_reason() {
    let mut cluster = Cluster::three(9).await;
    let full = cluster.follower().await;
    cluster.memory(full).set_full(true);
    let revision = cluster.write(1).await;
    let fatal = cluster.node(full).fatal().await;
    assert!(fatal.to_string().contains("no storage space"), "{fatal}");
    cluster.power_cut(full);
    heal(&mut cluster).await;
    cluster.converged(revision).await;
    assert!(revision > Revision(0));
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_hands_over_and_returns_when_it_recovers() {
    let cluster = Cluster::three(11).await;
    cluster.write_all(0..5).await;
    let old = cluster.leader().await;
    let disk = cluster.memory(old);
    disk.hold_flushes();
    // The others are a quorum without it: the write is acknowledged all the same.
    cluster.node(old).propose(vec![put(5)]).await.unwrap();
    let new = eventually("another member leads", || {
        (0..3).find(|n| *n != old && cluster.node(*n).leadership().borrow().me)
    })
    .await;
    cluster.node(new).read_index().await.unwrap();
    let replies = cluster.node(new).propose(vec![put(6)]).await.unwrap();
    disk.release_flushes();
    assert_eq!(written(&cluster.converged(replies[0].0).await), (0..7).collect());
}

#[tokio::test]
async fn a_leader_stays_while_all_disks_hang() {
    let cluster = Cluster::three(14).await;
    let leader = cluster.node(cluster.leader().await);
    let term = leader.status().term;
    (0..3).for_each(|n| cluster.memory(n).hold_flushes());
    // Long enough for several decisions of the leader, and for an election if the followers fell silent.
    let hang = async {
        eventually("the flush is overdue", || {
            (leader.log_stats().flushing_for > Duration::from_secs(9)).then_some(())
        })
        .await;
        (0..3).for_each(|n| cluster.memory(n).release_flushes());
    };
    let (_unknown, ()) = tokio::join!(leader.propose(vec![put(1)]), hang);
    assert_eq!(written(&cluster.converged(cluster.write(2).await).await), [1, 2].into());
    assert_eq!((leader.status().term, *leader.step_down().borrow()), (term, None));
}

#[tokio::test]
async fn a_leader_that_cannot_apply_transfers_leadership() {
    let cluster = Cluster::three(12).await;
    let old = cluster.leader().await;
    let heir = cluster.follower().await;
    let disk = cluster.memory(heir);
    disk.hold_reads(true);
    // An entry that is too large for the log cache is read from the disk, unless it is committed before this disk has
    // flushed it. That depends on which member is faster, so write until a read hangs.
    let mut writes = 0;
    let revision = loop {
        let large = Envelope { actor: Actor::User("x".repeat(100 << 10).into()), ..put(writes) };
        let (revision, _) = cluster.node(old).propose(vec![large]).await.unwrap()[0];
        writes += 1;
        let is_applied = || cluster.node(heir).view().applied().index >= revision;
        eventually("the entry is applied or read", || (disk.holds_a_read() || is_applied()).then_some(()))
            .await;
        if disk.holds_a_read() {
            break revision;
        }
        assert!(writes < 100, "no entry was read from the disk");
    };
    // A transfer is refused or given up while the successor is slow to answer.
    let name = cluster.members[heir].name.clone();
    let step_down = cluster.node(heir).step_down();
    for _ in 0..10 {
        let has_led = cluster.node(heir).leadership().borrow().me || step_down.borrow().is_some();
        if has_led {
            break;
        }
        let leader = cluster.node(cluster.leader().await);
        let _ = leader.transfer_leadership(Some(&name), ChangeOptions::default()).await;
    }
    let gave_up = eventually("the successor steps down", || *step_down.borrow()).await;
    assert_eq!(gave_up.reason, StepDownReason::Apply);
    assert!(cluster.node(heir).view().applied().index < revision);
    let last = cluster.write(writes).await;
    disk.hold_reads(false);
    assert_eq!(written(&cluster.converged(last).await), (0..=writes).collect());
}

#[tokio::test]
async fn a_follower_that_loses_what_it_had_not_flushed_yet_catches_up_all_the_same() {
    let keeps_all = RaftConfig { snapshot_every: 1 << 30, timers: PATIENT_TIMERS, ..config() };
    let mut cluster = Cluster::started(Cluster::new(3, true, 13, keeps_all)).await;
    let lagging = cluster.follower().await;
    cluster.kill(lagging);
    let large = |id| Envelope { actor: Actor::User("x".repeat(100 << 10).into()), ..put(id) };
    let old = cluster.leader().await;
    for id in 0..60 {
        cluster.node(old).propose(vec![large(id)]).await.unwrap();
    }
    // The entries that it lacks are of an earlier term than the one that sends them.
    assert!(cluster.node(old).hand_over().await);
    let leader = cluster.leader().await;
    cluster.write(60).await;
    let disk = cluster.memory(lagging);
    disk.slow_flushes(Duration::from_millis(300));
    cluster.start(lagging).await;
    let id = cluster.node(lagging).identity().id;
    eventually("it has flushed some", || {
        let members = cluster.node(leader).status().members;
        members.iter().any(|member| member.id == id && member.matched > Some(Revision(5))).then_some(())
    })
    .await;
    cluster.power_cut(lagging);
    disk.slow_flushes(Duration::ZERO);
    cluster.start(lagging).await;
    let revision = cluster.write(61).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..62).collect());
    assert_eq!(cluster.leader().await, leader, "it took another leader");
}
