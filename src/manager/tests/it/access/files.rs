//! `JobFileService`: pasted Compose files and exported jobs.

use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::ca::cluster::SecureCluster;

const SHOP: &str =
    "name: shop\nservices:\n  web:\n    image: web:1\n    network_mode: none\n    restart: always\n";

fn actions(plan: &Value) -> Vec<&str> {
    plan["changes"].as_array().unwrap().iter().map(|change| change["action"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pasted_file_is_planned_only_in_the_callers_namespaces() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::user(&cluster, 0, "dev", &["submitter:default"]).await;
    let elsewhere = json!({"content": format!("{SHOP}x-quorate: {{namespace: team}}\n")});
    api.denied("PlanComposeFile", elsewhere, "write job").await;

    let plan = api.ok("PlanComposeFile", json!({"content": SHOP})).await;
    assert_eq!(actions(&plan), ["STACK_ACTION_CREATE"]);
    assert_eq!(api.ok("ListJobs", json!({"namespace": "default"})).await["jobs"], Value::Null);
    api.ok("ApplyStack", json!({"spec": plan["spec"]})).await;
    assert_eq!(
        actions(&api.ok("PlanComposeFile", json!({"content": SHOP})).await),
        ["STACK_ACTION_UNCHANGED"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pasted_file_leaves_the_jobs_of_the_last_release_as_they_are() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut released = api.ok("PlanComposeFile", json!({"content": SHOP})).await["spec"].take();
    let job = released["jobs"][0]["name"].as_str().unwrap().to_owned();
    released["jobs"][0]["labels"]["release"] = json!("0.5.0");
    released["fingerprints"][&job]["converter"] = json!("0.5.0");
    released["fingerprints"][&job]["result"] = json!("another job");
    api.ok("ApplyStack", json!({"spec": released})).await;
    assert_eq!(
        actions(&api.ok("PlanComposeFile", json!({"content": SHOP})).await),
        ["STACK_ACTION_UNCHANGED"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_edits_one_is_stored_even_if_it_is_a_comment_and_the_other_is_refused() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let edit = |comment: &str, base: u32| json!({"content": format!("{SHOP}# {comment}\n"), "projectName": "shop", "baseRevision": base});
    let plan = async |request| json!({"spec": api.ok("PlanComposeFile", request).await["spec"].take()});
    let first = plan(edit("first", 0)).await;
    api.ok("ApplyStack", first.clone()).await;
    assert_eq!(api.call("ApplyStack", first).await.unwrap_err().reason, Reason::EtagMismatch);
    assert_eq!(api.ok("ApplyStack", plan(edit("first", 1)).await).await["stackRevision"], 1);

    let edits = [plan(edit("ann", 1)).await, plan(edit("bob", 1)).await];
    let outcomes = futures::future::join_all(edits.map(|edit| api.call("ApplyStack", edit))).await;
    let refusals: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
    assert_eq!(Vec::from_iter(refusals.iter().map(|error| error.reason)), [Reason::EtagMismatch]);
    let stored = api.ok("GetStackRevision", json!({"name": "shop", "includeSources": true})).await;
    assert!(refusals[0].message.contains(stored["revision"]["author"].as_str().unwrap()));
    let winner = if outcomes[0].is_ok() { "ann" } else { "bob" };
    assert_eq!(stored["sources"]["files"][0]["content"], edit(winner, 1)["content"]);
    assert_eq!([&stored["revision"]["number"], &stored["revision"]["jobs"][0]["version"]], [2, 1]);
    assert_eq!(api.call("PlanComposeFile", edit("late", 1)).await.unwrap_err().reason, Reason::EtagMismatch);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exported_job_applies_without_a_change_and_hides_its_values_from_readers() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut web = spec("default", "web");
    web["containers"]["app"]["env"] = json!({"PASSWORD": "a$${b}"});
    api.ok("ApplyJob", json!({"spec": web})).await;
    let exported = api.ok("ExportJob", json!({"name": "web"})).await;
    let parsed = api.ok("ParseJobFile", json!({"content": exported["content"]})).await;
    assert_eq!(api.ok("ApplyJob", json!({"spec": parsed["jobs"][0]})).await["job"]["version"], 1);

    let reader = Api::user(&cluster, 0, "guest", &["reader"]).await;
    reader.denied("ExportJob", json!({"name": "web"}), "write job").await;
}
