//! Leader duties under transient write failures.

use std::{sync::Arc, time::Duration};

use quorate_base::tasks::TaskGroup;
use quorate_raft::{LeaderInfo, Leadership};
use quorate_state::{Actor, Command, State};
use quorate_wire::{api, common};

use futures::FutureExt as _;
use quorate_model::{RaftId, Term};
use tokio::sync::watch;

use super::{GRACE, controller, lost, members};
use crate::{
    agents::liveness::Liveness,
    core::{Core, fixtures::alone, proposer::WriteError},
};

/// Longest wait for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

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
