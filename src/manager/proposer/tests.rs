//! Batching, admission and version gating.

use std::{io, pin::pin};

use bytes::Bytes;
use futures::{future::join_all, poll};
use quorate_base::Rng;
use quorate_model::{ClusterVersion, JobKind, Settings};
use quorate_state::{Meta, Record, lab};
use quorate_storage::{LogOptions, MemoryDisk, SnapshotId, Storage};
use quorate_wire::store::write_record;

use super::*;
use crate::{
    core::Core,
    duties::tests::{alone, alone_with},
};

#[tokio::test]
async fn a_command_is_pending_until_it_has_its_answer() {
    let group = TaskGroup::new("test", |_| {});
    let core = alone(&group).await;
    let (term, actor) = (core.node.leadership().borrow().term, Actor::Manager(core.name.clone()));
    let command = Command::UpdateSettings { settings: Settings::default() };
    let mut write = pin!(core.proposer.submit_fenced(actor, term, command));
    assert!(poll!(write.as_mut()).is_pending());
    assert_eq!(core.proposer.pending(), 1);
    write.await.unwrap();
    assert_eq!(core.proposer.pending(), 0);
}

#[tokio::test]
async fn command_above_the_cluster_version_is_not_proposed() {
    // Use a snapshot at cluster version 0, which allows no command.
    let disk = MemoryDisk::new();
    let opened = Storage::open_memory(&disk, "m1", LogOptions::default(), &mut Rng::seeded(2)).unwrap();
    let (needs, version) = (ClusterVersion::V1, ClusterVersion(0));
    let settings = Arc::new(Settings { version, ..Settings::default() });
    let meta = Record::Meta(Meta { settings, ..Meta::default() });
    let (start, head) = (SnapshotId { index: 0, term: 0 }, Bytes::from_static(&[0x12, 0x00]));
    let write = move |mut out: &mut dyn io::Write| write_record(&meta, &mut out);
    opened.storage.snapshots.write(start, head, write).await.unwrap();
    opened.storage.close().await;
    let group = TaskGroup::new("test", |_| {});
    let core = alone_with(&disk, &group).await;
    let last = core.node.log_stats().entries;
    let written = core.proposer.submit(Actor::User("test".into()), None, Command::MarkState, 10).await;
    assert_eq!(written.unwrap_err(), WriteError::Rejected(Rejection::NeedsVersion { needs, version }));
    assert_eq!(core.node.log_stats().entries, last, "it never came to the log");
}

/// Queues all commands before the batching task runs, and returns their revisions.
async fn written(core: &Core, commands: Vec<Command>) -> Vec<u64> {
    let user = || Actor::User(Arc::from("test"));
    let writes = commands.into_iter().map(|command| core.proposer.submit(user(), None, command, 100));
    let written = join_all(writes).await;
    written.into_iter().map(|committed| committed.unwrap().revision.0).collect()
}

fn service(name: &str, replicas: u32) -> Command {
    Command::ApplyJob {
        spec: Arc::new(lab::spec(name, JobKind::Service { replicas }).unwrap()),
        expect: None,
    }
}

#[tokio::test]
async fn an_entry_holds_one_edit_of_a_job_and_any_number_of_others() {
    let group = TaskGroup::new("test", |_| {});
    let core = alone(&group).await;
    let asked = vec![service("web", 1), service("web", 2), service("api", 1), service("web", 3)];
    let revisions = written(&core, asked).await;
    let first = revisions[0];
    assert_eq!(revisions, [first, first + 1, first, first + 2]);
}

#[tokio::test]
async fn edits_of_one_job_keep_their_order_when_more_wait_than_can_be_deferred() {
    let group = TaskGroup::new("test", |_| {});
    let proposer = alone(&group).await.proposer;
    let asked: Vec<_> = (0..2 * MAX_DEFERRED as u32).map(|replicas| service("web", replicas)).collect();
    let mut queue = asked.iter().map(|command| Proposal {
        envelope: proposer.envelope(Actor::User(Arc::from("test")), command.clone()),
        size: Size { bytes: 100, tasks: 0 },
        responder: Responder { to: oneshot::channel().0, _pending: Pending::of(&proposer.pending) },
    });
    let mut deferred = VecDeque::new();
    for command in &asked {
        let entry = batch(&mut deferred, || queue.next());
        assert_eq!(entry.iter().map(|one| &one.envelope.command).collect::<Vec<_>>(), [command]);
    }
    assert!(batch(&mut deferred, || queue.next()).is_empty());
}

#[tokio::test]
async fn agents_and_controllers_wait_where_users_are_refused() {
    let group = TaskGroup::new("test", |_| {});
    let core = alone(&group).await;
    let (term, user) = (core.node.leadership().borrow().term, Actor::User(Arc::from("test")));
    let actor = || Actor::Manager(core.name.clone());
    let fenced = (0..2 * QUEUE).map(|_| core.proposer.submit_fenced(actor(), term, Command::MarkState));
    let asked = || core.proposer.submit(user.clone(), None, Command::MarkState, 10);
    let (fenced, one) = futures::join!(join_all(fenced), asked());
    assert!(fenced.iter().all(Result::is_ok), "all of them are written in the end");
    one.expect("they leave room for users");
    let users = join_all((0..2 * QUEUE).map(|_| asked())).await;
    assert!(users.contains(&Err(WriteError::Overloaded)), "the queue has an end");
}

#[test]
fn a_restart_is_an_edit_of_its_job() {
    let (namespace, job) = ("shop".to_owned(), "web".to_owned());
    let edited = Edited::Job(namespace.parse().unwrap(), job.parse().unwrap());
    let restart = quorate_state::pb::RolloutRestart { namespace, job, ..Default::default() };
    assert_eq!(Edited::by(&Rollout::Restart(restart).into()), Some(edited));
}
