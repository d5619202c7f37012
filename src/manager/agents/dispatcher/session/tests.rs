//! Sessions with misbehaving agents and slow logs.

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use quorate_base::tasks::TaskGroup;
use quorate_model::{BelowFloor, Epoch, JobKind, JobVersion, Slot, TaskId, Term, capability};
use quorate_state::{Actor, Command, NewTasks, State, lab};
use quorate_telemetry::recorder;
use quorate_wire::common;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codec::{DecodeBuf, Decoder};

use super::*;
use crate::{
    agents::{leading::Fence, liveness::Liveness},
    config::RESYNC,
    core::{Core, fixtures::alone},
};

/// Longest wait for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

struct RequestDecoder;

impl Decoder for RequestDecoder {
    type Item = pb::SessionRequest;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<pb::SessionRequest>, Status> {
        pb::SessionRequest::decode(from).map(Some).map_err(|e| Status::internal(e.to_string()))
    }
}

/// A stream that yields the given messages and then stays silent.
fn inbound(said: Vec<session_request::Body>) -> Inbound {
    inbound_of(stream::iter(said))
}

fn inbound_of(said: impl futures::Stream<Item = session_request::Body> + Send + 'static) -> Inbound {
    let frame = |body| {
        let message = pb::SessionRequest { body: Some(body) }.encode_to_vec();
        let mut frame = vec![0];
        frame.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
        frame.extend(message);
        Ok::<_, Infallible>(Bytes::from(frame))
    };
    let frames = said.map(frame).chain(stream::pending());
    Box::new(Streaming::new_request(RequestDecoder, axum::body::Body::from_stream(frames), None, None))
}

fn hello() -> Box<pb::Hello> {
    let facts = pb::NodeFacts {
        hostname: "n1".to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        agent_version: "test".to_owned(),
        runtimes: [("docker".to_owned(), "1".to_owned())].into(),
        capacity: Some(common::Resources { cpu_millis: 4000, memory_bytes: 8 << 30 }),
        capabilities: capability::supported().into_iter().collect(),
        ..pb::NodeFacts::default()
    };
    Box::new(pb::Hello {
        node: "n1".to_owned(),
        agent_id: "a".to_owned(),
        facts: Some(facts),
        ..pb::Hello::default()
    })
}

/// The shared state and dispatcher of a leader of `term`.
fn leader(core: &Core, term: Term, group: &TaskGroup) -> (Dispatcher, Leading) {
    let fence = Fence { epoch: Epoch(1), term };
    let liveness = Arc::new(Liveness::new(core.clock.clone(), None));
    let network = Arc::default();
    let tls = crate::agents::network_map::TlsFeed::start(core, group);
    let leading =
        Leading { fence, tls, network, group: group.child("term"), liveness, absences: Default::default() };
    let (_, duties_on) = watch::channel(Some(leading.clone()));
    (Dispatcher::new(core.clone(), duties_on, RESYNC), leading)
}

fn batch(count: u64) -> pb::StatusBatch {
    let status = |task_id| pb::TaskStatus { task_id, state: 512, seq: 1, ..pb::TaskStatus::default() };
    pb::StatusBatch { statuses: (1..=count).map(status).collect() }
}

fn refused(metrics: &recorder::Handle, reason: &str) -> Option<String> {
    let series = format!("quorate_agent_statuses_refused_total{{reason=\"{reason}\"}} ");
    metrics.render().lines().find_map(|line| line.strip_prefix(&series).map(str::to_owned))
}

/// A leader without duties. Nothing writes statuses or hands out further turns unless a test does.
struct Bed {
    group: TaskGroup,
    core: Core,
    dispatcher: Dispatcher,
    leading: Leading,
}

type Answers = mpsc::Receiver<Box<Queued>>;

impl Bed {
    async fn new() -> Self {
        let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
        let core = alone(&group).await;
        let term = core.node.leadership().borrow().term;
        let (dispatcher, leading) = leader(&core, term, &group);
        Self { group, core, dispatcher, leading }
    }

    fn session(&self, capacity: usize) -> (Session, Answers) {
        let (outbox, answers) = mpsc::channel(capacity);
        (Session::new(self.dispatcher.clone(), self.leading.clone(), outbox), answers)
    }

    async fn write(&self, command: Command) {
        let actor = Actor::Manager(self.core.name.clone());
        self.core.proposer.submit_fenced(actor, self.leading.fence.term, command).await.unwrap();
    }

    async fn reaches(&self, condition: impl Fn(&State) -> bool) {
        let mut applied = self.core.node.applied();
        while !condition(&self.core.node.view()) {
            applied.changed().await.unwrap();
        }
    }

    /// Registers the node of [`hello`], and places a task on it.
    async fn node_with_task(&self) -> (NodeId, TaskId) {
        let node = self.session(1).0.admit(&hello()).await.unwrap().unwrap().node;
        let spec = Arc::new(lab::spec("web", JobKind::Service { replicas: 1 }).unwrap());
        self.write(Command::ApplyJob { spec, expect: None }).await;
        let job = self.core.node.view().jobs().next().unwrap().id;
        let groups =
            vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: self.core.node.view().now() }];
        self.write(Command::CreateTasks { job, version: JobVersion(1), groups }).await;
        let task = self.core.node.view().tasks().next().unwrap().id;
        self.write(Command::AssignTasks { placements: vec![(task, node)] }).await;
        (node, task)
    }
}

/// Runs `test` beside a session that must not end.
async fn beside(session: impl Future<Output = Result<(), SessionError>>, test: impl Future<Output = ()>) {
    tokio::select! {
        ended = session => panic!("the session ended: {ended:?}"),
        done = tokio::time::timeout(PATIENCE, test) => done.expect("it waits for ever"),
    }
}

/// Reads until `wanted` takes a message.
async fn read<T>(answers: &mut Answers, wanted: impl Fn(session_response::Body) -> Option<T>) -> T {
    loop {
        if let Some(found) = answers.recv().await.unwrap().into_response().body.and_then(&wanted) {
            return found;
        }
    }
}

fn as_ack(body: session_response::Body) -> Option<pb::StatusAck> {
    if let session_response::Body::Ack(ack) = body { Some(ack) } else { None }
}

fn is_set(body: &session_response::Body) -> bool {
    matches!(body, session_response::Body::Complete(_))
}

fn grants(body: &session_response::Body, request: u64) -> bool {
    matches!(body, session_response::Body::Heard(heard) if heard.lease_granted == request)
}

fn lease_request(lease_request: u64) -> session_request::Body {
    session_request::Body::Heartbeat(pb::Heartbeat { lease_request, ..pb::Heartbeat::default() })
}

#[tokio::test]
async fn an_agent_that_does_not_read_is_cut_off() {
    let bed = Bed::new().await;
    let (mut session, _answers) = bed.session(1);
    session.lease = Duration::from_millis(50);
    let ended = tokio::time::timeout(PATIENCE, session.run(hello(), inbound(Vec::new()))).await;
    assert!(matches!(ended, Ok(Err(SessionError::NotReading))), "{ended:?}");
    assert!(bed.dispatcher.connected().is_empty(), "its place is free");
}

#[tokio::test]
async fn an_agent_that_reads_late_is_heard_meanwhile() {
    let bed = Bed::new().await;
    // The welcome fills the outbox, leaving no room for the set or the status acknowledgement.
    let (session, mut answers) = bed.session(1);
    let beat = pb::Heartbeat { admin_address: "10.0.0.1:7480".to_owned(), ..pb::Heartbeat::default() };
    let said = inbound(vec![session_request::Body::Status(batch(1)), session_request::Body::Heartbeat(beat)]);
    let is_heard = |node: &NodeId| !bed.dispatcher.heartbeats().of(*node).admin_address.is_empty();
    beside(session.run(hello(), said), async {
        while !bed.dispatcher.connected().iter().any(is_heard) {
            tokio::task::yield_now().await;
        }
        read(&mut answers, as_ack).await;
    })
    .await;
}

#[tokio::test]
async fn a_stuck_or_failing_log_keeps_the_session_and_its_lease() {
    let bed = Bed::new().await;
    let (_, task) = bed.node_with_task().await;
    let (session, mut answers) = bed.session(8);
    let report = |seq| {
        let status = pb::TaskStatus { task_id: task.0, state: 512, seq, ..pb::TaskStatus::default() };
        session_request::Body::Status(pb::StatusBatch { statuses: vec![status] })
    };
    let said = inbound((1..=100).map(report).chain([lease_request(7)]).collect());
    let proposer = bed.core.proposer.failing_once(WriteError::Unknown, &bed.group);
    let failing = Core { proposer, ..bed.core.clone() };
    beside(session.run(hello(), said), async {
        read(&mut answers, |body| grants(&body, 7).then_some(())).await;
        let before = bed.core.node.view().applied().index.0;
        let ack = tokio::select! {
            _ = bed.dispatcher.statuses.write(&failing, bed.leading.fence.term) => unreachable!(),
            ack = read(&mut answers, as_ack) => ack,
        };
        assert_eq!(ack.marks, [pb::StatusMark { task_id: task.0, seq: 100 }]);
        let view = bed.core.node.view();
        assert_eq!((view.task(task).unwrap().status.seq, view.applied().index.0), (100, before + 1));
    })
    .await;
}

#[tokio::test]
async fn a_session_that_waits_for_its_first_set_is_heard_meanwhile() {
    let bed = Bed::new().await;
    while bed.dispatcher.pace.turn(Urgency::SESSION).now_or_never().is_some() {}
    let (session, mut answers) = bed.session(8);
    beside(session.run(hello(), inbound(vec![lease_request(0), lease_request(0)])), async {
        let heard = |body| {
            assert!(!is_set(&body), "it had no turn");
            grants(&body, 0).then_some(())
        };
        read(&mut answers, heard).await;
        tokio::select! {
            _ = bed.dispatcher.pace.run(&bed.core.clock) => unreachable!(),
            () = read(&mut answers, |body| is_set(&body).then_some(())) => {}
        }
    })
    .await;
}

#[tokio::test]
async fn unread_assignments_leave_room_for_a_lease() {
    let bed = Bed::new().await;
    let (session, mut answers) = bed.session(3);
    let (say, said) = mpsc::channel(1);
    beside(session.run(hello(), inbound_of(ReceiverStream::new(said))), async {
        while answers.len() < 2 {
            tokio::task::yield_now().await;
        }
        say.send(session_request::Body::SetWanted(pb::SetWanted::default())).await.unwrap();
        say.send(lease_request(7)).await.unwrap();
        while answers.len() < 3 {
            tokio::task::yield_now().await;
        }
        let mut queued = std::iter::from_fn(|| answers.try_recv().ok()?.into_response().body);
        assert!(grants(&queued.nth(2).unwrap(), 7), "it follows the welcome and one set");
        read(&mut answers, |body| is_set(&body).then_some(())).await;
    })
    .await;
}

#[tokio::test]
async fn a_relay_waits_for_the_welcome() {
    let bed = Bed::new().await;
    // There is no room for the welcome, so the session is registered without it.
    let (session, mut answers) = bed.session(1);
    session.outbox.try_send(Queued::control(bed.dispatcher.redirect())).unwrap();
    beside(session.run(hello(), inbound(Vec::new())), async {
        while bed.dispatcher.connected().is_empty() {
            tokio::task::yield_now().await;
        }
        let node = bed.dispatcher.connected()[0];
        assert!(!bed.dispatcher.has_session(node), "a relay could overtake the welcome");
        let name = "n1".parse().unwrap();
        let order = pb::relay_order::Order::Signal(pb::SignalOrder::default());
        let asked = async {
            read(&mut answers, |body| matches!(body, session_response::Body::Welcome(_)).then_some(())).await;
            read(&mut answers, |body| matches!(body, session_response::Body::OpenRelay(_)).then_some(()))
                .await;
        };
        tokio::select! {
            biased;
            link = bed.dispatcher.open_relay(node, &name, order) => panic!("{:?}", link.err()),
            () = asked => {}
        }
    })
    .await;
}

#[tokio::test]
async fn what_a_superseded_session_still_says_is_counted_and_has_no_effect() {
    let metrics = recorder::install().unwrap();
    let bed = Bed::new().await;
    // There is no room for the welcome, so the agent's messages wait.
    let (session, mut answers) = bed.session(1);
    session.outbox.try_send(Queued::control(bed.dispatcher.redirect())).unwrap();
    let said =
        inbound(vec![session_request::Body::Status(batch(3)), session_request::Body::Status(batch(2))]);
    let superseding = async {
        while bed.dispatcher.connected().is_empty() {
            tokio::task::yield_now().await;
        }
        let node = bed.dispatcher.connected()[0];
        let _entered = bed.dispatcher.enter(node);
        while answers.recv().await.is_some() {}
        assert_eq!(bed.dispatcher.connected(), [node], "the newer one stays");
    };
    let both = async { tokio::join!(session.run(hello(), said), superseding) };
    let (ended, ()) = tokio::time::timeout(PATIENCE, both).await.expect("it never ends");
    ended.unwrap();
    assert_eq!(refused(&metrics, "superseded").as_deref(), Some("5"));
    assert_eq!(refused(&metrics, "unknown"), None);
}

#[test]
fn an_idle_session_takes_little_memory() {
    fn size<A, B, C, F>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }
    let bytes = size(Session::run) + size_of::<Open>();
    assert!(bytes <= 5 << 10, "{bytes} B for each of thousands of agents");
}

#[tokio::test]
async fn an_agent_below_the_floor_is_refused_before_anything_is_written() {
    let bed = Bed::new().await;
    let before = bed.core.node.view().applied();
    let mut hello = hello();
    hello.facts.as_mut().unwrap().capabilities = [2, 3, 4].map(capability::spec_capability).into();
    let (session, mut answers) = bed.session(8);
    session.run(hello, inbound(Vec::new())).await.expect("an error would be logged at every attempt");
    let refusal = pb::Refusal {
        reason: Reason::WrongState.to_string(),
        message: BelowFloor::Agents(vec!["n1".to_owned()]).to_string(),
        // This would make the agent stop its containers.
        duplicate: false,
        ..pb::Refusal::default()
    };
    assert_eq!(read(&mut answers, Some).await, session_response::Body::Refusal(refusal));
    assert_eq!(bed.core.node.view().applied(), before);
}

#[tokio::test]
async fn facts_of_an_earlier_hello_that_commit_late_are_corrected() {
    let bed = Bed::new().await;
    bed.dispatcher.start_term(bed.leading.fence.term, &bed.group);
    let (session, mut answers) = bed.session(8);
    let has_runtime = |view: &State| view.nodes().all(|node| !node.facts.runtimes.is_empty());
    beside(session.run(hello(), inbound(Vec::new())), async {
        read(&mut answers, |body| is_set(&body).then_some(())).await;
        let node = bed.core.node.view().nodes().next().unwrap().clone();
        let mut facts = node.facts.clone();
        facts.runtimes.clear();
        let (name, agent) = (node.name.clone(), node.agent.clone());
        bed.write(Command::RegisterNode { name, agent, facts: facts.into() }).await;
        bed.reaches(|view| view.node(node.id).unwrap().changed > node.changed && has_runtime(view)).await;
    })
    .await;
}

#[tokio::test]
async fn no_lease_is_granted_while_a_verdict_waits_to_commit() {
    let bed = Bed::new().await;
    let (session, _answers) = bed.session(8);
    let node = session.admit(&hello()).await.unwrap().unwrap().node;
    assert!(session.may_grant_lease(node));
    bed.leading.liveness.add_verdict(node);
    assert!(!session.may_grant_lease(node), "the node is still ready, but its successor's wait has begun");
}

#[tokio::test]
async fn a_node_that_applies_nothing_takes_no_tasks_until_it_does() {
    let bed = Bed::new().await;
    let (session, mut answers) = bed.session(8);
    let (say, said) = mpsc::channel(1);
    let takes_tasks = |view: &State| view.nodes().all(|node| node.takes_tasks());
    beside(session.run(hello(), inbound_of(ReceiverStream::new(said))), async {
        read(&mut answers, |body| is_set(&body).then_some(())).await;
        say.send(lease_request(1)).await.unwrap();
        read(&mut answers, |body| grants(&body, 1).then_some(())).await;
        assert!(takes_tasks(&bed.core.node.view()));

        let node = bed.dispatcher.connected()[0];
        let hour = Duration::from_secs(3600);
        bed.dispatcher.stalls.waiting(node, bed.core.clock.monotonic().saturating_add(hour), hour);
        say.send(lease_request(0)).await.unwrap();
        bed.reaches(|view| !takes_tasks(view)).await;
        bed.session(1).0.admit(&hello()).await.unwrap();
        assert!(!takes_tasks(&bed.core.node.view()), "a new session proves nothing");
        assert_eq!(bed.core.node.view().node(node).unwrap().status, NodeStatus::Ready, "its tasks stay");

        let applied = pb::Heartbeat { applied_sequence: 1, ..pb::Heartbeat::default() };
        say.send(session_request::Body::Heartbeat(applied)).await.unwrap();
        bed.reaches(takes_tasks).await;
    })
    .await;
}
