//! Conflicts, retries, pages, freshness, plans: what calls mean.

use std::{collections::BTreeMap, time::Duration};

use quorate_raft::Timers;
use quorate_wire::{
    api as pb,
    common::{Consistency, ReadOptions, duration},
    status::{ApiError, Reason},
};
use tonic::Code;

use crate::{
    cluster::{Cluster, until},
    writes::{apply, reason, service},
};

fn bounded(options: ReadOptions) -> Option<ReadOptions> {
    Some(ReadOptions { consistency: Consistency::Bounded.into(), ..options })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_write_is_refused_again_whoever_leads() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let scale = pb::ScaleJobRequest {
        name: "web".to_owned(),
        replicas: 3,
        request_id: "once".to_owned(),
        ..pb::ScaleJobRequest::default()
    };
    let refused = cluster.jobs(leader).scale_job(scale.clone()).await.unwrap_err();
    assert_eq!(reason(&refused), Reason::JobNotFound);
    // The write would succeed now, but the recorded result stands, even under the next leader.
    cluster.jobs(leader).apply_job(apply(service("web", 1))).await.unwrap();
    cluster.stop(leader).await;
    let next = (leader + 1) % 3;
    let again = cluster.jobs(next).scale_job(scale.clone()).await.unwrap_err();
    assert_eq!(reason(&again), Reason::JobNotFound);
    let fresh = pb::ScaleJobRequest { request_id: "twice".to_owned(), ..scale };
    let done = cluster.jobs(next).scale_job(fresh.clone()).await.unwrap().into_inner();
    let replay = cluster.jobs(next).scale_job(fresh).await.unwrap().into_inner();
    assert_eq!(replay.revision, done.revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_write_through_all_managers_at_once_has_one_effect() {
    let cluster = Cluster::start(3).await;
    let mut request = apply(service("web", 2));
    request.request_id = "at-once".to_owned();
    let calls = (0..9).map(|i| {
        let mut jobs = cluster.jobs(i % 3);
        let request = request.clone();
        async move { jobs.apply_job(request).await.unwrap().into_inner() }
    });
    let answers = futures::future::join_all(calls).await;
    assert!(answers.iter().all(|a| a.created && a.revision == answers[0].revision));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_says_who_edited_the_job_when() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    let first = jobs.apply_job(apply(service("web", 1))).await.unwrap().into_inner().job.unwrap();
    jobs.apply_job(apply(service("web", 2))).await.unwrap();
    let name = "web".to_owned();
    let etag = first.etag;
    let scale =
        pb::ScaleJobRequest { name: name.clone(), etag: etag.clone(), ..pb::ScaleJobRequest::default() };
    let delete = pb::DeleteJobRequest { name, etag, ..pb::DeleteJobRequest::default() };
    for status in [jobs.scale_job(scale).await.unwrap_err(), jobs.delete_job(delete).await.unwrap_err()] {
        let error = ApiError::from_status(&status);
        assert_eq!((status.code(), error.reason), (Code::Aborted, Reason::EtagMismatch));
        assert_eq!(error.metadata["changed_by"], "anonymous");
        for key in ["job", "stored", "sent", "changed_at"] {
            assert!(!error.metadata[key].is_empty(), "{key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_write_nothing_and_use_up_no_request_id() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    jobs.apply_job(apply(service("web", 1))).await.unwrap();
    let mut scale = pb::ScaleJobRequest {
        name: "web".to_owned(),
        replicas: 5,
        request_id: "r1".to_owned(),
        validate_only: true,
        ..pb::ScaleJobRequest::default()
    };
    let checked = jobs.scale_job(scale.clone()).await.unwrap().into_inner();
    assert_eq!((checked.revision, checked.job.unwrap().version), (0, 2));
    let name = "web".to_owned();
    let delete = pb::DeleteJobRequest { name, validate_only: true, ..pb::DeleteJobRequest::default() };
    let checked = jobs.delete_job(delete).await.unwrap().into_inner().job.unwrap();
    assert_eq!(checked.status(), pb::JobStatus::Stopped);
    let get = pb::GetJobRequest { name: "web".to_owned(), ..pb::GetJobRequest::default() };
    let stored = jobs.get_job(get).await.unwrap().into_inner().job.unwrap();
    assert_eq!((stored.version, stored.status()), (1, pb::JobStatus::Active));
    scale.validate_only = false;
    assert!(jobs.scale_job(scale).await.unwrap().into_inner().revision > 0);
}

fn masked(paths: &[&str], spec: pb::JobSpec) -> pb::ApplyJobRequest {
    let mut request = apply(spec);
    request.update_mask.get_or_insert_default().paths = paths.iter().map(|p| (*p).to_owned()).collect();
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mask_replaces_its_fields_alone() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    let mut spec = service("web", 3);
    spec.labels = [("team".to_owned(), "a".to_owned())].into();
    jobs.apply_job(apply(spec)).await.unwrap();
    let mut sent = service("web", 9);
    sent.priority = 80;
    let job = jobs.apply_job(masked(&["priority"], sent.clone())).await.unwrap().into_inner().job.unwrap();
    let stored = job.spec.unwrap();
    assert_eq!((stored.priority, stored.labels.len()), (80, 1));
    assert_eq!(stored.kind, service("web", 3).kind);
    sent.containers.get_mut("app").unwrap().args = vec!["--fast".to_owned()];
    let job = jobs.apply_job(masked(&["containers.app.args"], sent.clone())).await.unwrap().into_inner().job;
    assert_eq!(job.unwrap().spec.unwrap().containers["app"].args, ["--fast"]);

    let unknown = jobs.apply_job(masked(&["priority", "colour"], sent.clone())).await.unwrap_err();
    let error = ApiError::from_status(&unknown);
    let path = error.violations.0[0].path.as_str();
    assert_eq!((error.reason, path), (Reason::ArgumentInvalid, "update_mask.paths[1]"));
    sent.name = "gone".to_owned();
    let missing = jobs.apply_job(masked(&["priority"], sent)).await.unwrap_err();
    assert_eq!(reason(&missing), Reason::JobNotFound);
}

/// Labels by name.
async fn labels(cluster: &Cluster, at: usize) -> BTreeMap<String, String> {
    let get = pb::GetJobRequest { name: "web".to_owned(), ..pb::GetJobRequest::default() };
    let job = cluster.jobs(at).get_job(get).await.unwrap().into_inner().job.unwrap();
    job.spec.unwrap().labels.into_iter().collect()
}

/// The call that sets one label alone.
fn label(key: &str, value: &str) -> pb::ApplyJobRequest {
    let mut spec = service("web", 1);
    spec.labels = [(key.to_owned(), value.to_owned())].into();
    masked(&[&format!("labels.{key}")], spec)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masks_of_different_fields_at_once_are_all_done_once() {
    let cluster = Cluster::start(3).await;
    cluster.jobs(0).apply_job(apply(service("web", 1))).await.unwrap();
    let calls = (0..12).map(|i| {
        let mut jobs = cluster.jobs(i % 3);
        // Every other one is known by an id, of the greatest length.
        let request_id = if i % 2 == 0 { String::new() } else { format!("{i:0>64}") };
        let request = pb::ApplyJobRequest { request_id, ..label(&format!("k{i}"), "1") };
        async move { (jobs.apply_job(request.clone()).await.unwrap().into_inner(), request) }
    });
    let done = futures::future::join_all(calls).await;
    let expected: BTreeMap<_, _> = (0..12).map(|i| (format!("k{i}"), "1".to_owned())).collect();
    assert_eq!(labels(&cluster, 0).await, expected, "none is lost");
    // A retry finds the attempt that was done, whatever came since.
    for i in 0..12 {
        cluster.jobs(0).apply_job(label(&format!("k{i}"), "2")).await.unwrap();
    }
    for (i, (first, request)) in done.into_iter().enumerate().filter(|(i, _)| i % 2 == 1) {
        let again = cluster.jobs((i + 1) % 3).apply_job(request).await.unwrap().into_inner();
        assert_eq!(again.revision, first.revision, "{i}");
    }
    assert!(labels(&cluster, 1).await.values().all(|value| value == "2"), "nothing was done twice");
    let etag = "W/\"1\"".to_owned();
    let old = pb::ApplyJobRequest { etag, ..label("k0", "3") };
    let refused = cluster.jobs(0).apply_job(old).await.unwrap_err();
    assert_eq!(reason(&refused), Reason::EtagMismatch, "who names a revision means it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_show_one_state_through_any_manager_until_their_keeper_is_gone() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    for i in 0..5 {
        cluster.jobs(leader).apply_job(apply(service(&format!("job-{i}"), 0))).await.unwrap();
    }
    let keeper = cluster.follower().await;
    let mut request = pb::ListJobsRequest { page_size: 2, ..pb::ListJobsRequest::default() };
    let first = cluster.jobs(keeper).list_jobs(request.clone()).await.unwrap().into_inner();
    request.page_token = first.next_page_token;
    cluster.jobs(leader).apply_job(apply(service("job-2b", 0))).await.unwrap();
    let mut names: Vec<String> = first.jobs.into_iter().map(|j| j.name).collect();
    let second = cluster.jobs(leader).list_jobs(request.clone()).await.unwrap().into_inner();
    let meta = second.meta.unwrap();
    assert_eq!(meta.manager, cluster.members[keeper].name.as_str(), "passed on to the keeper");
    assert_eq!(meta.applied_revision, first.meta.unwrap().applied_revision);
    names.extend(second.jobs.into_iter().map(|j| j.name));
    let third = pb::ListJobsRequest { page_token: second.next_page_token, ..request.clone() };
    let third = cluster.jobs(keeper).list_jobs(third).await.unwrap().into_inner();
    names.extend(third.jobs.into_iter().map(|j| j.name));
    assert_eq!(names, ["job-0", "job-1", "job-2", "job-3", "job-4"], "as it was at the first page");
    assert_eq!(third.next_page_token, "");

    let gone = 3 - leader - keeper;
    request.page_token = String::new();
    let first = cluster.jobs(gone).list_jobs(request.clone()).await.unwrap().into_inner();
    request.page_token = first.next_page_token;
    cluster.stop(gone).await;
    let expired = cluster.jobs(leader).list_jobs(request).await.unwrap_err();
    assert_eq!((expired.code(), reason(&expired)), (Code::Aborted, Reason::PageTokenExpired));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_are_cut_down_by_labels_and_states() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    let mut tasks = cluster.tasks(0);
    for (name, tier) in [("web", "front"), ("db", "back")] {
        let mut spec = service(name, 1);
        spec.labels = [("tier".to_owned(), tier.to_owned())].into();
        jobs.apply_job(apply(spec)).await.unwrap();
    }
    let select = |selector: &str, status: pb::JobStatus| pb::ListJobsRequest {
        selector: selector.to_owned(),
        statuses: vec![status.into()],
        ..pb::ListJobsRequest::default()
    };
    let found = jobs.list_jobs(select("tier!=back", pb::JobStatus::Active)).await.unwrap().into_inner().jobs;
    assert_eq!(found.iter().map(|j| j.name.as_str()).collect::<Vec<_>>(), ["web"]);
    let found = jobs.list_jobs(select("", pb::JobStatus::Complete)).await.unwrap().into_inner().jobs;
    assert!(found.is_empty());
    let waiting = pb::ListTasksRequest {
        selector: "tier=back".to_owned(),
        states: vec![pb::TaskState::Pending.into(), pb::TaskState::New.into()],
        ..pb::ListTasksRequest::default()
    };
    let found = until("the task of db", async || {
        let found = tasks.list_tasks(waiting.clone()).await.unwrap().into_inner().tasks;
        (!found.is_empty()).then_some(found)
    })
    .await;
    assert!(found.iter().all(|t| t.job == "db"));
    let by_slot = pb::GetTaskRequest { id: "default/db[0]".to_owned(), read: None };
    assert_eq!(tasks.get_task(by_slot).await.unwrap().into_inner().task.unwrap().id, found[0].id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_is_stopped_once_and_replaced() {
    let cluster = Cluster::start(1).await;
    cluster.jobs(0).apply_job(apply(service("web", 1))).await.unwrap();
    let mut tasks = cluster.tasks(0);
    let get = || pb::GetTaskRequest { id: "web[0]".to_owned(), read: None };
    let old = until("a task", async || tasks.get_task(get()).await.ok()).await.into_inner().task.unwrap();
    let mut restart = pb::RestartTaskRequest { id: "web[0]".to_owned(), ..pb::RestartTaskRequest::default() };
    let refused = tasks.restart_task(restart.clone()).await.unwrap_err();
    assert_eq!(reason(&refused), Reason::TaskNotRunning, "it has no node");
    restart.id = "t999".to_owned();
    assert_eq!(reason(&tasks.restart_task(restart).await.unwrap_err()), Reason::TaskNotFound);

    let id = "web[0]".to_owned();
    let request_id = "stop".to_owned();
    let mut stop =
        pb::StopTaskRequest { id, request_id, validate_only: true, ..pb::StopTaskRequest::default() };
    assert_eq!(tasks.stop_task(stop.clone()).await.unwrap().into_inner().revision, 0);
    stop.validate_only = false;
    let done = tasks.stop_task(stop.clone()).await.unwrap().into_inner();
    assert_eq!(done.task.unwrap().id, old.id);
    let new = until("its successor", async || {
        let now = tasks.get_task(get()).await.ok()?.into_inner().task?;
        (now.id != old.id).then_some(now)
    })
    .await;
    // The slot has another task: the retry must not stop that one.
    assert_eq!(tasks.stop_task(stop).await.unwrap().into_inner().revision, done.revision);
    let now = tasks.get_task(get()).await.unwrap().into_inner().task.unwrap();
    assert_eq!((now.desired_state(), now.id), (new.desired_state(), new.id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_reads_reflect_what_their_bounds_ask_or_say_so() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let written = cluster.jobs(leader).apply_job(apply(service("web", 1))).await.unwrap().into_inner();
    let token = written.meta.unwrap().session_token;
    let get = |read| pb::GetJobRequest { name: "web".to_owned(), read, ..pb::GetJobRequest::default() };
    let own = bounded(ReadOptions { session_token: token, ..ReadOptions::default() });
    let read = cluster.jobs(follower).get_job(get(own)).await.unwrap().into_inner();
    assert!(read.meta.unwrap().applied_revision >= written.revision);
    let age = Some(duration(Duration::from_secs(60)));
    let young = bounded(ReadOptions { max_staleness: age, ..ReadOptions::default() });
    cluster.jobs(follower).get_job(get(young)).await.unwrap();

    let ask = async |read| {
        let status = cluster.jobs(follower).get_job(get(read)).await.unwrap_err();
        ApiError::from_status(&status)
    };
    let future = ReadOptions { min_revision: 1_000_000, ..ReadOptions::default() };
    let late = ask(bounded(future.clone())).await;
    assert_eq!((late.reason, late.metadata["revision"].as_str()), (Reason::RevisionInFuture, "1000000"));
    assert_eq!(ask(Some(future)).await.reason, Reason::RevisionInFuture);
    assert_eq!(ask(bounded(ReadOptions::default())).await.reason, Reason::ArgumentInvalid);
    let foreign = ReadOptions { session_token: "rubbish".to_owned(), ..ReadOptions::default() };
    assert_eq!(ask(bounded(foreign)).await.reason, Reason::ArgumentInvalid);
}

/// A read with a maximum staleness of `age`.
fn young(age: Duration) -> pb::ListJobsRequest {
    let read = bounded(ReadOptions { max_staleness: Some(duration(age)), ..ReadOptions::default() });
    pb::ListJobsRequest { read, ..pb::ListJobsRequest::default() }
}

/// A rejoining manager with an emptied disk is at that point, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_does_not_know_its_cluster_yet_calls_no_token_foreign() {
    let mut cluster = Cluster::prepare(3).await;
    cluster.run(0).await;
    let read = Some(ReadOptions { session_token: "0123456789abcdef42".to_owned(), ..ReadOptions::default() });
    let list = pb::ListJobsRequest { read, ..pb::ListJobsRequest::default() };
    let refused = cluster.jobs(0).list_jobs(list).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused)), (Code::Unavailable, Reason::StaleRead));
    assert!(ApiError::from_status(&refused).retry_after.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_out_of_touch_does_not_call_its_reads_fresh() {
    let mut cluster = Cluster::start(3).await;
    let last = cluster.follower().await;
    for at in (0..3).filter(|at| *at != last) {
        cluster.stop(at).await;
    }
    let refused = cluster.jobs(last).list_jobs(young(Duration::ZERO)).await.unwrap_err();
    assert_eq!((refused.code(), reason(&refused)), (Code::Unavailable, Reason::StaleRead));
}

/// A leader notices a lost quorum late, so staleness counts from the last confirmation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_lost_its_quorum_does_not_call_its_reads_fresh() {
    let mut cluster = Cluster::start_with(3, |config| {
        let election_min = Duration::from_secs(60);
        let election_max = Duration::from_secs(120);
        config.consensus.timers = Timers { election_min, election_max, ..config.consensus.timers };
    })
    .await;
    let leader = cluster.leader().await;
    cluster.jobs(leader).list_jobs(young(Duration::ZERO)).await.expect("with its quorum it is fresh");
    for at in (0..3).filter(|at| *at != leader) {
        cluster.stop(at).await;
    }
    cluster.jobs(leader).list_jobs(young(Duration::from_secs(3600))).await.expect("it is that fresh");
    let refused = cluster.jobs(leader).list_jobs(young(Duration::ZERO)).await.unwrap_err();
    assert!(cluster.manager(leader).node().leadership().borrow().me, "it still believes that it leads");
    assert_eq!((refused.code(), reason(&refused)), (Code::Unavailable, Reason::StaleRead));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plan_matches_the_apply_with_its_etag() {
    let cluster = Cluster::start(3).await;
    let mut jobs = cluster.jobs(cluster.follower().await);
    let plan = |n| pb::PlanJobRequest { spec: Some(service("web", n)), ..pb::PlanJobRequest::default() };
    let new = jobs.plan_job(plan(2)).await.unwrap().into_inner();
    assert_eq!((new.etag.as_str(), new.creates, new.unplaced, new.version), ("0", 2, 2, 0));
    assert_eq!(new.failures[0].summary, "no node has joined the cluster");
    assert!(new.warnings.iter().any(|w| w.starts_with("no node has the runtime")), "{:?}", new.warnings);
    let list = jobs.list_jobs(pb::ListJobsRequest::default()).await.unwrap().into_inner();
    assert!(list.jobs.is_empty(), "nothing is written");

    jobs.apply_job(pb::ApplyJobRequest { etag: new.etag, ..apply(service("web", 2)) }).await.unwrap();
    let more = jobs.plan_job(plan(3)).await.unwrap().into_inner();
    assert_eq!((more.version, more.new_version), (1, 2));
    let diff: Vec<_> = more.diff.iter().map(|d| (d.path.as_str(), d.old.as_str(), d.new.as_str())).collect();
    assert_eq!(diff, [("service.replicas", "2", "3")]);
    assert!(!more.diff[0].replaces_tasks);
    let same = jobs.plan_job(plan(2)).await.unwrap().into_inner();
    assert!(same.diff.is_empty(), "{same:?}");
    assert!(same.warnings.iter().all(|one| !one.starts_with("nothing")), "{:?}", same.warnings);

    jobs.apply_job(apply(service("web", 5))).await.unwrap();
    let stale = pb::ApplyJobRequest { etag: more.etag, ..apply(service("web", 3)) };
    assert_eq!(reason(&jobs.apply_job(stale).await.unwrap_err()), Reason::EtagMismatch);
}
