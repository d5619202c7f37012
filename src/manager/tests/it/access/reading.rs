//! What a caller gets to read: confidential values, and responses of a deliverable size.

use futures::StreamExt as _;
use quorate_wire::{api::HIDDEN, status::Reason};
use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::{ca::cluster::SecureCluster, cluster::PATIENCE};

fn with_env(name: &str, value: &str) -> Value {
    let mut job = spec("shop", name);
    job["service"] = json!({});
    job["containers"]["app"]["env"] = json!({"PASSWORD": value});
    job
}

/// Reads a watch up to the next message that has the variable, and returns that.
async fn next_with_env(watch: &mut tonic::Streaming<bytes::Bytes>) -> String {
    loop {
        let message = tokio::time::timeout(PATIENCE, watch.next()).await.unwrap().unwrap().unwrap();
        let text = String::from_utf8_lossy(&message).into_owned();
        if text.contains("PASSWORD") {
            return text;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_those_who_may_write_jobs_read_their_values() {
    let cluster = SecureCluster::start(1).await;
    let writer = Api::user(&cluster, 0, "ci", &["submitter:shop"]).await;
    let reader = Api::user(&cluster, 0, "viewer", &["reader", "submitter:other"]).await;
    let jobs = json!({"namespace": "shop", "kinds": ["OBJECT_KIND_JOB"]});
    let mut full = writer.stream("Watch", jobs.clone()).await.unwrap();
    let mut redacted = reader.stream("Watch", jobs.clone()).await.unwrap();
    for value in ["hunter2", "hunter3"] {
        writer.ok("ApplyJob", json!({"spec": with_env("web", value)})).await;
        assert!(next_with_env(&mut full).await.contains("hunter"));
        assert!(!next_with_env(&mut redacted).await.contains("hunter"));
    }
    let web = json!({"namespace": "shop", "name": "web"});
    let reads = [
        ("GetJob", &web),
        ("ListJobs", &json!({"namespace": "shop"})),
        ("ListJobVersions", &web),
        ("DiffJobVersions", &web),
        ("Watch", &jobs),
    ];
    for (method, request) in reads {
        assert!(writer.ok(method, request.clone()).await.to_string().contains("hunter3"), "{method}");
        let seen = reader.ok(method, request.clone()).await.to_string();
        assert!(seen.contains(HIDDEN) && !seen.contains("hunter"), "{method}: {seen}");
    }

    let copy = reader.ok("GetJob", web).await["job"]["spec"].take();
    assert_eq!(writer.call("ApplyJob", json!({"spec": copy})).await.unwrap_err().reason, Reason::JobInvalid);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_gets_no_file_of_a_stack() {
    let cluster = SecureCluster::start(1).await;
    let writer = Api::user(&cluster, 0, "ci", &["submitter:shop"]).await;
    let reader = Api::user(&cluster, 0, "viewer", &["reader:shop"]).await;
    let configs = json!([{"name": "file", "value": "eA=="}]);
    let stack =
        json!({"namespace": "shop", "name": "app", "jobs": [with_env("web", "x")], "configs": configs});
    writer.ok("ApplyStack", json!({"spec": stack})).await;
    writer.ok("CreateConfig", json!({"namespace": "shop", "name": "plain", "value": "eA=="})).await;

    let get = |name: &str| json!({"namespace": "shop", "name": name});
    reader.denied("GetConfig", get("file"), "is a file of stack app").await;
    assert_eq!(writer.ok("GetConfig", get("file")).await["value"], "eA==");
    assert_eq!(reader.ok("GetConfig", get("plain")).await["value"], "eA==");
}

/// The test's client has gRPC's default limit of 4 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_jobs_are_listed_and_compared_within_the_default_message_size() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    // JSON needs six bytes for each of these characters.
    let large = |letter: &str| letter.repeat(1_000_000);
    for name in ["a", "b", "c", "d", "e"] {
        admin.ok("ApplyJob", json!({"spec": with_env(name, &large("\u{1}"))})).await;
    }
    let first = admin.ok("ListJobs", json!({})).await;
    let second = admin.ok("ListJobs", json!({"pageToken": first["nextPageToken"]})).await;
    let pages = [&first, &second].map(|page| page["jobs"].as_array().unwrap().len());
    assert_eq!(pages, [3, 2]);
    assert!(second["nextPageToken"].is_null());

    admin.ok("ApplyJob", json!({"spec": with_env("a", &large("\u{2}"))})).await;
    let diff = admin.ok("DiffJobVersions", json!({"namespace": "shop", "name": "a"})).await;
    assert_eq!(diff["diff"][0]["path"], "containers.app.env.PASSWORD");
}
