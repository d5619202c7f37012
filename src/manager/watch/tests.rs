//! Watches on a single manager with a manual clock.

use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use prost::Message as _;
use quorate_base::time::{Clock, Timestamp};
use quorate_model::{JobId, JobKind, JobVersion, Slot};
use quorate_raft::Baseline;
use quorate_state::{Actor, Command, Envelope, NewTasks, Object, Position, State, apply, lab};

use hyper::body::Body as _;

use super::{body::WatchBody, follow::ChangeStream, *};
use crate::{core::fixtures::alone, watch::hub::object_view::ObjectView};

/// Longest wait for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

async fn service(limits: WatchLimits, group: &TaskGroup) -> WatchApi {
    let core = alone(group).await;
    let core = Core { clock: Clock::manual(Timestamp::EPOCH), ..core };
    let updates = core.node.updates();
    let applied = core.node.applied();
    let hub = Hub::start(Baseline { updates, applied, state: core.node.view() }, &limits, group);
    WatchApi::new(core, hub, limits, group.clone())
}

async fn jobs(api: &WatchApi) -> WatchStream {
    let request = pb::WatchRequest { kinds: vec![pb::ObjectKind::Job.into()], ..pb::WatchRequest::default() };
    api.watch(&request).await.unwrap()
}

async fn next(watch: &mut (impl Stream<Item = Result<Bytes, tonic::Status>> + Unpin)) -> pb::WatchResponse {
    let item = tokio::time::timeout(PATIENCE, watch.next()).await.expect("nothing was said").unwrap();
    read(&item.unwrap())
}

/// What a client reads of a message.
fn read(message: &Bytes) -> pb::WatchResponse {
    let (prefix, message) = message.split_at(message::PREFIX);
    assert_eq!(prefix, [&[0], u32::try_from(message.len()).unwrap().to_be_bytes().as_slice()].concat());
    pb::WatchResponse::decode(message).unwrap()
}

/// Lets everything run that can.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn idle_watch_sends_periodic_bookmarks() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let limits = WatchLimits { bookmark: Duration::from_secs(7), ..WatchLimits::DEFAULT };
    let api = service(limits, &group).await;
    let mut watch = jobs(&api).await;
    assert!(next(&mut watch).await.bookmark, "the end of the snapshot");
    for _ in 0..3 {
        api.core.clock.advance(Duration::from_millis(6999));
        settle().await;
        assert!(futures::poll!(watch.next()).is_pending(), "too early");
        api.core.clock.advance(Duration::from_millis(1));
        let item = next(&mut watch).await;
        assert!(item.bookmark && item.meta.is_some() && item.changes.is_empty(), "{item:?}");
    }
}

#[tokio::test]
async fn a_watch_that_is_not_read_lags_until_it_is() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let limits = WatchLimits { stall_timeout: Duration::from_secs(3600), ..WatchLimits::DEFAULT };
    let api = service(limits, &group).await;
    let mut watch = jobs(&api).await;
    assert_eq!(api.hub.lag(), 0);
    let mut last = 0;
    for number in 0..20 {
        let spec = Arc::new(lab::spec(&format!("job-{number}"), JobKind::Service { replicas: 0 }).unwrap());
        let command = Command::ApplyJob { spec, expect: None };
        let written = api.core.proposer.submit(Actor::User("test".into()), None, command, 100).await;
        last = written.unwrap().revision.0;
    }
    let mut head = api.hub.head();
    head.wait_for(|reached| reached.0 >= last).await.unwrap();
    settle().await;
    assert!(api.hub.lag() > 0, "most of it waits to be read");
    while next(&mut watch).await.revision < last {}
    settle().await;
    assert_eq!(api.hub.lag(), 0);
    drop(watch);
}

#[tokio::test]
async fn ready_messages_share_one_frame() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let api = service(WatchLimits::DEFAULT, &group).await;
    let mut response = Box::pin(WatchBody::new(jobs(&api).await));
    let mut frame = async || {
        let polled = std::future::poll_fn(|context| response.as_mut().poll_frame(context));
        tokio::time::timeout(PATIENCE, polled).await.expect("nothing was said").unwrap().unwrap()
    };
    assert!(read(&frame().await.into_data().unwrap()).bookmark);
    let mut written = Vec::new();
    let mut head = api.hub.head();
    for number in 0..5 {
        let spec = Arc::new(lab::spec(&format!("job-{number}"), JobKind::Service { replicas: 0 }).unwrap());
        let command = Command::ApplyJob { spec, expect: None };
        let done = api.core.proposer.submit(Actor::User("test".into()), None, command, 100).await.unwrap();
        written.push(done.revision.0);
    }
    head.wait_for(|reached| reached.0 >= written[4]).await.unwrap();
    let mut piece = frame().await.into_data().unwrap();
    let mut previous = Vec::new();
    while !piece.is_empty() {
        let length = u32::from_be_bytes(piece[1..message::PREFIX].try_into().unwrap()) as usize;
        previous.push(read(&piece.split_to(message::PREFIX + length)).revision);
    }
    assert_eq!(previous, written);
}

/// A watch that has sent nothing yet.
fn unopened(api: &WatchApi, request: &pb::WatchRequest) -> Watch {
    Watch {
        is_stale: false,
        core: api.core.clone(),
        head: api.hub.head(),
        hub: api.hub.clone(),
        cursor: Revision(0),
        handle: api.hub.register(Revision(0)).handle(),
        filter: Filter::read(request).unwrap(),
        grants: Grants::ADMIN,
        limits: api.limits,
    }
}

#[tokio::test]
async fn dropping_the_guard_ends_the_watch() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let api = service(WatchLimits::DEFAULT, &group).await;
    let (change_stream, guard) = ChangeStream::new(unopened(&api, &pb::WatchRequest::default()));
    drop(guard);
    let item: Vec<_> = WatchStream::Following(Box::new(change_stream)).collect().await;
    let reasons = item.iter().map(|item| ApiError::from_status(item.as_ref().unwrap_err()).reason);
    assert_eq!(reasons.collect::<Vec<_>>(), [Reason::ShuttingDown]);
}

/// A job that wants so many tasks, and has none yet.
fn job(state: &mut State, name: &str, app: &str, tasks: u32) {
    let mut spec = lab::spec(name, JobKind::Service { replicas: tasks }).unwrap();
    spec.labels = [("app".to_owned(), app.to_owned())].into();
    run(state, Command::ApplyJob { spec: Arc::new(spec), expect: None });
}

fn run(state: &mut State, command: Command) {
    let at = Position { index: state.applied().index.next(), ..Position::default() };
    let proposed_at = Timestamp::EPOCH;
    let actor = Actor::User("test".into());
    let envelope =
        Envelope { proposed_at, fence: None, actor, request: None, trace: None, audit: None, command };
    apply(state, at, &envelope).outcome.unwrap();
}

#[tokio::test]
async fn extended_snapshot_reports_filter_transitions() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let api = service(WatchLimits::DEFAULT, &group).await;
    let mut previous = State::new();
    for (name, app) in
        [("stays", "web"), ("leaves", "web"), ("comes", "db"), ("counts", "web"), ("goes", "web")]
    {
        job(&mut previous, name, app, 1);
    }
    let mut now = previous.clone();
    job(&mut now, "leaves", "db", 1);
    job(&mut now, "comes", "web", 1);
    let new = NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: Timestamp::EPOCH };
    run(&mut now, Command::CreateTasks { job: JobId(3), version: JobVersion(1), groups: vec![new] });
    let namespace = "default".parse().unwrap();
    let name = "goes".parse().unwrap();
    run(&mut now, Command::DeleteJob { namespace, name, purge: true, expect: None });
    run(&mut now, Command::ForgetJob { job: JobId(4) });

    let request =
        pb::WatchRequest { selector: "app=web".into(), kinds: vec![1], ..pb::WatchRequest::default() };
    let (output, mut responses) = Output::new(PATIENCE);
    Opening { watch: unopened(&api, &request), output }.send_objects(Some(&previous), &now).await.unwrap();
    let item = next(&mut responses).await.changes.into_iter().map(|one| match (one.kind(), one.object) {
        (kind, Some(pb::change::Object::Job(job))) => (kind, job.name, job.version),
        other => panic!("{other:?}"),
    });
    let gone = pb::ChangeKind::Deleted;
    let here = pb::ChangeKind::Present;
    let wanted = [(gone, "leaves", 2), (gone, "goes", 1), (here, "comes", 2), (here, "counts", 1)];
    assert_eq!(
        item.collect::<Vec<_>>(),
        wanted.map(|(kind, name, version)| (kind, name.to_owned(), version))
    );
}

/// A message built from pre-encoded parts decodes like one encoded normally.
#[tokio::test]
async fn change_matches_the_listed_object() {
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let api = service(WatchLimits::DEFAULT, &group).await;
    let mut watch = jobs(&api).await;
    assert!(next(&mut watch).await.bookmark);
    let spec = Arc::new(lab::spec("web", JobKind::Service { replicas: 0 }).unwrap());
    let command = Command::ApplyJob { spec, expect: None };
    let written = api.core.proposer.submit(Actor::User("test".into()), None, command, 100).await.unwrap();
    let item = next(&mut watch).await;
    let view = api.core.node.view();
    let job = Object::Job(view.jobs().next().unwrap().clone());
    let change = pb::Change {
        kind: pb::ChangeKind::Created.into(),
        object: ObjectView::of(&view).object(&job, &Grants::ADMIN),
    };
    assert_eq!((item.revision, item.changes), (written.revision.0, vec![change]));
    assert!(item.time.is_some() && !item.partial && !item.snapshot && !item.bookmark);
}
