//! Sessions with misbehaving agents.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use quorate_base::tasks::TaskGroup;
use quorate_model::{ClusterVersion, Epoch, Term, capability};
use quorate_state::{Actor, Command, Rejection};
use quorate_telemetry::recorder;
use quorate_wire::common;
use tokio::sync::{mpsc, watch};
use tonic::codec::{DecodeBuf, Decoder};

use super::*;
use crate::{
    core::{Core, Fence},
    duties::{liveness::Liveness, tests::alone},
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
fn inbound(said: Vec<session_request::Body>) -> Streaming<pb::SessionRequest> {
    inbound_of(stream::iter(said))
}

fn inbound_of(
    said: impl futures::Stream<Item = session_request::Body> + Send + 'static,
) -> Streaming<pb::SessionRequest> {
    let frame = |body| {
        let message = pb::SessionRequest { body: Some(body) }.encode_to_vec();
        let mut frame = vec![0];
        frame.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
        frame.extend(message);
        Ok::<_, Infallible>(Bytes::from(frame))
    };
    let frames = said.map(frame).chain(stream::pending());
    Streaming::new_request(RequestDecoder, axum::body::Body::from_stream(frames), None, None)
}

fn hello() -> pb::Hello {
    let facts = pb::NodeFacts {
        hostname: "n1".to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        agent_version: "test".to_owned(),
        runtimes: BTreeMap::from([("fake".to_owned(), "1".to_owned())]).into_iter().collect(),
        capacity: Some(common::Resources { cpu_millis: 4000, memory_bytes: 8 << 30 }),
        ..pb::NodeFacts::default()
    };
    pb::Hello { node: "n1".to_owned(), agent_id: "a".to_owned(), facts: Some(facts), ..pb::Hello::default() }
}

/// The shared state and dispatcher of a leader of `term`.
fn leader(core: &Core, term: Term, group: &TaskGroup) -> (Dispatcher, Leading) {
    let fence = Fence { epoch: Epoch(1), term };
    let liveness = Arc::new(Liveness::new(core.clock.clone(), None));
    let network = crate::network::Feed::new(quorate_state::State::new()).into();
    let tls = crate::gateway::TlsFeed::start(core, group);
    let leading = Leading { fence, tls, network, group: group.child("term"), liveness };
    let (_, duties_on) = watch::channel(Some(leading.clone()));
    (Dispatcher::new(core.clone(), duties_on, crate::RESYNC), leading)
}

fn batch(count: u64) -> pb::StatusBatch {
    let status = |task_id| pb::TaskStatus { task_id, state: 512, seq: 1, ..pb::TaskStatus::default() };
    pb::StatusBatch { statuses: (1..=count).map(status).collect() }
}

fn refused(metrics: &recorder::Handle, reason: &str) -> Option<String> {
    let series = format!("quorate_agent_statuses_refused_total{{reason=\"{reason}\"}} ");
    metrics.render().lines().find_map(|line| line.strip_prefix(&series).map(str::to_owned))
}

#[tokio::test]
async fn an_agent_that_does_not_read_is_cut_off() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let (dispatcher, leading) = leader(&core, term, &group);
    let (outbox, _answers) = mpsc::channel(1);
    let mut session = Session::new(dispatcher.clone(), leading, outbox, inbound(Vec::new()));
    session.lease = Duration::from_millis(50);
    let ended = tokio::time::timeout(PATIENCE, session.run(hello())).await.expect("it waits for ever");
    assert!(matches!(ended, Err(SessionError::NotReading)), "{ended:?}");
    assert!(dispatcher.connected().is_empty(), "its place is free");
}

#[tokio::test]
async fn an_agent_that_reads_late_is_heard_meanwhile() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let (dispatcher, leading) = leader(&core, term, &group);
    // The welcome and the set fill the outbox, leaving no room for the status acknowledgement.
    let (outbox, mut answers) = mpsc::channel(2);
    let (node, view) = (core.node.clone(), core.node.view());
    let committed = async move {
        let mut applied = node.applied();
        while node.view().applied().index.0 < view.applied().index.0 + 2 {
            applied.changed().await.unwrap();
        }
        let beat = pb::Heartbeat { admin_address: "10.0.0.1:7480".to_owned(), ..pb::Heartbeat::default() };
        session_request::Body::Heartbeat(beat)
    };
    let said = stream::iter([session_request::Body::Status(batch(1))]).chain(stream::once(committed));
    let session = Session::new(dispatcher.clone(), leading.clone(), outbox, inbound_of(said));
    let reading = async {
        while dispatcher
            .connected()
            .iter()
            .all(|node| dispatcher.heartbeats().of(*node).admin_address.is_empty())
        {
            tokio::task::yield_now().await;
        }
        let mut acknowledged = false;
        while !acknowledged {
            let message = answers.recv().await.unwrap().body;
            acknowledged = matches!(message, Some(session_response::Body::Ack(_)));
        }
        leading.group.cancel();
    };
    let both = async { tokio::join!(session.run(hello()), reading) };
    let (ended, ()) = tokio::time::timeout(PATIENCE, both).await.expect("it is not heard");
    ended.unwrap();
}

#[tokio::test]
async fn what_a_superseded_session_still_says_is_counted_and_has_no_effect() {
    let metrics = recorder::install().unwrap();
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let (dispatcher, leading) = leader(&core, term, &group);
    // The welcome fills the outbox, so the agent's messages wait.
    let (outbox, mut answers) = mpsc::channel(1);
    let said =
        inbound(vec![session_request::Body::Status(batch(3)), session_request::Body::Status(batch(2))]);
    let session = Session::new(dispatcher.clone(), leading, outbox, said);
    let superseding = async {
        let mut applied = core.node.applied();
        while core.node.view().nodes().next().is_none() {
            applied.changed().await.unwrap();
        }
        while dispatcher.connected().is_empty() {
            tokio::task::yield_now().await;
        }
        let node = dispatcher.connected()[0];
        let (newer, _its_answers) = mpsc::channel(1);
        let _entered = dispatcher.enter(node, &newer);
        let before = core.node.view().applied().index;
        while answers.recv().await.is_some() {}
        assert_eq!(core.node.view().applied().index, before, "nothing was written");
        assert_eq!(dispatcher.connected(), [node], "the newer one stays");
    };
    let both = async { tokio::join!(session.run(hello()), superseding) };
    let (ended, ()) = tokio::time::timeout(PATIENCE, both).await.expect("it never ends");
    ended.unwrap();
    assert_eq!(refused(&metrics, "superseded").as_deref(), Some("5"));
    assert_eq!(refused(&metrics, "unknown"), None);
}

#[tokio::test]
async fn statuses_of_an_older_term_are_counted_and_have_no_effect() {
    let metrics = recorder::install().unwrap();
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let (_, leading) = leader(&core, Term(term.0 - 1), &group);
    let name: Name = "n1".parse().unwrap();
    let written = statuses::write(core.clone(), leading, NodeId(0), name, batch(2)).await;
    let refusal = written.expect_err("a session of another term writes");
    assert!(matches!(refusal, WriteError::Rejected(Rejection::StaleFence { .. })), "{refusal}");
    assert_eq!(refused(&metrics, "fence").as_deref(), Some("2"));
}

#[test]
fn an_idle_session_takes_little_memory() {
    fn size<A, B, F>(_: impl Fn(A, B) -> F) -> usize {
        size_of::<F>()
    }
    let bytes = size(Session::run);
    assert!(bytes <= 5 << 10, "{bytes} B for each of thousands of agents");
}

#[tokio::test]
async fn capabilities_are_stored_once_the_cluster_version_allows_them() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let (dispatcher, leading) = leader(&core, term, &group);
    dispatcher.start_term(&core, &group);
    let mut hello = hello();
    hello.facts.as_mut().unwrap().capabilities = capability::supported().into_iter().collect();
    let (outbox, mut responses) = mpsc::channel(8);
    let session = Session::new(dispatcher, leading, outbox, inbound(Vec::new()));
    let stored = || core.node.view().nodes().next().unwrap().facts.capabilities.clone();
    let upgrade = async {
        responses.recv().await.unwrap();
        assert!(stored().is_empty(), "a version 1 follower would drop them and diverge");
        let mut applied = core.node.applied();
        let raise = Command::RaiseVersion { version: ClusterVersion::V2 };
        core.proposer.submit_fenced(Actor::Manager(core.name.clone()), term, raise).await.unwrap();
        while stored() != capability::supported() {
            applied.changed().await.unwrap();
        }
    };
    tokio::select! {
        ended = session.run(hello) => panic!("the session ended: {ended:?}"),
        () = upgrade => {}
    }
}

#[tokio::test]
async fn no_lease_is_granted_while_a_verdict_waits_to_commit() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let (dispatcher, leading) = leader(&core, term, &group);
    let (outbox, _responses) = mpsc::channel(8);
    let mut session = Session::new(dispatcher, leading.clone(), outbox, inbound(Vec::new()));
    let (node, _) = session.register(&hello()).await.unwrap();
    assert!(session.may_grant_lease(node));
    leading.liveness.add_verdict(node);
    assert!(!session.may_grant_lease(node), "the node is still ready, but its successor's wait has begun");
}

#[tokio::test]
async fn a_node_that_applies_nothing_takes_no_tasks_until_it_does() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    for version in [ClusterVersion::V2, ClusterVersion::V3] {
        let raise = Command::RaiseVersion { version };
        core.proposer.submit_fenced(Actor::Manager(core.name.clone()), term, raise).await.unwrap();
    }
    let (dispatcher, leading) = leader(&core, term, &group);
    let (outbox, _responses) = mpsc::channel(8);
    let mut session = Session::new(dispatcher.clone(), leading, outbox, inbound(Vec::new()));
    let (node, name) = session.register(&hello()).await.unwrap();
    let mut state = session.open(AgentIdentity { node, name, hello: Box::new(hello()) }).await.unwrap();
    let takes_tasks = || core.node.view().node(node).unwrap().takes_tasks();
    session.take_heartbeat(&mut state, pb::Heartbeat::default()).await.unwrap();
    assert!(takes_tasks());

    let hour = Duration::from_secs(3600);
    dispatcher.stalls.waiting(node, core.clock.monotonic().saturating_add(hour), hour);
    session.take_heartbeat(&mut state, pb::Heartbeat::default()).await.unwrap();
    assert!(!takes_tasks());
    session.register(&hello()).await.unwrap();
    assert!(!takes_tasks(), "a new session proves nothing");
    assert_eq!(core.node.view().node(node).unwrap().status, NodeStatus::Ready, "its tasks stay");

    let applied =
        pb::Heartbeat { applied_sequence: 1, set_hash: state.feed.hash(), ..pb::Heartbeat::default() };
    session.take_heartbeat(&mut state, applied).await.unwrap();
    assert!(takes_tasks());
}
