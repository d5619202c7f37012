//! Peer status tests with real nodes on loopback and in-memory disks.

use std::sync::{Arc, Mutex};

use openraft::network::{RPCOption, RaftNetworkFactory as _, RaftNetworkV2 as _};
use openraft::raft::VoteRequest;
use quorate_base::{Rng, TaskGroup, TaskKind};
use quorate_pki::{Profile, Security};
use quorate_state::{Actor, Command, Envelope};
use quorate_storage::{LogOptions, MemoryDisk, Storage};

use super::*;
use crate::monitor::clocks::PeerClocks;
use crate::transport::network::Network;
use crate::types::Vote;
use crate::{Advertised, ChangeOptions, MemberChange, MembershipError, RaftConfig, Setup, Timers};

/// Nothing here takes longer unless it is stuck.
const DEADLINE: Duration = Duration::from_secs(60);

struct Member {
    node: Node,
    disk: MemoryDisk,
    addr: String,
}

/// Starts one manager per clock. The first `formed` bootstrap a cluster; the others wait to be added.
async fn managers(formed: usize, clocks: &[Clock], group: &TaskGroup) -> Vec<Member> {
    let security = Security::PlaintextLoopback;
    let mut listeners = Vec::new();
    for _ in clocks {
        listeners.push(security.listen(Profile::Peer, ([127, 0, 0, 1], 0).into()).await.unwrap());
    }
    let name = |at: usize| format!("m{}", at + 1);
    let addrs: Vec<String> = listeners.iter().map(|listener| listener.local_addr().to_string()).collect();
    let list: BTreeMap<String, String> = (0..formed).map(|at| (name(at), addrs[at].clone())).collect();
    // Slow enough for a debug build on a busy machine.
    let [heartbeat, election_min, election_max] = [100, 400, 800].map(Duration::from_millis);
    let timers = Timers { heartbeat, election_min, election_max };
    let mut members = Vec::new();
    for (at, listener) in listeners.into_iter().enumerate() {
        let disk = MemoryDisk::new();
        let mut rng = Rng::seeded(at as u64 + 1);
        let setup = Setup {
            opened: Storage::open_memory(&disk, &name(at), LogOptions::default(), &mut rng).unwrap(),
            addr: addrs[at].clone(),
            advertised: Advertised::default(),
            managers: if at < formed { list.clone() } else { BTreeMap::new() },
            join: if at < formed { Vec::new() } else { vec![addrs[0].clone()] },
            config: RaftConfig {
                timers,
                stuck_after: Duration::from_secs(1),
                read_timeout: DEADLINE / 2,
                ..RaftConfig::default()
            },
            security: security.clone(),
            rng,
        };
        let node = Node::start_at(setup, group, Box::new(drop), clocks[at].clone()).await.unwrap();
        let router = security.server(Profile::Peer).add_service(node.service());
        group.spawn(TaskKind::critical("server"), router.serve_with_incoming(listener.incoming()));
        members.push(Member { node, disk, addr: addrs[at].clone() });
    }
    members
}

/// A write.
fn consistency_check() -> Envelope {
    let actor = Actor::User("test".into());
    let proposed_at = Timestamp::EPOCH;
    Envelope {
        proposed_at,
        fence: None,
        actor,
        request: None,
        trace: None,
        audit: None,
        command: Command::MarkState,
    }
}

async fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let found = tokio::time::timeout(DEADLINE, async {
        loop {
            match look() {
                Some(found) => return found,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    });
    found.await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"))
}

async fn leader(members: &[Member]) -> usize {
    until("a leader", || members.iter().position(|member| member.node.leadership().borrow().me)).await
}

fn notice(member: &Member, topic: Topic) -> Option<Notice> {
    member.node.notices().into_iter().find(|notice| notice.topic == topic)
}

#[tokio::test]
async fn all_managers_know_why_a_leader_gave_up_while_its_disk_still_hangs() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let members = managers(3, &[Clock::system(), Clock::system(), Clock::system()], &group).await;
    let old = leader(&members).await;
    // The watchdog needs a reachable successor.
    until("all answer", || {
        let status = members[old].node.status();
        status.members.iter().all(|m| m.id == status.id || m.last_answer.is_some()).then_some(())
    })
    .await;
    members[old].disk.hold_flushes();
    let term = members[old].node.leadership().borrow().term;
    // The others are a quorum without it.
    members[old].node.propose(vec![consistency_check()]).await.unwrap();
    for member in &members {
        let reported = until("a notice", || notice(member, Topic::StepDown)).await;
        let message = format!("gave up its leadership in term {term}: {}", StepDownReason::Flush);
        assert_eq!((reported.manager, reported.message), (format!("m{}", old + 1), message));
        assert!(reported.ago.is_some_and(|ago| ago < DEADLINE));
    }
    members[old].disk.release_flushes();
}

#[tokio::test]
async fn a_clock_that_is_far_off_keeps_a_manager_out_but_ends_no_membership() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let late = Clock::system().now().saturating_sub(Duration::from_secs(7_200));
    let members = managers(1, &[Clock::system(), Clock::manual(late), Clock::system()], &group).await;
    leader(&members).await;
    let first = &members[0].node;
    let options = ChangeOptions::default();
    let refused = first.add_manager(&members[1].addr, false, options).await.unwrap_err();
    assert!(matches!(refused, MembershipError::ClockOff { .. }), "{refused}");
    let message = refused.to_string();
    let clock = format!("the clock of manager m2 at {} is 2h", members[1].addr);
    assert!(
        message.starts_with(&clock) && message.contains("behind the other managers': synchronize it"),
        "{message}"
    );

    // A member whose clock drifts after it was added.
    first.add_learner(members[1].node.identity().id, "m2", &members[1].addr).await.unwrap();
    let reported = until("a notice", || notice(&members[0], Topic::Clock)).await;
    assert!(reported.manager == "m2" && reported.message.starts_with("its clock is 2h"), "{reported:?}");
    // Two could vote together.
    assert_eq!(first.add_manager(&members[2].addr, false, options).await.unwrap(), "m3");
    let both = ["m2".to_owned(), "m3".to_owned()];
    let refusal = async {
        // The error is `Lagging` until both have caught up.
        while let Err(refused) = first.change_managers(MemberChange::Promote, &both, options).await {
            if matches!(refused, MembershipError::ClockOff { .. }) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        false
    };
    assert!(tokio::time::timeout(DEADLINE, refusal).await.unwrap(), "it votes");
    let status = first.status();
    assert_eq!((status.members.len(), status.members.iter().filter(|m| m.voter).count()), (3, 1));
}

#[tokio::test]
async fn a_manager_keeps_the_others_time_from_the_moment_that_its_clock_jumps() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let jump = Arc::new(Mutex::new(Duration::ZERO));
    let ahead = jump.clone();
    let jumping = Clock::system().corrected(move |now| now.saturating_add(*lock(&ahead)));
    let members = managers(3, &[jumping.clone(), Clock::system(), Clock::system()], &group).await;
    let checked = members[0].node.checked_clock(jumping);
    let a_day_ahead = || Clock::system().now().saturating_add(Duration::from_secs(86_400));
    let overruled = || lock(&members[0].node.core.peer_clocks).overruled(a_day_ahead(), checked.monotonic());
    until("a reading of a voter", overruled).await;
    let skew = || checked.now().as_millis().abs_diff(Clock::system().now().as_millis());

    *lock(&jump) = Duration::from_secs(365 * 86_400);
    assert!(skew() < 10_000, "{} ms", skew());
    // It still reports its own clock, so that the operator hears of it.
    assert_eq!(until("a notice", || notice(&members[1], Topic::Clock)).await.manager, "m1");
    assert!(notice(&members[0], Topic::Clock).unwrap().message.contains("so it uses their time"));
    assert!(skew() < 10_000, "{} ms", skew());
}

#[tokio::test]
async fn a_vote_shows_the_voters_clock_to_a_manager_that_has_no_reading() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let members = managers(2, &[Clock::system(), Clock::system()], &group).await;
    let voter = leader(&members).await;
    let candidate = &members[1 - voter].node;
    let core = &candidate.core;
    until("the candidate has joined", || (candidate.status().members.len() == 2).then_some(())).await;
    // Readings of its own, which no status exchange adds to.
    let peer_clocks = Arc::<Mutex<PeerClocks>>::default();
    let mut network = Network {
        peers: core.peers.clone(),
        me: core.id,
        stall: DEADLINE,
        timing: core.timing.clone(),
        log: candidate.storage.log.clone(),
        voters: Arc::default(),
        clock: Clock::system(),
        peer_clocks: peer_clocks.clone(),
    };
    let voter = &members[voter].node.core;
    let request = VoteRequest::new(Vote::new(0, core.id), None);
    let mut link = network.new_client(voter.id, &voter.peer).await;
    link.vote(request, RPCOption::new(DEADLINE)).await.unwrap();
    let a_day_ahead = Clock::system().now().saturating_add(Duration::from_secs(86_400));
    assert!(lock(&peer_clocks).overruled(a_day_ahead, Clock::system().monotonic()).is_some());
}
