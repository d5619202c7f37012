//! Links that pass heartbeats, but carry large messages slowly, in part or not at all.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::{Rng, TaskGroup};
use quorate_raft::{Impairment, RaftConfig, StepDownReason};
use quorate_state::{Actor, Command, Envelope};
use tokio::sync::watch;

use crate::cluster::{Cluster, PATIENT_TIMERS, config, eventually, put, written};
use crate::proxy::{self, Link};

const KIB: usize = 1 << 10;

/// Three running managers behind proxies.
struct Proxied {
    cluster: Cluster,
    links: Vec<Arc<watch::Sender<Link>>>,
    _group: TaskGroup,
}

impl Proxied {
    async fn start(seed: u64, config: RaftConfig) -> Proxied {
        let group = TaskGroup::new("proxies", |failure| eprintln!("{failure}"));
        let mut cluster = Cluster::new(3, true, seed, RaftConfig { timers: PATIENT_TIMERS, ..config });
        let links = proxy::before_all(&mut cluster, &group).await;
        let cluster = Cluster::started(cluster).await;
        cluster.converged(cluster.write(0).await).await;
        Proxied { cluster, links, _group: group }
    }

    fn change_all(&self, change: impl Fn(&mut Link)) {
        self.links.iter().for_each(|link| link.send_modify(&change));
    }

    async fn impairment(&self, n: usize, expected: Option<Impairment>) {
        let impairment = self.cluster.node(n).impairment();
        eventually("the impairment shows", || (*impairment.borrow() == expected).then_some(())).await;
    }
}

fn large(id: u64, bytes: usize) -> Envelope {
    Envelope { actor: Actor::User("x".repeat(bytes).into()), ..put(id) }
}

fn is_large(packet: &[u8]) -> bool {
    packet.len() > 8 * KIB
}

#[tokio::test]
async fn an_entry_that_takes_longer_than_every_timeout_is_sent_once_and_acknowledged() {
    let impatient = Duration::from_secs(2);
    let proxied =
        Proxied::start(1, RaftConfig { stall_timeout: impatient, propose_timeout: impatient, ..config() })
            .await;
    let cluster = &proxied.cluster;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    proxied.change_all(|link| link.rate = Some(128 << 10));
    let replies = cluster.node(leader).propose(vec![large(1, 1024 * KIB)]).await.unwrap();
    cluster.converged(replies[0].0).await;
    assert!(proxied.links[follower].borrow().carried < 1500 * KIB);
    assert_eq!(*cluster.node(leader).step_down().borrow(), None);
}

#[tokio::test]
async fn an_entry_arrives_over_connections_that_never_carry_all_of_it() {
    let proxied = Proxied::start(2, config()).await;
    let cluster = &proxied.cluster;
    proxied.change_all(|link| {
        link.closes_after = Some(300 * KIB);
        link.rate = Some(1 << 20);
    });
    let replies = cluster.node(cluster.leader().await).propose(vec![large(1, 1024 * KIB)]).await.unwrap();
    assert_eq!(written(&cluster.converged(replies[0].0).await), [0, 1].into());
}

#[tokio::test]
async fn a_snapshot_arrives_over_connections_that_never_carry_all_of_it() {
    let mut proxied = Proxied::start(3, RaftConfig { snapshot_every: 10, keep_logs: 0, ..config() }).await;
    let absent = proxied.cluster.follower().await;
    proxied.cluster.kill(absent);
    let leader = proxied.cluster.node(proxied.cluster.leader().await).clone();
    let mut rng = Rng::seeded(3);
    for id in 1..=12 {
        let mut write = put(id);
        let Command::UpsertManager { manager } = &mut write.command else { unreachable!() };
        // Compression halves it.
        manager.binary_version = (0..16 * KIB).map(|_| format!("{:016x}", rng.next_u64())).collect();
        leader.propose(vec![write]).await.unwrap();
    }
    let last = proxied.cluster.write(13).await;
    leader.build_snapshot().await.unwrap();
    eventually("the log is purged", || (leader.status().purged >= Some(last)).then_some(())).await;

    proxied.links[absent].send_modify(|link| {
        link.closes_after = Some(400 * KIB);
        link.rate = Some(2 << 20);
    });
    proxied.cluster.start(absent).await;
    assert_eq!(written(&proxied.cluster.converged(last).await), (0..=13).collect());
    assert!(proxied.links[absent].borrow().carried > 1024 * KIB, "the snapshot is smaller than one block");
}

#[tokio::test]
async fn a_follower_that_gets_only_heartbeats_is_impaired() {
    let proxied = Proxied::start(4, config()).await;
    let cluster = &proxied.cluster;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    proxied.links[follower].send_modify(|link| link.drops = Some(is_large));
    cluster.node(leader).propose(vec![large(1, 20 * KIB)]).await.unwrap();
    proxied.impairment(follower, Some(Impairment::Lagging)).await;
    assert_eq!(*cluster.node(leader).impairment().borrow(), None);

    proxied.links[follower].send_modify(|link| link.drops = None);
    proxied.impairment(follower, None).await;
}

#[tokio::test]
async fn a_leader_whose_entries_reach_nobody_yields_to_a_voter_whose_do() {
    let proxied = Proxied::start(5, config()).await;
    let cluster = &proxied.cluster;
    let old = cluster.node(cluster.leader().await);
    // Only this leader has that entry, so it is as if only its packets were lost.
    proxied.change_all(|link| link.drops = Some(|packet| packet.windows(64).any(|part| part == [b'x'; 64])));
    assert!(old.propose(vec![large(1, 20 * KIB)]).await.is_err());
    let step_down = eventually("the leader steps down", || *old.step_down().borrow()).await;
    assert_eq!(step_down.reason, StepDownReason::Commit);
    assert_eq!(written(&cluster.converged(cluster.write(2).await).await), [0, 2].into());
}

#[tokio::test]
async fn a_leader_stays_if_no_voter_could_do_better_and_all_say_that_writes_are_stalled() {
    let proxied = Proxied::start(6, config()).await;
    let cluster = &proxied.cluster;
    let leader = cluster.node(cluster.leader().await);
    let term = leader.status().term;
    assert!(!leader.is_too_slow_for(1024 * KIB).await);
    proxied.change_all(|link| link.drops = Some(is_large));
    assert!(leader.is_too_slow_for(1024 * KIB).await);
    assert!(leader.propose(vec![large(1, 20 * KIB)]).await.is_err());
    for n in 0..3 {
        proxied.impairment(n, Some(Impairment::WritesStalled)).await;
    }
    assert_eq!(leader.status().term, term);

    // Another voter's links may be the first to recover.
    proxied.change_all(|link| link.drops = None);
    cluster.converged(cluster.write(2).await).await;
    for n in 0..3 {
        proxied.impairment(n, None).await;
    }
}
