//! Watches: snapshot and changes, resumed on any manager, refused by name.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Clock;
use quorate_model::Revision;
use quorate_wire::{
    api::{self, change::Object, watch_service_client::WatchServiceClient},
    status::{ApiError, Reason},
};
use tonic::{Status, Streaming};

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, PATIENCE, channel},
    writes::{apply, service},
};

/// One watch, put together by hand.
pub(crate) struct Watch {
    stream: Streaming<api::WatchResponse>,
}

/// What happened at one revision: kind of the change, and which object.
type RevisionChanges = (u64, Vec<(i32, String)>);

impl Watch {
    pub(crate) async fn open(
        cluster: &Cluster,
        at: usize,
        request: api::WatchRequest,
    ) -> Result<Self, Status> {
        let address = cluster.members[at].addresses.api.to_string();
        let mut client = WatchServiceClient::new(channel(&address));
        Ok(Self { stream: client.watch(request).await?.into_inner() })
    }

    pub(crate) async fn next(&mut self) -> Result<Option<api::WatchResponse>, Status> {
        tokio::time::timeout(PATIENCE, self.stream.message()).await.expect("nothing was said")
    }

    /// The snapshot's revision and objects.
    async fn snapshot(&mut self) -> (u64, BTreeMap<String, Object>) {
        let mut objects = BTreeMap::new();
        loop {
            let message = self.next().await.unwrap().unwrap();
            if message.bookmark {
                assert!(message.meta.unwrap().applied_revision >= message.revision);
                return (message.revision, objects);
            }
            assert!(message.snapshot && message.partial, "only the bookmark ends a snapshot");
            for change in message.changes {
                assert_eq!(change.kind(), api::ChangeKind::Present);
                let object = change.object.unwrap();
                objects.insert(key(&object), object);
            }
        }
    }

    /// The next revision with changes.
    async fn told(&mut self) -> RevisionChanges {
        let mut changes = Vec::new();
        loop {
            let message = self.next().await.unwrap().unwrap();
            if message.bookmark {
                continue;
            }
            changes.extend(message.changes.iter().map(|c| (c.kind, key(c.object.as_ref().unwrap()))));
            if !message.partial {
                return (message.revision, changes);
            }
        }
    }

    /// Everything up to the revision at which `wanted` was told.
    async fn until(&mut self, wanted: &(i32, String)) -> Vec<RevisionChanges> {
        let mut all = Vec::new();
        loop {
            let told = self.told().await;
            assert!(all.last().is_none_or(|last: &RevisionChanges| last.0 < told.0), "revisions grow");
            let found = told.1.contains(wanted);
            all.push(told);
            if found {
                return all;
            }
        }
    }
}

pub(crate) fn key(object: &Object) -> String {
    match object {
        Object::Job(job) => format!("job {}/{}", job.namespace, job.name),
        Object::Task(task) => format!("task {}", task.id),
        Object::Node(node) => format!("node {}", node.name),
        Object::Manager(manager) => format!("manager {}", manager.name),
        Object::Network(_) | Object::Service(_) => panic!("sent only to watches that list the kind"),
        Object::Volume(_) => panic!("volumes are sent only to watches that list them"),
        Object::Deployment(_) => panic!("deployments are sent only to watches that list them"),
    }
}

fn reason<T>(answer: Result<T, Status>) -> Reason {
    ApiError::from_status(&answer.err().expect("it must be refused")).reason
}

/// A stream that is refused says so at once or with its first message.
async fn refused(cluster: &Cluster, at: usize, request: api::WatchRequest) -> Reason {
    match Watch::open(cluster, at, request).await {
        Err(status) => ApiError::from_status(&status).reason,
        Ok(mut watch) => reason(watch.next().await),
    }
}

const CREATED: i32 = api::ChangeKind::Created as i32;
const DELETED: i32 = api::ChangeKind::Deleted as i32;

fn job(name: &str) -> String {
    format!("job default/{name}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_manager_sends_the_snapshot_then_all_changes() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut jobs = cluster.jobs(leader);
    jobs.apply_job(apply(service("first", 2))).await.unwrap();
    let mut watches = Vec::new();
    for at in 0..3 {
        let mut watch = Watch::open(&cluster, at, api::WatchRequest::default()).await.unwrap();
        let (revision, objects) = watch.snapshot().await;
        assert!(objects.contains_key(&job("first")) && objects.contains_key("manager m1"), "{at}");
        watches.push((watch, revision));
    }
    let from = watches.iter().map(|(_, revision)| *revision).max().unwrap();
    jobs.apply_job(apply(service("second", 2))).await.unwrap();
    crate::cluster::until("two tasks", async || {
        let request = api::ListTasksRequest { job: "second".into(), ..Default::default() };
        let tasks = cluster.tasks(leader).list_tasks(request).await.unwrap().into_inner().tasks;
        (tasks.len() == 2).then_some(())
    })
    .await;
    let purge = api::DeleteJobRequest { name: "second".into(), purge: true, ..Default::default() };
    jobs.delete_job(purge).await.unwrap();
    let mut all = Vec::new();
    for (watch, _) in &mut watches {
        let mut told = watch.until(&(DELETED, job("second"))).await;
        told.retain(|(revision, _)| *revision > from);
        all.push(told);
    }
    assert!(all[0].iter().any(|(_, changes)| changes.contains(&(CREATED, job("second")))));
    assert!(all[0].iter().any(|(_, changes)| changes.iter().any(|(_, key)| key.starts_with("task "))));
    assert_eq!(all[0], all[1], "the same changes at the same revisions");
    assert_eq!(all[0], all[2]);

    // From the middle on, on each manager, nothing is missing and nothing comes twice.
    let middle = all[0][all[0].len() / 2].0;
    let rest: Vec<RevisionChanges> =
        all[0].iter().filter(|(revision, _)| *revision > middle).cloned().collect();
    for at in 0..3 {
        let request = api::WatchRequest { start_revision: middle, ..Default::default() };
        let mut resumed = Watch::open(&cluster, at, request).await.unwrap();
        assert_eq!(resumed.until(&(DELETED, job("second"))).await, rest, "manager {at}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resumed_watch_sends_a_bookmark_when_caught_up() {
    // Later than anybody waits.
    let cluster = Cluster::start_with(1, |config| config.watches.bookmark = PATIENCE * 2).await;
    let mut jobs = cluster.jobs(0);
    let first = jobs.apply_job(apply(service("first", 0))).await.unwrap().into_inner().revision;
    let last = jobs.apply_job(apply(service("last", 0))).await.unwrap().into_inner().revision;
    let request = api::WatchRequest { start_revision: first, job: "other".into(), ..Default::default() };
    let mut watch = Watch::open(&cluster, 0, request).await.unwrap();
    let begins = watch.next().await.unwrap().unwrap();
    assert_eq!((begins.bookmark, begins.revision), (true, first));
    let reached = watch.next().await.unwrap().unwrap();
    assert!(reached.bookmark && reached.revision >= last, "{reached:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_choose_and_what_is_wrong_is_named() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    for name in ["web", "db"] {
        let mut spec = service(name, 1);
        spec.labels = [("app".to_owned(), name.to_owned())].into();
        jobs.apply_job(apply(spec)).await.unwrap();
    }
    let seen = async |request: api::WatchRequest| {
        let mut watch = Watch::open(&cluster, 0, request).await.unwrap();
        watch.snapshot().await.1.into_keys().filter(|key| key.starts_with("job")).collect::<Vec<_>>()
    };
    let all = api::WatchRequest::default;
    assert_eq!(seen(all()).await, [job("db"), job("web")]);
    assert_eq!(seen(api::WatchRequest { job: "web".into(), ..all() }).await, [job("web")]);
    assert_eq!(seen(api::WatchRequest { selector: "app!=web".into(), ..all() }).await, [job("db")]);
    let tasks = vec![api::ObjectKind::Task as i32];
    assert!(seen(api::WatchRequest { kinds: tasks, ..all() }).await.is_empty());
    for wrong in [
        api::WatchRequest { kinds: vec![99], ..all() },
        api::WatchRequest { job: "No Name".into(), ..all() },
        api::WatchRequest { namespace: "No Name".into(), ..all() },
        api::WatchRequest { selector: "=".into(), ..all() },
        api::WatchRequest { task: "web".into(), ..all() },
    ] {
        assert_eq!(refused(&cluster, 0, wrong.clone()).await, Reason::ArgumentInvalid, "{wrong:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_forgotten_past_and_the_future_are_errors_of_their_own() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut jobs = cluster.jobs(leader);
    let first = jobs.apply_job(apply(service("first", 1))).await.unwrap().into_inner().revision;
    let request = |start_revision| api::WatchRequest { start_revision, ..Default::default() };
    assert_eq!(refused(&cluster, leader, request(1 << 40)).await, Reason::RevisionInFuture);
    // A manager that starts from a snapshot has no earlier history.
    let follower = cluster.follower().await;
    cluster.manager(follower).node().build_snapshot().await.unwrap();
    let image = crate::cluster::until("an image", async || {
        let status = cluster.manager(follower).node().status();
        status.snapshot.map(|index| index.0).filter(|index| *index >= first)
    })
    .await;
    // The commit index is persisted about once a second, and replay at startup stops there.
    let clock = Clock::system();
    let mut last = 0;
    let mut name = String::new();
    let noted = clock.monotonic().saturating_add(Duration::from_millis(2500));
    while clock.monotonic() < noted {
        name = format!("job-{last}");
        last = jobs.apply_job(apply(service(&name, 0))).await.unwrap().into_inner().revision;
    }
    cluster.manager(follower).node().wait_applied(Revision(last)).await.unwrap();
    cluster.stop(follower).await;
    cluster.run(follower).await;
    cluster.leader().await;
    assert_eq!(refused(&cluster, follower, request(first - 1)).await, Reason::RevisionCompacted);
    // Replayed entries produce the same changes as on other managers.
    let end = (CREATED, job(&name));
    let mut resumed = Watch::open(&cluster, follower, request(image)).await.unwrap();
    let told = resumed.until(&end).await;
    assert_eq!(told.last().map(|told| told.0), Some(last));
    let mut other = Watch::open(&cluster, leader, request(image)).await.unwrap();
    assert_eq!(other.until(&end).await, told);
    // Other managers still have the earlier history.
    let mut watch = Watch::open(&cluster, leader, request(first - 1)).await.unwrap();
    assert!(watch.told().await.0 >= first);
}

fn labelled(name: &str, app: &str) -> api::JobSpec {
    api::JobSpec { labels: [("app".to_owned(), app.to_owned())].into(), ..service(name, 1) }
}

/// Of a selector: the jobs and tasks.
fn of(selector: &str) -> api::WatchRequest {
    let kinds = [api::ObjectKind::Job, api::ObjectKind::Task].map(i32::from).to_vec();
    api::WatchRequest { kinds, selector: selector.to_owned(), ..api::WatchRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relabelled_object_moves_between_watches() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    jobs.apply_job(apply(labelled("shop", "web"))).await.unwrap();
    let list = async |selector: &str| {
        let request = api::ListTasksRequest { selector: selector.to_owned(), ..Default::default() };
        let tasks = cluster.tasks(0).list_tasks(request).await.unwrap().into_inner().tasks;
        tasks.into_iter().map(|task| format!("task {}", task.id)).collect::<Vec<_>>()
    };
    let task = crate::cluster::until("its task", async || list("app=web").await.pop()).await;
    let mut web = Watch::open(&cluster, 0, of("app=web")).await.unwrap();
    let mut db = Watch::open(&cluster, 0, of("app=db")).await.unwrap();
    assert_eq!(web.snapshot().await.1.into_keys().collect::<Vec<_>>(), [job("shop"), task.clone()]);
    assert!(db.snapshot().await.1.is_empty());
    let revision = jobs.apply_job(apply(labelled("shop", "db"))).await.unwrap().into_inner().revision;
    let both = |kind| vec![(kind, job("shop")), (kind, task.clone())];
    assert_eq!(db.told().await, (revision, both(CREATED)));
    assert_eq!(web.until(&(DELETED, task.clone())).await.pop(), Some((revision, both(DELETED))));
    assert_eq!((list("app=web").await, list("app=db").await), (vec![], vec![task]), "lists say the same");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_watch_reports_convergence() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    let (_, complete) = agent.opened().await;
    let request = api::WatchRequest { kinds: vec![api::ObjectKind::Job.into()], ..Default::default() };
    let mut watch = Watch::open(&cluster, 0, request).await.unwrap();
    watch.snapshot().await;
    cluster.jobs(0).apply_job(apply(service("web", 2))).await.unwrap();
    let (_, tasks) = agent.assigned(complete.results_in, 2).await;
    for task in tasks {
        agent.runs(task.task_id).await;
    }
    loop {
        let message = watch.next().await.unwrap().unwrap();
        assert!(message.changes.len() < 2, "once per revision: {message:?}");
        let Some(Object::Job(job)) = message.changes.into_iter().next().and_then(|c| c.object) else {
            continue;
        };
        assert_eq!(job.converged, job.counts.is_some_and(|counts| counts.running == 2), "{job:?}");
        if job.converged {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_stops_says_so_to_its_watchers() {
    let mut cluster = Cluster::start(1).await;
    let mut watch = Watch::open(&cluster, 0, api::WatchRequest::default()).await.unwrap();
    watch.snapshot().await;
    cluster.stop(0).await;
    let end = loop {
        match watch.next().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("a watch has no good end"),
            Err(status) => break status,
        }
    };
    assert_eq!(ApiError::from_status(&end).reason, Reason::ShuttingDown, "{end:?}");
}

/// A task change includes its job's name even if the job is removed immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_lived_tasks_keep_their_job_name() {
    let cluster = Cluster::start(1).await;
    let mut watch = Watch::open(&cluster, 0, api::WatchRequest::default()).await.unwrap();
    watch.snapshot().await;
    let mut jobs = cluster.jobs(0);
    for i in 0..20 {
        let name = format!("brief-{i}");
        jobs.apply_job(apply(service(&name, 3))).await.unwrap();
        let purge = api::DeleteJobRequest { name, purge: true, ..Default::default() };
        jobs.delete_job(purge).await.unwrap();
    }
    let last = (DELETED, job("brief-19"));
    loop {
        let message = watch.next().await.unwrap().unwrap();
        for change in &message.changes {
            if let Some(Object::Task(task)) = &change.object {
                assert!(task.job.starts_with("brief-") && task.namespace == "default", "{task:?}");
            }
        }
        if message.changes.iter().any(|c| (c.kind, key(c.object.as_ref().unwrap())) == last) {
            return;
        }
    }
}
