use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_model::{Revision, Term};
use quorate_raft::{ORDERS_WITHIN, Update};
use quorate_state::{Change, Object};

use crate::cluster::{Cluster, put, written};

#[tokio::test]
async fn a_follower_reads_what_was_acknowledged_elsewhere_before() {
    let cluster = Cluster::three(1).await;
    let follower = cluster.follower().await;
    for id in 0..30 {
        let revision = cluster.write(id).await;
        assert!(cluster.node(follower).read_index().await.unwrap() >= revision);
        assert!(written(&cluster.node(follower).view()).contains(&id), "write {id} is not there");
    }
}

#[tokio::test]
async fn a_read_that_may_be_old_needs_no_quorum_for_as_long() {
    let mut cluster = Cluster::three(5).await;
    let revision = cluster.write(0).await;
    let alone = cluster.follower().await;
    assert!(cluster.node(alone).read_index().await.unwrap() >= revision);
    (0..3).filter(|n| *n != alone).for_each(|n| cluster.kill(n));
    let node = cluster.node(alone);
    assert!(node.read_within(Duration::from_secs(3600)).await.unwrap() >= revision);
    assert!(node.read_within(Duration::ZERO).await.is_err());
}

#[tokio::test]
async fn a_leader_without_a_quorum_gives_no_orders() {
    let mut cluster = Cluster::three(6).await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).leadership().borrow().term;
    assert!(cluster.node(leader).still_leads(term).await);
    assert!(!cluster.node(leader).still_leads(Term(term.0 - 1)).await, "that leader was another one");
    let followers: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
    assert!(!cluster.node(followers[0]).still_leads(term).await);
    followers.into_iter().for_each(|n| cluster.kill(n));
    tokio::time::sleep(ORDERS_WITHIN).await;
    assert!(!cluster.node(leader).still_leads(term).await);
}

#[tokio::test]
async fn many_reads_share_their_rounds_and_all_are_answered() {
    let cluster = Cluster::three(2).await;
    let revision = cluster.write(1).await;
    let reads = cluster.running().into_iter().flat_map(|n| std::iter::repeat_n(n, 200));
    for read in join_all(reads.map(|n| cluster.node(n).read_index())).await {
        assert!(read.unwrap() >= revision);
    }
}

#[tokio::test]
async fn a_proposal_carries_many_envelopes_with_an_answer_each() {
    let cluster = Cluster::three(3).await;
    let leader = cluster.leader().await;
    let replies = cluster.node(leader).propose((0..100).map(put).collect()).await.unwrap();
    assert_eq!(replies.len(), 100);
    assert!(replies.iter().all(|(revision, outcome)| *revision == replies[0].0 && outcome.is_ok()));
    assert_eq!(cluster.node(leader).propose(Vec::new()).await.unwrap(), []);
    assert_eq!(written(&cluster.converged(replies[0].0).await), (0..100).collect());
}

#[tokio::test]
async fn updates_come_in_order_on_every_member() {
    let cluster = Cluster::three(4).await;
    let mut watchers: Vec<_> = cluster.running().into_iter().map(|n| cluster.node(n).updates()).collect();
    cluster.write_all(0..50).await;
    for watcher in &mut watchers {
        let mut last = Revision(0);
        let mut seen = Vec::new();
        while seen.len() < 50 {
            let update = watcher.recv().await.unwrap();
            assert!(update.revision() > last);
            last = update.revision();
            let Update::Changed { events, .. } = update else { panic!("nothing was replaced") };
            let events: Arc<[_]> = events;
            for event in events.iter() {
                assert_eq!((event.change, event.revision), (Change::Created, last));
                if let Object::Manager(m) = &event.object {
                    seen.push(m.id.0);
                }
            }
        }
        assert_eq!(seen, (0..50).collect::<Vec<_>>());
    }
}
