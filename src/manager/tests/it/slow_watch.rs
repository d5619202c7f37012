//! Watchers that read slowly, and what the others see meanwhile.

use std::{collections::BTreeMap, time::Duration};

use quorate_wire::{
    api::{self, change::Object},
    status::{ApiError, Reason},
};

use crate::{
    cluster::{Cluster, until},
    reports::metric,
    watch::{Watch, key},
    writes::{apply, service},
};

/// A job whose messages are so large that few of them fill what waits for a reader.
fn large(name: &str, kilobytes: usize) -> api::JobSpec {
    let mut spec = service(name, 0);
    let app = spec.containers.get_mut("app").unwrap();
    app.env.insert("FILL".to_owned(), "x".repeat(kilobytes << 10));
    spec
}

fn jobs_alone(start_revision: u64) -> api::WatchRequest {
    api::WatchRequest {
        kinds: vec![api::ObjectKind::Job.into()],
        start_revision,
        ..api::WatchRequest::default()
    }
}

/// The revisions with changes that come until that of `last`, or the error that ends the watch.
async fn revisions(watch: &mut Watch, last: u64) -> (Vec<u64>, Option<ApiError>) {
    let mut seen = Vec::new();
    while seen.last() != Some(&last) {
        match watch.next().await {
            Ok(Some(message)) if message.bookmark || message.snapshot => {}
            Ok(Some(message)) => seen.push(message.revision),
            Ok(None) => panic!("a watch has no good end"),
            Err(status) => return (seen, Some(ApiError::from_status(&status))),
        }
    }
    (seen, None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_that_does_not_read_is_cut_off_alone_and_resumes() {
    let cluster =
        Cluster::start_with(1, |config| config.watches.stall_timeout = Duration::from_secs(10)).await;
    let mut idle = Watch::open(&cluster, 0, jobs_alone(0)).await.unwrap();
    let mut eager = Watch::open(&cluster, 0, jobs_alone(0)).await.unwrap();
    const OPEN: &str = "quorate_api_watch_streams";
    assert_eq!(metric(&cluster, 0, OPEN).await, Some(2.0));
    let writing = async {
        let mut jobs = cluster.jobs(0);
        let mut written = Vec::new();
        for i in 0..30 {
            let answer = jobs.apply_job(apply(large(&format!("job-{i}"), 200))).await.unwrap();
            written.push(answer.into_inner().revision);
        }
        written
    };
    let reading = async move {
        // It cannot know which revision is the last one, but how many jobs there are. Deployments update them in between.
        let mut seen = Vec::new();
        let mut created = Vec::new();
        while created.len() < 30 {
            let message = eager.next().await.unwrap().unwrap();
            if !message.bookmark && !message.snapshot {
                seen.push(message.revision);
            }
            if message.changes.iter().any(|change| change.kind() == api::ChangeKind::Created) {
                created.push(message.revision);
            }
        }
        (seen, created, eager)
    };
    let (written, (all, created, still_open)) = tokio::join!(writing, reading);
    assert_eq!(created, written, "the other one gets everything");

    const CUT: &str = "quorate_api_watches_cut_total{reason=\"slow\"}";
    until("the idle watch to be cut off", async || {
        (metric(&cluster, 0, CUT).await == Some(1.0)).then_some(())
    })
    .await;
    until("its memory to be free", async || (metric(&cluster, 0, OPEN).await == Some(1.0)).then_some(()))
        .await;
    const LAG: &str = "quorate_api_watch_lag_revisions";
    until("no lag", async || (metric(&cluster, 0, LAG).await == Some(0.0)).then_some(())).await;
    drop(still_open);

    let (mut seen, cut) = revisions(&mut idle, written[29]).await;
    let cut = cut.expect("it was not told that it was cut off");
    assert_eq!(cut.reason, Reason::WatchTooSlow);
    let place: u64 = cut.metadata["revision"].parse().unwrap();
    assert_eq!(seen.last(), Some(&place), "what was sent before arrives");
    assert!(seen.len() < all.len());
    let mut resumed = Watch::open(&cluster, 0, jobs_alone(place)).await.unwrap();
    let (rest, error) = revisions(&mut resumed, written[29]).await;
    assert!(error.is_none());
    seen.extend(rest);
    assert_eq!(seen, all, "nothing is missing and nothing comes twice");
}

/// Versions of jobs by name.
type Jobs = BTreeMap<String, u32>;

fn note(jobs: &mut Jobs, change: &api::Change) {
    let Some(Object::Job(job)) = &change.object else { panic!("{change:?} was not asked for") };
    match change.kind() {
        api::ChangeKind::Deleted => assert!(jobs.remove(&job.name).is_some(), "{} was never there", job.name),
        _ => drop(jobs.insert(job.name.clone(), job.version)),
    }
}

async fn stored(cluster: &Cluster) -> Jobs {
    let mut jobs = Jobs::new();
    let mut request = api::ListJobsRequest::default();
    loop {
        let page = cluster.jobs(0).list_jobs(request.clone()).await.unwrap().into_inner();
        jobs.extend(page.jobs.into_iter().map(|job| (job.name, job.version)));
        if page.next_page_token.is_empty() {
            return jobs;
        }
        request.page_token = page.next_page_token;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_slower_than_the_changes_comes_to_its_end() {
    let cluster = Cluster::start_with(1, |config| config.watches.revisions = 4).await;
    let mut jobs = cluster.jobs(0);
    for i in 0..24 {
        jobs.apply_job(apply(large(&format!("job-{i:02}"), 900))).await.unwrap();
    }
    let mut watch = Watch::open(&cluster, 0, jobs_alone(0)).await.unwrap();
    let mut seen = Jobs::new();
    let first = watch.next().await.unwrap().unwrap();
    first.changes.iter().for_each(|change| note(&mut seen, change));
    // More than what the manager keeps, while most of the snapshot waits to be read.
    for i in [0, 5, 23] {
        jobs.apply_job(apply(service(&format!("job-{i:02}"), 0))).await.unwrap();
    }
    for i in 0..10 {
        jobs.apply_job(apply(service(&format!("new-{i}"), 0))).await.unwrap();
    }
    let purge = api::DeleteJobRequest { name: "job-00".into(), purge: true, ..Default::default() };
    jobs.delete_job(purge).await.unwrap();
    until("the purged job to be gone", async || {
        (!stored(&cluster).await.contains_key("job-00")).then_some(())
    })
    .await;
    let mut parts = vec![first.revision];
    let shown = loop {
        let message = watch.next().await.unwrap().unwrap();
        if message.bookmark {
            break message.revision;
        }
        assert!(message.snapshot && message.partial, "only the bookmark ends a snapshot");
        parts.push(message.revision);
        message.changes.iter().for_each(|change| note(&mut seen, change));
    };
    assert!(parts.is_sorted() && parts.last() == Some(&shown), "{parts:?}");
    assert!(shown > first.revision, "the test was not fast enough to overtake the snapshot");
    assert_eq!(seen, stored(&cluster).await);
    // And on it goes, change by change.
    let next = jobs.apply_job(apply(service("last", 0))).await.unwrap().into_inner().revision;
    assert_eq!(revisions(&mut watch, next).await.0, [next]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_managers_send_identical_changes() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut jobs = cluster.jobs(leader);
    let from = jobs.apply_job(apply(service("job-0", 1))).await.unwrap().into_inner().revision;
    let scaled = (0..4).map(|i| {
        let mut jobs = cluster.jobs(leader);
        async move {
            let name = format!("job-{i}");
            for replicas in [3, 9, 1, 12, 2, 7, 0, 5, 11, 1] {
                jobs.apply_job(apply(service(&name, replicas))).await.unwrap();
            }
            let delete = api::DeleteJobRequest { name, purge: true, ..Default::default() };
            jobs.delete_job(delete).await.unwrap();
        }
    });
    futures::future::join_all(scaled).await;
    let last = jobs.apply_job(apply(service("last", 0))).await.unwrap().into_inner().revision;
    let mut told = Vec::new();
    for at in 0..3 {
        let request = api::WatchRequest { start_revision: from, ..Default::default() };
        let mut watch = Watch::open(&cluster, at, request).await.unwrap();
        let mut all: Vec<api::WatchResponse> = Vec::new();
        while all.last().is_none_or(|message| message.revision < last) {
            let message = watch.next().await.unwrap().unwrap();
            if !message.bookmark {
                all.push(message);
            }
        }
        told.push(all);
    }
    for (at, other) in told.iter().enumerate().skip(1) {
        for (one, same) in told[0].iter().zip(other) {
            assert_eq!(
                one,
                same,
                "managers 0 and {at}, {:?}",
                one.changes.first().map(|c| key(c.object.as_ref().unwrap()))
            );
        }
        assert_eq!(told[0].len(), other.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_are_bounded_in_number() {
    let cluster = Cluster::start_with(1, |config| config.watches.open = 1).await;
    let open = Watch::open(&cluster, 0, jobs_alone(0)).await.unwrap();
    let refused = Watch::open(&cluster, 0, jobs_alone(0)).await.err().expect("one more than may be open");
    let refused = ApiError::from_status(&refused);
    assert_eq!(refused.reason, Reason::TooManyWatches);
    assert!(refused.retry_after.is_some());
    drop(open);
    until("room for another one", async || Watch::open(&cluster, 0, jobs_alone(0)).await.ok()).await;
}
