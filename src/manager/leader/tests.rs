//! Leader duties under transient write failures.

use std::{sync::Arc, time::Duration};

use quorate_base::{Rng, tasks::TaskGroup, time::Clock};
use quorate_pki::Security;
use quorate_raft::{Advertised, LeaderInfo, Leadership, MemberStatus, Node, RaftConfig, Setup};
use quorate_state::{Actor, Command, State};
use quorate_storage::{LogOptions, MemoryDisk, Storage};
use quorate_wire::{api, common};

use futures::FutureExt as _;
use quorate_model::{ClusterVersion, RaftId, Term};
use tokio::sync::watch;

use super::{GRACE, controller, liveness::Liveness, lost, members};
use crate::{
    core::Core,
    proposer::{Proposer, WriteError},
};

/// Longest wait for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

/// A voter with default status.
pub(crate) fn member(id: u64) -> MemberStatus {
    MemberStatus {
        id: RaftId(id),
        name: format!("m{id}"),
        addr: String::new(),
        api_addr: String::new(),
        agent_addr: String::new(),
        version: String::new(),
        supports: ClusterVersion::V1,
        voter: true,
        to_vote: false,
        replaces: None,
        matched: None,
        last_answer: None,
    }
}

/// Starts a single-manager cluster and waits for it to lead.
pub(crate) async fn alone(group: &TaskGroup) -> Core {
    alone_with(&MemoryDisk::new(), group).await
}

/// Starts a single-manager cluster on an existing disk.
pub(crate) async fn alone_with(disk: &MemoryDisk, group: &TaskGroup) -> Core {
    let mut rng = Rng::seeded(1);
    let opened = Storage::open_memory(disk, "m1", LogOptions::default(), &mut rng).expect("a store");
    // Nobody else dials it: the address is only a name.
    let addr = "127.0.0.1:1".to_owned();
    let managers = [("m1".to_owned(), addr.clone())].into();
    let config = RaftConfig::default();
    let security = Security::PlaintextLoopback;
    let setup = Setup {
        opened,
        addr,
        advertised: Advertised::default(),
        managers,
        join: Vec::new(),
        config,
        security: security.clone(),
        rng,
    };
    let node = Node::start(setup, group).await.expect("a node");
    let mut leadership = node.leadership();
    leadership.wait_for(|l| l.me).await.expect("leadership");
    let clock = Clock::system();
    let proposer = Proposer::start(node.clone(), clock.clone(), group);
    let leaving = Default::default();
    Core {
        name: "m1".parse().expect("a name"),
        node,
        proposer,
        security,
        keys: crate::secrets::Keys::default(),
        backups: crate::backups::Status::default(),
        plans: Default::default(),
        clock,
        leaving,
    }
}

/// A service whose tasks the controller has to create.
fn service(replicas: u32) -> Command {
    let container = common::ContainerSpec {
        runtime: common::Runtime::Fake.into(),
        reserve: Some(common::Resources { cpu_millis: 10, memory_bytes: 1 << 20 }),
        ..common::ContainerSpec::default()
    };
    let spec = api::JobSpec {
        name: "web".to_owned(),
        kind: Some(api::job_spec::Kind::Service(api::ServiceSpec { replicas })),
        containers: [("app".to_owned(), container)].into(),
        ..api::JobSpec::default()
    };
    Command::ApplyJob { spec: Arc::new(api::accept_spec(Some(spec)).expect("a legal job")), expect: None }
}

/// Waits until the state satisfies the predicate.
async fn reached(core: &Core, wish: impl Fn(&State) -> bool) {
    let mut applied = core.node.applied();
    while !wish(&core.node.view()) {
        applied.changed().await.expect("consensus lives");
    }
}

#[tokio::test]
async fn duties_go_on_over_a_moment_in_which_the_leader_may_not_write() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    for error in [WriteError::NotLeader, WriteError::Unknown, WriteError::Overloaded] {
        let replicas = u32::try_from(core.node.view().tasks().count() + 2).expect("few");
        let user = Actor::User(Arc::from("test"));
        core.proposer.submit(user, None, service(replicas), 100).await.expect("written");
        let core = Core { proposer: core.proposer.failing_once(error.clone(), &group), ..core.clone() };
        let duties = group.child("duties");
        members::start(&core, term, &duties);
        controller::start(&core, term, Arc::new(Liveness::new(core.clock.clone(), None)), &duties);
        let done = reached(&core, |state| {
            state.tasks().count() == replicas as usize && state.managers().count() == 1
        });
        tokio::select! {
            failure = duties.failed() => panic!("a duty ended for {error}: {failure}"),
            done = tokio::time::timeout(PATIENCE, done) => done.expect("the duties write at last"),
        }
        duties.shutdown(PATIENCE).await;
    }
}

/// Builds a leadership status.
fn reported(term: u64, me: bool, leader: Option<&str>) -> Leadership {
    let leader = leader.map(|name| LeaderInfo { id: RaftId(1), name: name.to_owned(), addr: String::new() });
    Leadership { term: Term(term), me, leader }
}

#[tokio::test(start_paused = true)]
async fn a_term_outlives_a_moment_without_a_quorum_and_no_more() {
    let (tell, mut leadership) = watch::channel(reported(1, true, Some("m1")));
    let quorum = reported(1, true, Some("m1"));
    let without = reported(1, false, None);
    {
        let lost = lost(&mut leadership, Term(1));
        tokio::pin!(lost);
        for _ in 0..3 {
            tell.send_replace(without.clone());
            let moment = tokio::time::sleep(GRACE - Duration::from_millis(1));
            tokio::select! {
                () = &mut lost => panic!("the term ended in a moment"),
                () = moment => {}
            }
            tell.send_replace(quorum.clone());
            assert!(lost.as_mut().now_or_never().is_none(), "it leads again");
        }
        tell.send_replace(without);
        lost.await;
    }
    let ends = [reported(2, false, None), reported(2, true, Some("m1")), reported(1, false, Some("m2"))];
    for end in ends {
        tell.send_replace(quorum.clone());
        leadership.mark_unchanged();
        tell.send_replace(end.clone());
        assert!(lost(&mut leadership, Term(1)).now_or_never().is_some(), "{end:?} is no moment");
    }
}
