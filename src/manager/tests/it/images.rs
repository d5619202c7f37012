//! Image digests: pinned at submission and checked against plans.

use quorate_wire::{
    agent::{self as pb, relay_order::Order, relay_request},
    api,
    mask::FieldMask,
    status::{ApiError, Reason},
};

use crate::{
    relays::Stage,
    writes::{apply, service},
};

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

/// A service of the docker runtime.
fn shop(replicas: u32) -> api::JobSpec {
    let mut spec = service("shop", replicas);
    for container in spec.containers.values_mut() {
        container.runtime = quorate_wire::common::Runtime::Docker.into();
        container.image = "shop:1".to_owned();
    }
    spec
}

/// Makes the agent return a digest or an error.
async fn answer(stage: &mut Stage, digest: Option<String>) {
    answer_for(stage, "shop:1", digest).await;
}

async fn answer_for(stage: &mut Stage, image: &str, digest: Option<String>) {
    // The leader also asks the node to prepare for updates.
    let mut relay = loop {
        let relay = stage.relay().await;
        if let Order::Resolve(order) = &relay.order {
            assert_eq!(order.image, image);
            break relay;
        }
    };
    relay
        .say(match digest {
            Some(digest) => relay_request::Body::Image(pb::ResolvedImage { digest, platforms: Vec::new() }),
            None => relay_request::Body::Fault(pb::RelayFault {
                reason: "INTERNAL".to_owned(),
                message: "the registry is away".to_owned(),
            }),
        })
        .await;
    let _ended = relay.heard().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_is_pinned_when_a_node_knows_it_and_a_retry_is_still_the_same_request() {
    let mut stage = Stage::set(1, 0).await;
    let image =
        |replicas| api::ApplyJobRequest { request_id: format!("r{replicas}"), ..apply(shop(replicas)) };
    let pinned = |answer: api::ApplyJobResponse| {
        let spec = answer.job.unwrap().spec.unwrap();
        (spec.containers.into_values().next().unwrap().digest, answer.warnings)
    };
    let mut jobs = stage.cluster.jobs(0);
    let (first, ()) = tokio::join!(jobs.apply_job(image(1)), answer(&mut stage, None));
    let (none, warnings) = pinned(first.unwrap().into_inner());
    assert_eq!(none, "");
    assert!(warnings[0].contains("shop:1") && warnings[0].contains("the registry is away"), "{warnings:?}");
    let (none, warnings) = pinned(jobs.apply_job(image(1)).await.unwrap().into_inner());
    assert_eq!(none, "", "a retry looks nothing up");
    assert!(warnings[0].contains("shop:1 is not pinned"), "and says again what is wrong: {warnings:?}");
    let (second, ()) = tokio::join!(jobs.apply_job(image(2)), answer(&mut stage, Some(digest("b"))));
    assert_eq!(pinned(second.unwrap().into_inner()), (digest("b"), vec![]));
    let third = jobs.apply_job(image(3)).await.unwrap().into_inner();
    assert_eq!(pinned(third).0, digest("b"), "nobody is asked again for the same reference");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_digest_invalidates_the_plan() {
    let mut stage = Stage::set(1, 0).await;
    let mut jobs = stage.cluster.jobs(0);
    let plan = api::PlanJobRequest { spec: Some(shop(1)), ..api::PlanJobRequest::default() };
    let (plan, ()) = tokio::join!(jobs.plan_job(plan), answer(&mut stage, Some(digest("a"))));
    let etag = plan.unwrap().into_inner().etag;
    let request = api::ApplyJobRequest { etag, request_id: "once".to_owned(), ..apply(shop(1)) };
    for pushed in [Some(digest("b")), None] {
        let (moved, ()) = tokio::join!(jobs.apply_job(request.clone()), answer(&mut stage, pushed));
        let error = ApiError::from_status(&moved.unwrap_err());
        assert_eq!((error.reason, error.metadata["image"].as_str()), (Reason::EtagMismatch, "shop:1"));
    }
    let (done, ()) = tokio::join!(jobs.apply_job(request.clone()), answer(&mut stage, Some(digest("a"))));
    let done = done.unwrap().into_inner();
    assert_eq!(done.job.unwrap().spec.unwrap().containers["app"].digest, digest("a"));
    let again = jobs.apply_job(request).await.unwrap().into_inner();
    assert_eq!(again.revision, done.revision, "a retry looks nothing up");

    // By now the job has its digest, which nobody need look up.
    let plan = api::PlanJobRequest { spec: Some(shop(2)), ..api::PlanJobRequest::default() };
    let etag = jobs.plan_job(plan).await.unwrap().into_inner().etag;
    jobs.apply_job(apply(shop(3))).await.unwrap();
    let late = jobs.apply_job(api::ApplyJobRequest { etag, ..apply(shop(2)) }).await.unwrap_err();
    let error = ApiError::from_status(&late);
    assert_eq!((error.reason, error.metadata.get("image")), (Reason::EtagMismatch, None));
    assert_eq!(error.metadata["changed_by"], "anonymous", "it is the job that moved");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_reference_does_not_run_the_image_of_the_old_one() {
    let mut stage = Stage::set(1, 0).await;
    let mut jobs = stage.cluster.jobs(0);
    let spec = |answer: api::ApplyJobResponse| answer.job.unwrap().spec.unwrap();
    let (first, ()) = tokio::join!(jobs.apply_job(apply(shop(1))), answer(&mut stage, Some(digest("a"))));
    let mut edited = spec(first.unwrap().into_inner());
    assert_eq!(edited.containers["app"].digest, digest("a"));

    // A read-modify-write that changes only the tag.
    edited.containers.get_mut("app").unwrap().image = "shop:2".to_owned();
    let found = answer_for(&mut stage, "shop:2", Some(digest("b")));
    let (second, ()) = tokio::join!(jobs.apply_job(apply(edited.clone())), found);
    assert_eq!(spec(second.unwrap().into_inner()).containers["app"].digest, digest("b"));

    // A mask that names the image alone.
    edited.containers.get_mut("app").unwrap().image = "shop:3".to_owned();
    let masked = |spec: &api::JobSpec, paths: &[&str]| api::ApplyJobRequest {
        update_mask: Some(FieldMask { paths: paths.iter().map(ToString::to_string).collect() }),
        ..apply(spec.clone())
    };
    let found = answer_for(&mut stage, "shop:3", Some(digest("c")));
    let (third, ()) = tokio::join!(jobs.apply_job(masked(&edited, &["containers.app.image"])), found);
    assert_eq!(spec(third.unwrap().into_inner()).containers["app"].digest, digest("c"));

    // A mask that names the digest keeps it.
    edited.containers.get_mut("app").unwrap().image = "shop:4".to_owned();
    let meant = jobs.apply_job(masked(&edited, &["containers.app.image", "containers.app.digest"])).await;
    assert_eq!(spec(meant.unwrap().into_inner()).containers["app"].digest, digest("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_deploys_a_followed_tag_that_has_moved() {
    use quorate_wire::common::ImageUpdateOptions;

    let mut stage = Stage::set(1, 0).await;
    let mut jobs = stage.cluster.jobs(0);
    let mut spec = shop(0);
    let options =
        ImageUpdateOptions { action: "deploy".into(), schedule: "* * * * * *".into(), ..Default::default() };
    spec.job_options.get_or_insert_default().image_updates = Some(Box::new(options));
    let (created, ()) = tokio::join!(jobs.apply_job(apply(spec)), answer(&mut stage, Some(digest("a"))));
    created.unwrap();
    answer(&mut stage, Some(digest("a"))).await;
    answer(&mut stage, Some(digest("b"))).await;
    let updated = crate::cluster::until("a second version", async || {
        let request = api::GetJobRequest { name: "shop".into(), ..Default::default() };
        jobs.get_job(request).await.unwrap().into_inner().job.filter(|job| job.version == 2)
    })
    .await;
    assert_eq!(updated.spec.unwrap().containers["app"].digest, digest("b"));
}
