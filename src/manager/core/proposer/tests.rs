//! Lanes, batching, admission and version gating.

use std::{collections::BTreeSet, pin::pin, sync::Mutex};

use futures::{FutureExt as _, future::join_all, poll};
use quorate_base::{id::RequestId, sync::lock};
use quorate_model::{ClusterVersion, JobKind, Name, Settings, TaskId};
use quorate_state::lab;
use quorate_wire::status::Reason;
use tokio::sync::watch;

use super::*;
use crate::core::{
    Core,
    fixtures::{alone, alone_below_floor},
};

impl Proposer {
    /// Another proposer for the same node, in which the first command of each kind fails with `error`.
    pub(crate) fn failing_once(&self, error: WriteError, group: &TaskGroup) -> Self {
        let failed = Arc::new(Mutex::new(BTreeSet::new()));
        Self::start_with(self.node.clone(), self.clock.clone(), group, move |node, clock, entry| {
            let is_first = |proposal: &Proposal| lock(&failed).insert(proposal.envelope.command.kind());
            let (failing, rest): (Vec<_>, Vec<_>) = entry.into_iter().partition(is_first);
            for proposal in failing {
                proposal.responder.respond(Err(error.clone()));
            }
            batcher::commit(node, clock, rest)
        })
    }
}

/// A proposer whose entries stay in flight until it is released, and whose clock stands still.
struct Stalled {
    core: Core,
    clock: Clock,
    /// The actor of each command that was proposed.
    proposed: watch::Receiver<Vec<Actor>>,
    released: watch::Sender<bool>,
}

impl Stalled {
    async fn start(group: &TaskGroup) -> Self {
        let core = alone(group).await;
        let clock = Clock::manual(core.clock.now());
        let (record, proposed) = watch::channel(Vec::new());
        let (released, gate) = watch::channel(false);
        let proposer =
            Proposer::start_with(core.node.clone(), clock.clone(), group, move |node, clock, entry| {
                record.send_modify(|all| all.extend(entry.iter().map(|one| one.envelope.actor.clone())));
                let mut gate = gate.clone();
                async move {
                    let _ended = gate.wait_for(|released| *released).await.is_ok();
                    batcher::commit(node, clock, entry).await;
                }
            });
        Self { core: Core { proposer, ..core }, clock, proposed, released }
    }

    /// Queues a write at once, and returns its result.
    fn call(
        &self,
        caller: &str,
        command: Command,
    ) -> impl Future<Output = Result<Committed, WriteError>> + use<> {
        self.queue(None, self.core.proposer.envelope(user(caller), command))
    }

    /// Like [`Self::call`], for a command of the control plane that changes `tasks` tasks.
    fn write(
        &self,
        lane: Lane,
        by: &str,
        tasks: usize,
    ) -> impl Future<Output = Result<Committed, WriteError>> + use<> {
        let command = Command::RemoveTasks { tasks: vec![TaskId(1); tasks] };
        self.queue(Some(lane), self.core.proposer.envelope(agent(by), command))
    }

    fn queue(
        &self,
        lane: Option<Lane>,
        envelope: Envelope,
    ) -> impl Future<Output = Result<Committed, WriteError>> + use<> {
        let response = self.core.proposer.enqueue(lane, envelope, 0, None);
        async move { response?.await.unwrap() }
    }

    async fn proposed(&mut self, condition: impl FnMut(&Vec<Actor>) -> bool) -> Vec<Actor> {
        self.proposed.wait_for(condition).await.unwrap().clone()
    }

    fn release(&self) {
        self.released.send_replace(true);
    }
}

fn user(name: &str) -> Actor {
    Actor::User(name.into())
}

fn agent(name: &str) -> Actor {
    Actor::Agent(name.parse().unwrap())
}

fn service(name: &str, replicas: u32) -> Command {
    Command::ApplyJob {
        spec: Arc::new(lab::spec(name, JobKind::Service { replicas }).unwrap()),
        expect: None,
    }
}

fn scale(name: &str, replicas: u32) -> Command {
    Command::ScaleJob {
        namespace: Name::default_namespace(),
        name: name.parse().unwrap(),
        replicas,
        expect: None,
    }
}

fn delete(name: &str) -> Command {
    Command::DeleteJob {
        namespace: Name::default_namespace(),
        name: name.parse().unwrap(),
        purge: true,
        expect: None,
    }
}

#[tokio::test]
async fn a_command_is_pending_until_it_has_its_answer() {
    let group = TaskGroup::new("test", |_| {});
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let actor = Actor::Manager(core.name.clone());
    let command = Command::UpdateSettings { settings: Settings::default() };
    let mut write = pin!(core.proposer.submit_fenced(actor, term, command));
    assert!(poll!(write.as_mut()).is_pending());
    assert_eq!(core.proposer.pending(), 1);
    write.await.unwrap();
    assert_eq!(core.proposer.pending(), 0);
}

#[tokio::test]
async fn below_the_floor_only_what_leads_to_it_is_proposed() {
    let group = TaskGroup::new("test", |_| {});
    let core = alone_below_floor(&group).await;
    let submit = |command| core.proposer.submit(user("test"), None, command, 10);
    let last = core.node.log_stats().entries;
    let refused = submit(service("web", 1)).await.unwrap_err();
    let too_old = Rejection::NeedsVersion { needs: ClusterVersion::FLOOR, version: ClusterVersion::V1 };
    assert_eq!(refused, WriteError::Rejected(too_old));
    assert_eq!(core.node.log_stats().entries, last, "it never came to the log");
    assert_eq!(core.write_failed(refused).reason, Reason::NoLeader, "the caller tries again");

    submit(Command::RaiseVersion { version: ClusterVersion::FLOOR }).await.unwrap();
    submit(service("web", 1)).await.unwrap();
}

#[tokio::test]
async fn an_entry_holds_one_edit_of_a_job_and_a_caller_keeps_its_order() {
    let group = TaskGroup::new("test", |_| {});
    let stalled = Stalled::start(&group).await;
    let asked = [("a", "web", 1), ("a", "web", 2), ("a", "api", 1), ("a", "web", 3), ("b", "db", 1)];
    let writes = asked.map(|(caller, job, replicas)| stalled.call(caller, service(job, replicas)));
    stalled.release();
    let revisions: Vec<u64> =
        join_all(writes).await.into_iter().map(|write| write.unwrap().revision.0).collect();
    let first = revisions[0];
    assert_eq!(revisions, [first, first + 1, first + 1, first + 2, first]);
}

#[tokio::test]
async fn a_held_lane_gathers_calls_until_the_hold_ends_or_expires() {
    let group = TaskGroup::new("test", |_| {});
    for is_released in [true, false] {
        let stalled = Stalled::start(&group).await;
        let proposed_by_now = async || {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            stalled.proposed.borrow().len()
        };
        tokio::time::pause();
        let hold = stalled.core.proposer.queue(Lane::Calls).hold();
        let _first = stalled.call("a", service("web", 1));
        assert_eq!(proposed_by_now().await, 0);
        let _second = stalled.call("b", service("db", 1));
        if is_released {
            drop(hold);
        } else {
            tokio::time::advance(2 * batcher::MAX_HOLD).await;
        }
        assert_eq!(proposed_by_now().await, 2);
        assert!(!stalled.core.proposer.queue(Lane::Calls).is_held());
        tokio::time::resume();
    }
}

#[tokio::test]
async fn no_lane_waits_for_the_queue_of_another() {
    let group = TaskGroup::new("test", |_| {});
    let mut stalled = Stalled::start(&group).await;
    let floods = [(Lane::Bulk, "bulk"), (Lane::Reports, "reports")];
    let flood: Vec<_> =
        floods.iter().cycle().take(40).map(|(lane, by)| stalled.write(*lane, by, cost::ENTRY)).collect();
    let in_flight = floods.len() * batcher::IN_FLIGHT_COST / cost::ENTRY;
    stalled.proposed(|all| all.len() >= in_flight).await;

    let urgent = stalled.write(Lane::Urgent, "urgent", 1);
    let call = stalled.call("user", service("web", 1));
    let proposed =
        stalled.proposed(|all| all.contains(&agent("urgent")) && all.contains(&user("user"))).await;
    assert_eq!(proposed.len(), in_flight + 2, "the rest of the floods is still queued");

    stalled.release();
    urgent.await.unwrap();
    call.await.unwrap();
    assert!(join_all(flood).await.iter().all(Result::is_ok), "nothing starves");
}

#[tokio::test]
async fn the_control_plane_waits_for_room_in_order() {
    let group = TaskGroup::new("test", |_| {});
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let command = Command::RemoveTasks { tasks: vec![TaskId(1); cost::ENTRY] };
    let writes = (0..4 * admission::CAPACITY / cost::ENTRY)
        .map(|_| core.proposer.submit_in(Lane::Bulk, agent("controller"), term, command.clone()));
    let revisions: Vec<_> = join_all(writes).await.into_iter().map(|write| write.unwrap().revision).collect();
    assert!(revisions.is_sorted_by(|earlier, later| earlier < later), "{revisions:?}");
}

#[tokio::test]
async fn a_flood_is_refused_at_once_while_its_deletes_and_other_callers_go_on() {
    let group = TaskGroup::new("test", |_| {});
    let stalled = Stalled::start(&group).await;
    let job = |number| stalled.call("flood", service(&format!("job-{number}"), 0));
    let share = admission::CAPACITY / 2;
    let mut admitted = Vec::new();
    while stalled.core.proposer.queue(Lane::Calls).cost() < share {
        admitted.push(job(admitted.len()));
    }
    assert_eq!(job(admitted.len()).now_or_never(), Some(Err(WriteError::Overloaded)));
    let refusal = stalled.core.write_failed(WriteError::Overloaded);
    assert_eq!((refusal.reason, refusal.retry_after), (Reason::Overloaded, Some(RETRY_AFTER)));

    let deletion = stalled.call("flood", delete("job-0"));
    let other = stalled.call("other", service("web", 1));
    stalled.release();
    let flood: Vec<_> = join_all(admitted).await.into_iter().map(|write| write.unwrap().revision).collect();
    assert_eq!(other.await.unwrap().revision, flood[0], "it shares the flood's first entry");
    deletion.await.unwrap();
}

#[tokio::test]
async fn only_new_work_is_refused_for_having_waited() {
    let group = TaskGroup::new("test", |_| {});
    let mut stalled = Stalled::start(&group).await;
    let in_flight: Vec<_> =
        (0..batcher::IN_FLIGHT_ENTRIES).map(|_| stalled.call("a", service("web", 1))).collect();
    let overdue = stalled.call("a", service("web", 2));
    let deletion = stalled.call("a", delete("web"));
    stalled.proposed(|all| all.len() == batcher::IN_FLIGHT_ENTRIES).await;
    assert!(stalled.clock.advance(Duration::from_secs(3600)));
    assert_eq!(overdue.await, Err(WriteError::Overloaded));

    stalled.release();
    assert!(join_all(in_flight).await.iter().all(Result::is_ok));
    deletion.await.unwrap();
    let view = stalled.core.node.view();
    assert!(view.jobs().all(|job| job.specs.len() == 1), "the refused update had no effect");
}

#[tokio::test]
async fn late_reports_are_a_backlog_and_abandoned_ones_are_dropped() {
    let group = TaskGroup::new("test", |_| {});
    let mut stalled = Stalled::start(&group).await;
    let in_flight = stalled.write(Lane::Reports, "first", batcher::IN_FLIGHT_COST);
    stalled.proposed(|all| !all.is_empty()).await;
    let waiting = stalled.write(Lane::Reports, "waiting", 1);
    drop(stalled.write(Lane::Reports, "gone", 1));
    let waited = Duration::from_secs(60);
    assert!(stalled.clock.advance(waited));
    while stalled.core.proposer.backlog() < waited {
        tokio::task::yield_now().await;
    }

    stalled.release();
    in_flight.await.unwrap();
    waiting.await.unwrap();
    assert_eq!(stalled.proposed(|_| true).await, [agent("first"), agent("waiting")]);
    assert_eq!(stalled.core.proposer.backlog(), Duration::ZERO);
}

#[tokio::test]
async fn a_backlog_rations_new_work_by_caller() {
    let group = TaskGroup::new("test", |_| {});
    let stalled = Stalled::start(&group).await;
    stalled.release();
    let request = Some(Request { id: RequestId::new("first").unwrap(), fingerprint: 1 });
    let retriable = || stalled.core.proposer.submit(user("flood"), request.clone(), service("web", 5), 0);
    let first = retriable().await.unwrap();

    let gauge = stalled.core.proposer.backlog_gauge();
    gauge.set(Some(stalled.clock.monotonic()));
    assert!(stalled.clock.advance(Duration::from_secs(3600)));
    let ration = (0..admission::SEVERE_RATION.burst)
        .map(|number| stalled.call("flood", service(&format!("job-{number}"), 0)));
    assert!(join_all(ration).await.iter().all(Result::is_ok));
    for new_work in [service("more", 1), scale("web", 6)] {
        assert_eq!(stalled.call("flood", new_work).await, Err(WriteError::Overloaded));
    }
    assert_eq!(retriable().await, Ok(first), "a retry learns that its write was committed");
    for relief in [scale("web", 4), delete("web")] {
        stalled.call("flood", relief).await.unwrap();
    }
    stalled.call("other", service("api", 1)).await.unwrap();

    drop(gauge);
    stalled.call("flood", service("more", 1)).await.unwrap();
}

#[tokio::test]
async fn a_stopped_proposer_fails_what_waits() {
    let group = TaskGroup::new("test", |_| {});
    let stalled = Stalled::start(&group).await;
    let waiting = stalled.call("a", service("web", 1));
    group.cancel();
    assert_eq!(waiting.await, Err(WriteError::Stopped));
    assert_eq!(stalled.call("a", service("web", 1)).await, Err(WriteError::Stopped));
}
