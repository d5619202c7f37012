//! Disks that go back in time, and copies of them.

use std::time::Duration;

use quorate_base::Rng;
use quorate_model::RaftId;
use quorate_raft::{FatalError, Impairment, Node, ProposeError, Topic};
use quorate_storage::{DiskCopy, LogOptions, MemoryDisk, Storage};
use quorate_wire::agent::StatePosition;

use crate::cluster::{Cluster, config, eventually, put, written};

impl Cluster {
    /// Restarts a manager on a copy of a disk.
    async fn roll_back(&mut self, n: usize, copy: &DiskCopy) {
        if self.is_running(n) {
            self.kill(n);
        }
        self.memory(n).restore(copy);
        self.start(n).await;
    }

    /// Waits until a manager knows of its rollback, and restarts it as its daemon would.
    async fn set_aside(&mut self, n: usize) {
        let old = self.node(n).identity().id;
        eventually("the rollback is recognised", || self.node(n).must_rejoin().then_some(())).await;
        assert!(matches!(self.node(n).propose(vec![put(999)]).await, Err(ProposeError::NotLeader { .. })));
        assert!(self.node(n).read_index().await.is_err());
        self.stop(n).await;
        self.start(n).await;
        let new = self.node(n).identity().id;
        assert_ne!(new, old);
    }

    /// Waits until the running managers, and no others, are voters.
    async fn all_vote(&self) {
        let ids: Vec<RaftId> = self.running().into_iter().map(|n| self.node(n).identity().id).collect();
        let is_settled = |n: usize| {
            let status = self.node(n).status();
            let are_current = status.members.iter().all(|member| member.voter && ids.contains(&member.id));
            are_current && status.members.len() == ids.len() && !status.changing
        };
        eventually("all managers vote", || self.running().into_iter().all(is_settled).then_some(())).await;
    }

    /// Copies the three managers, and runs the copies through several elections while the originals are stopped.
    /// Returns the copies and their last leader, which has promises of both others. The originals stay stopped.
    async fn run_test_restore(&mut self) -> (Vec<DiskCopy>, usize) {
        self.converged(self.write(1).await).await;
        let originals = self.stop_and_copy().await;
        let mut copies = Vec::new();
        let mut leader = 0;
        for id in 100..104 {
            self.start_three().await;
            self.converged(self.write(id).await).await;
            leader = self.leader().await;
            copies = self.stop_and_copy().await;
        }
        originals.iter().enumerate().for_each(|(n, original)| self.memory(n).restore(original));
        (copies, leader)
    }

    /// Returns the copies of a rehearsal, with the originals running again.
    async fn rehearse_restore(&mut self) -> Vec<DiskCopy> {
        let (copies, _) = self.run_test_restore().await;
        self.start_three().await;
        self.converged(self.write(2).await).await;
        copies
    }

    fn open(&self, n: usize, disk: &MemoryDisk) -> Storage {
        let name = &self.members[n].name;
        Storage::open_memory(disk, name, LogOptions::default(), &mut Rng::seeded(1)).unwrap().storage
    }

    /// Only a manager that has saved promises also saves how far it has applied its log.
    fn has_saved_promises(&self, n: usize) -> bool {
        let scratch = MemoryDisk::new();
        scratch.restore(&self.memory(n).copy());
        self.open(n, &scratch).rollback.promises().is_some()
    }

    /// Gives the stopped manager `to` the vote and the further entries of `from`, without the news of their commit.
    async fn hand_over_entries(&self, from: usize, to: usize) {
        let source = self.open(from, &self.memory(from));
        let target = self.open(to, &self.memory(to));
        let first = target.log.bounds().end;
        let (_, entries) = source.log.read(first..source.log.bounds().end, usize::MAX).await.unwrap();
        let _durable = target.log.save_vote(source.log.vote().unwrap()).await.unwrap();
        target.log.append(first, entries, Box::new(drop)).await.unwrap();
        source.close().await;
        target.close().await;
    }

    async fn start_three(&mut self) {
        for n in 0..3 {
            self.start(n).await;
        }
    }

    async fn stop_and_copy(&mut self) -> Vec<DiskCopy> {
        for n in 0..3 {
            self.stop(n).await;
        }
        (0..3).map(|n| self.memory(n).copy()).collect()
    }

    /// Restarts each manager in turn, with a write in between. Returns a copy of each from when it was stopped.
    async fn back_up_in_turn(&mut self) -> Vec<DiskCopy> {
        let mut copies = Vec::new();
        for n in 0..3 {
            // The others learn of the promises in this leader's term, which a later one then surpasses.
            self.converged(self.write(n as u64).await).await;
            if self.leader().await != n {
                let name = self.members[n].name.clone();
                let _retried =
                    self.node(self.leader().await).transfer_leadership(Some(&name), Default::default()).await;
            }
            self.converged(self.write(10 + n as u64).await).await;
            self.stop(n).await;
            copies.push(self.memory(n).copy());
            self.start(n).await;
        }
        copies
    }

    /// A write that only the leader and `follower` have, and that the latter has therefore acknowledged.
    async fn write_with_only(&mut self, follower: usize, id: u64) -> (usize, usize) {
        let leader = self.leader().await;
        let absent = self.running().into_iter().find(|n| ![leader, follower].contains(n)).unwrap();
        self.stop(absent).await;
        self.write(id).await;
        (leader, absent)
    }
}

/// A cluster that lists only the first of its `size` managers, which runs.
async fn alone(size: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(size, true, seed, config());
    cluster.listed.retain(|name, _| name == "m1");
    for member in &mut cluster.members[1..] {
        member.join = cluster.listed.values().cloned().collect();
    }
    cluster.start(0).await;
    cluster.write(1).await;
    cluster
}

fn position(node: &Node) -> StatePosition {
    // These states have no settings, and so no epoch of their own.
    StatePosition { epoch: node.identity().epoch, ..node.position(&node.view(), node.status().term) }
}

fn warns(node: &Node, text: &str) -> bool {
    node.notices().iter().any(|notice| notice.topic == Topic::Rollback && notice.message.contains(text))
}

#[tokio::test]
async fn a_follower_that_lost_one_acknowledgement_votes_again_only_under_a_new_id() {
    let mut cluster = Cluster::three(1).await;
    cluster.converged(cluster.write(1).await).await;
    let follower = cluster.follower().await;
    let copy = cluster.memory(follower).copy();
    let (leader, absent) = cluster.write_with_only(follower, 2).await;
    // The promise must survive a restart of the only manager that has it.
    cluster.kill(follower);
    cluster.stop(leader).await;
    cluster.start(leader).await;
    cluster.roll_back(follower, &copy).await;
    eventually("it is suspended", || warns(cluster.node(follower), "keeps its data").then_some(())).await;
    assert!(cluster.node(leader).read_index().await.is_err(), "the two are no quorum");
    // The suspension outlasts its accuser, which has the only copy of a write.
    cluster.stop(leader).await;
    cluster.start(absent).await;
    let impairment = cluster.node(absent).impairment();
    eventually("no leader is elected", || {
        (*impairment.borrow() == Some(Impairment::Leaderless)).then_some(())
    })
    .await;
    assert!(!cluster.node(follower).must_rejoin());

    cluster.start(leader).await;
    cluster.set_aside(follower).await;
    cluster.all_vote().await;
    assert!(warns(cluster.node(follower), "its disk was rolled back"));
    // The same snapshot again, whose Raft id is no member any more.
    cluster.roll_back(follower, &copy).await;
    cluster.set_aside(follower).await;
    cluster.all_vote().await;
    assert_eq!(written(&cluster.converged(cluster.write(3).await).await), [1, 2, 3].into());
}

#[tokio::test]
async fn the_first_manager_rejoins_however_much_it_has_written_alone() {
    let mut cluster = alone(3, 2).await;
    let copy = cluster.memory(0).copy();
    for n in [1, 2] {
        cluster.start(n).await;
        let addr = cluster.members[n].addr.to_string();
        cluster.node(0).add_manager(&addr, false, Default::default()).await.unwrap();
    }
    cluster.all_vote().await;
    cluster.converged(cluster.write(2).await).await;
    for n in 0..3 {
        cluster.kill(n);
    }
    cluster.roll_back(0, &copy).await;
    cluster.write_all(100..130).await;
    let seen_alone = position(cluster.node(0));
    // After this restart, its disk keeps every promise by the numbers.
    cluster.stop(0).await;
    for n in 0..3 {
        cluster.start(n).await;
    }
    cluster.set_aside(0).await;
    cluster.all_vote().await;
    assert_eq!(written(&cluster.converged(cluster.write(3).await).await), [1, 2, 3].into());
    assert!(!cluster.node(cluster.leader().await).lacks("m1", seen_alone).await, "its agent is taken back");
}

#[tokio::test]
async fn a_single_manager_stops_serving_when_a_node_knows_better() {
    let mut cluster = alone(1, 3).await;
    let before = position(cluster.node(0));
    let copy = cluster.memory(0).copy();
    cluster.write(2).await;
    let seen = position(cluster.node(0));
    cluster.roll_back(0, &copy).await;
    // Its term and its revision are now past those that the node has seen.
    cluster.write_all(100..110).await;
    let node = cluster.node(0);
    assert!(!node.lacks("n1", before).await && node.may_serve());
    assert!(node.lacks("n2", seen).await);
    assert!(matches!(node.propose(vec![put(3)]).await, Err(ProposeError::NotLeader { .. })));
    assert!(warns(node, "a newer one was seen by n2") && !node.must_rejoin());
}

#[tokio::test]
async fn it_takes_two_nodes_to_stop_a_quorum() {
    let cluster = Cluster::three(4).await;
    let node = cluster.node(cluster.leader().await);
    let seen = StatePosition { revision: 1000, ..position(node) };
    for _ in 0..2 {
        assert!(node.lacks("n1", seen).await && node.may_serve());
    }
    assert!(warns(node, "node n1 has seen a newer state"));
    assert!(node.lacks("n2", seen).await && !node.may_serve());
}

#[tokio::test]
async fn a_leader_that_an_unnoticed_rollback_elected_overwrites_no_committed_entry() {
    let mut cluster = Cluster::three(5).await;
    cluster.converged(cluster.write(1).await).await;
    let follower = cluster.follower().await;
    let copy = cluster.memory(follower).copy();
    let (leader, absent) = cluster.write_with_only(follower, 2).await;
    let last = cluster.converged(cluster.write(3).await).await.applied().index;
    cluster.kill(follower);
    cluster.stop(leader).await;
    cluster.roll_back(follower, &copy).await;
    cluster.start(absent).await;
    cluster.write_all(100..110).await;
    cluster.converged(last).await;
    cluster.kill(follower);

    cluster.start(leader).await;
    // The other one leads still, or is a candidate.
    let refuses =
        || ["stopped following", "has another history"].iter().any(|text| warns(cluster.node(leader), text));
    eventually("it refuses the other history", || refuses().then_some(())).await;
    assert_eq!(cluster.node(leader).status().last_log, Some(last), "its log is unchanged");
}

#[tokio::test]
async fn an_outdated_copy_does_not_displace_its_stopped_original() {
    let mut cluster = Cluster::new(4, true, 6, config());
    cluster.listed.remove("m4");
    for n in 0..3 {
        cluster.start(n).await;
    }
    cluster.converged(cluster.write(1).await).await;
    let original = cluster.follower().await;
    let id = cluster.node(original).identity().id;
    let copy = cluster.memory(original).copy();
    let (_, absent) = cluster.write_with_only(original, 2).await;
    cluster.start(absent).await;
    cluster.converged(cluster.write(3).await).await;
    cluster.stop(original).await;

    cluster.members[3].name = cluster.members[original].name.clone();
    cluster.members[3].join = cluster.listed.values().cloned().collect();
    cluster.roll_back(3, &copy).await;
    let error = cluster.node(3).fatal().await;
    assert!(matches!(error, FatalError::OutdatedCopy { .. }), "{error}");
    cluster.kill(3);
    cluster.start(original).await;
    cluster.converged(cluster.write(4).await).await;
    cluster.all_vote().await;
    assert_eq!(cluster.node(original).identity().id, id);
}

#[tokio::test]
async fn a_copy_with_a_later_history_is_refused_and_nobody_else_changes() {
    let mut cluster = Cluster::new(4, true, 7, config());
    cluster.listed.remove("m4");
    cluster.start_three().await;
    let copies = cluster.rehearse_restore().await;
    let term = cluster.node(cluster.leader().await).status().term;
    let original = cluster.follower().await;

    // Like a machine that listens on its own address, and still advertises its original's.
    cluster.members[3].name = cluster.members[original].name.clone();
    cluster.members[3].listen = Some(cluster.members[3].addr);
    cluster.members[3].addr = cluster.members[original].addr;
    cluster.roll_back(3, &copies[original]).await;
    let error = cluster.node(3).fatal().await;
    assert!(matches!(error, FatalError::Copied { .. }), "{error}");
    // A real one would exit now. This one goes on calling.
    let impairment = cluster.node(3).impairment();
    eventually("it has found no leader", || {
        (*impairment.borrow() == Some(Impairment::Leaderless)).then_some(())
    })
    .await;
    cluster.kill(3);

    assert_eq!(written(&cluster.converged(cluster.write(3).await).await), [1, 2, 3].into());
    assert_eq!(cluster.node(cluster.leader().await).status().term, term);
    assert!((0..3).all(|n| !warns(cluster.node(n), "")));
}

#[tokio::test]
async fn a_copy_with_a_later_history_in_its_originals_place_stops_no_election() {
    let mut cluster = Cluster::three(8).await;
    let copies = cluster.rehearse_restore().await;
    let originals = cluster.stop_and_copy().await;
    cluster.roll_back(0, &copies[0]).await;
    for n in [1, 2] {
        cluster.start(n).await;
    }
    let revision = cluster.write(3).await;
    let leader = cluster.leader().await;
    assert_ne!(leader, 0);
    // Which side notices depends on the promises that the copy happens to have.
    let is_reported =
        |n| warns(cluster.node(n), "has another history") || warns(cluster.node(n), "stopped following");
    eventually("the fork is reported", || (0..3).any(is_reported).then_some(())).await;

    cluster.roll_back(0, &originals[0]).await;
    // If the copy has responded at its address, the original has broken the copy's promises.
    let has_caught_up = || cluster.node(0).view().applied().index >= revision;
    eventually("the original is back", || (has_caught_up() || cluster.node(0).must_rejoin()).then_some(()))
        .await;
    if cluster.node(0).must_rejoin() {
        cluster.set_aside(0).await;
    }
    assert_eq!(written(&cluster.converged(revision).await), [1, 2, 3].into());
    assert!([1, 2].iter().all(|n| cluster.node(*n).may_serve()));
}

#[tokio::test]
async fn a_manager_learns_of_a_copys_fork_from_the_third_only_if_it_stores_the_entry() {
    let mut cluster = Cluster::three(11).await;
    eventually("all have saved promises", || (0..3).all(|n| cluster.has_saved_promises(n)).then_some(()))
        .await;
    let (copies, replaced) = cluster.run_test_restore().await;
    let current = (replaced + 1) % 3;
    let lagging = (replaced + 2) % 3;
    for n in [replaced, current] {
        cluster.start(n).await;
    }
    cluster.converged(cluster.write(2).await).await;
    for n in [current, replaced] {
        cluster.stop(n).await;
    }
    cluster.roll_back(replaced, &copies[replaced]).await;
    let is_suspended = |cluster: &Cluster| warns(cluster.node(lagging), "keeps its data");

    // Without the entry it could as well have been restored, with the copy and the current one in each other's roles.
    cluster.start(lagging).await;
    eventually("it is suspended", || is_suspended(&cluster).then_some(())).await;
    let questions = |cluster: &Cluster| cluster.members[current].calls.of("DescribeLog");
    let before = questions(&cluster);
    cluster.start(current).await;
    eventually("it keeps asking the current one", || {
        assert!(is_suspended(&cluster));
        (questions(&cluster) >= before + 8).then_some(())
    })
    .await;

    for n in [current, lagging] {
        cluster.stop(n).await;
    }
    cluster.hand_over_entries(current, lagging).await;
    cluster.start(lagging).await;
    eventually("it is suspended again", || is_suspended(&cluster).then_some(())).await;
    cluster.start(current).await;
    let revision = cluster.write(3).await;
    cluster.kill(replaced);
    assert_eq!(written(&cluster.converged(revision).await), [1, 2, 3].into());
}

#[tokio::test]
async fn managers_from_snapshots_of_different_moments_wait_for_all_and_return_with_the_newest_log() {
    let mut cluster = Cluster::three(9).await;
    let copies = cluster.back_up_in_turn().await;
    let ids = [0, 1, 2].map(|n| cluster.node(n).identity().id);
    (0..3).for_each(|n| cluster.kill(n));
    for n in [0, 2] {
        cluster.roll_back(n, &copies[n]).await;
    }
    let command = "run quorate cluster recover on manager m3";
    eventually("the command is named", || warns(cluster.node(0), command).then_some(())).await;

    cluster.roll_back(1, &copies[1]).await;
    let state = cluster.converged(cluster.write(3).await).await;
    assert_eq!(written(&state), [0, 1, 2, 3, 10, 11, 12].into());
    assert_eq!([0, 1, 2].map(|n| cluster.node(n).identity().id), ids);
    // Those that were suspended are a quorum again.
    eventually("all serve", || (0..3).all(|n| cluster.node(n).may_serve()).then_some(())).await;
    cluster.kill(2);
    cluster.write(4).await;
}

#[tokio::test]
async fn two_older_snapshots_that_start_first_do_not_go_on_without_the_newest() {
    let mut cluster = Cluster::three(10).await;
    cluster.converged(cluster.write(1).await).await;
    // These two cannot tell that they are old.
    let older = cluster.stop_and_copy().await;
    cluster.start_three().await;
    cluster.converged(cluster.write(2).await).await;
    cluster.stop_and_copy().await;

    cluster.config.start_grace = Duration::from_secs(3600);
    let pre_votes = |cluster: &Cluster| cluster.members[0].calls.of("PreVote");
    let before = pre_votes(&cluster);
    for n in [0, 1] {
        cluster.roll_back(n, &older[n]).await;
    }
    eventually("one keeps asking", || (pre_votes(&cluster) >= before + 3).then_some(())).await;
    cluster.config.start_grace = Duration::ZERO;
    cluster.start(2).await;
    // Depending on whose promises it had saved, it may have one of the others set its store aside.
    cluster.write(3).await;
    assert_eq!(written(&cluster.node(2).view()), [1, 2, 3].into());
}
