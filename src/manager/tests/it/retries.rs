//! A retry returns the result of its original write, even if the object has since changed.

use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use crate::{
    cluster::{Cluster, until},
    writes::{apply, reason, service},
};

fn replicas(job: &pb::Job) -> Option<u32> {
    match job.spec.as_ref()?.kind.as_ref()? {
        pb::job_spec::Kind::Service(service) => Some(service.replicas),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_never_gets_the_etag_of_somebody_elses_edit() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let ann = pb::ApplyJobRequest { request_id: "ann".to_owned(), ..apply(service("web", 1)) };
    let first = cluster.jobs(leader).apply_job(ann.clone()).await.unwrap().into_inner();
    let scale = pb::ScaleJobRequest {
        name: "web".to_owned(),
        replicas: 2,
        request_id: "scale".to_owned(),
        ..pb::ScaleJobRequest::default()
    };
    let scaled = cluster.jobs(leader).scale_job(scale.clone()).await.unwrap().into_inner();
    let bob = cluster.jobs(leader).apply_job(apply(service("web", 7))).await.unwrap().into_inner();
    // A new leader recognises a retry at once, even if it has not applied the last edit yet.
    for at in 0..3 {
        let get = pb::GetJobRequest { name: "web".to_owned(), ..pb::GetJobRequest::default() };
        let seen = cluster.jobs(at).get_job(get).await.unwrap().into_inner().job.unwrap();
        assert_eq!(replicas(&seen), Some(7));
    }
    cluster.stop(leader).await;

    let mut jobs = cluster.jobs((leader + 1) % 3);
    let again = jobs.apply_job(ann).await.unwrap().into_inner();
    assert_eq!((again.revision, again.created), (first.revision, true));
    let job = again.job.unwrap();
    let was = first.job.unwrap();
    assert_eq!((&job.etag, job.version, replicas(&job)), (&was.etag, 1, Some(1)));
    let since = format!("anonymous has since edited the job, at revision {}", bob.revision);
    assert_eq!(again.warnings, [since]);
    let overwrite = pb::ApplyJobRequest { etag: job.etag, ..apply(service("web", 3)) };
    assert_eq!(reason(&jobs.apply_job(overwrite).await.unwrap_err()), Reason::EtagMismatch);
    let job = jobs.scale_job(scale).await.unwrap().into_inner().job.unwrap();
    assert_eq!((job.etag, job.version), (scaled.job.unwrap().etag, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_of_a_purge_speaks_of_the_job_that_is_gone() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    let created = jobs.apply_job(apply(service("web", 0))).await.unwrap().into_inner();
    let name = "web".to_owned();
    let request_id = "purge".to_owned();
    let purge = pb::DeleteJobRequest { name, request_id, purge: true, ..pb::DeleteJobRequest::default() };
    let first = jobs.delete_job(purge.clone()).await.unwrap().into_inner();
    until("a job that is forgotten", async || {
        let get = pb::GetJobRequest { name: "web".to_owned(), ..pb::GetJobRequest::default() };
        jobs.get_job(get).await.err()
    })
    .await;
    jobs.apply_job(apply(service("web", 5))).await.unwrap();
    let again = jobs.delete_job(purge).await.unwrap().into_inner();
    let job = again.job.unwrap();
    let was = first.job.unwrap();
    assert_eq!((again.revision, &job.etag), (first.revision, &was.etag));
    assert_eq!((job.status(), job.version), (pb::JobStatus::Purging, created.job.unwrap().version));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_after_replanning_finds_the_original_write() {
    let cluster = Cluster::start(1).await;
    let mut jobs = cluster.jobs(0);
    let mut run = async |replicas, id: &str| {
        let spec = service("web", replicas);
        let plan = pb::PlanJobRequest { spec: Some(spec.clone()), ..pb::PlanJobRequest::default() };
        let etag = jobs.plan_job(plan).await.unwrap().into_inner().etag;
        let request = pb::ApplyJobRequest { etag: etag.clone(), request_id: id.to_owned(), ..apply(spec) };
        (etag, jobs.apply_job(request).await.unwrap().into_inner())
    };
    let (planned, first) = run(2, "run").await;
    let (anew, again) = run(2, "run").await;
    assert_ne!(planned, anew);
    assert_eq!((again.revision, again.created), (first.revision, true));

    // A rejected request's ID cannot be reused with a different etag.
    let stale =
        pb::ApplyJobRequest { etag: planned, request_id: "late".to_owned(), ..apply(service("web", 3)) };
    for _ in 0..2 {
        assert_eq!(reason(&jobs.apply_job(stale.clone()).await.unwrap_err()), Reason::JobExists);
    }
    let corrected = pb::ApplyJobRequest { etag: anew, ..stale };
    assert_eq!(reason(&jobs.apply_job(corrected).await.unwrap_err()), Reason::RequestIdReused);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_look_at_a_sick_task_does_not_stop_its_successor() {
    let cluster = Cluster::start(1).await;
    cluster.jobs(0).apply_job(apply(service("web", 1))).await.unwrap();
    let mut tasks = cluster.tasks(0);
    let get = || pb::GetTaskRequest { id: "web[0]".to_owned(), read: None };
    let sick = until("a task", async || tasks.get_task(get()).await.ok()).await.into_inner().task.unwrap();
    let stop = pb::StopTaskRequest {
        id: "web[0]".to_owned(),
        etag: sick.etag.clone(),
        request_id: "stop".to_owned(),
        ..pb::StopTaskRequest::default()
    };
    let done = tasks.stop_task(stop.clone()).await.unwrap().into_inner();
    let new = until("its successor", async || {
        tasks.get_task(get()).await.unwrap().into_inner().task.filter(|now| now.id != sick.id)
    })
    .await;
    let late = pb::StopTaskRequest { request_id: "late".to_owned(), ..stop.clone() };
    let error = ApiError::from_status(&tasks.stop_task(late).await.unwrap_err());
    assert_eq!((error.reason, &error.metadata["task"]), (Reason::EtagMismatch, &new.id));
    assert_eq!((&error.metadata["stored"], &error.metadata["sent"]), (&new.etag, &sick.etag));
    assert!(["changed_by", "changed_at"].iter().all(|key| !error.metadata[*key].is_empty()));

    let again = tasks.stop_task(stop).await.unwrap().into_inner();
    let task = again.task.unwrap();
    let was = done.task.unwrap();
    assert_eq!((again.revision, &task.id, &task.etag), (done.revision, &sick.id, &was.etag));
    assert_ne!(task.etag, sick.etag, "to be told to stop is a change");
}
