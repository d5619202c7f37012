//! `CheckStack`, `CheckCluster`, and the refusal of a promise.

use quorate_wire::status::Reason;
use serde_json::json;

use super::harness::{Api, spec};
use crate::ca::cluster::SecureCluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_covers_only_what_its_caller_may_read() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    for (namespace, job) in [("shop", "web"), ("bank", "vault")] {
        let stack = json!({"namespace": namespace, "name": "app", "jobs": [spec(namespace, job)]});
        admin.ok("ApplyStack", json!({"spec": stack})).await;
    }
    assert!(admin.ok("CheckCluster", json!({})).await.to_string().contains("vault"));

    let user = Api::user(&cluster, 0, "dev", &["operator:shop"]).await;
    for (method, request) in
        [("CheckCluster", json!({})), ("CheckStack", json!({"namespace": "shop", "name": "app"}))]
    {
        let response = user.ok(method, request).await;
        assert_eq!(response["report"]["services"][0]["job"], "web");
        assert!(!response.to_string().contains("vault"), "{response}");
    }
    user.denied("CheckCluster", json!({"namespace": "bank"}), "in namespace bank").await;
    let missing = user.call("CheckStack", json!({"namespace": "shop", "name": "other"})).await;
    assert_eq!(missing.unwrap_err().reason, Reason::ResourceNotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promise_that_cannot_hold_changes_nothing() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let mut job = spec("default", "web");
    job["jobOptions"] = json!({"survive": "node-loss"});
    let stack = json!({"name": "shop", "jobs": [job]});
    for (method, spec) in
        [("PlanStack", &stack), ("ApplyStack", &stack), ("PlanJob", &job), ("ApplyJob", &job)]
    {
        let error = admin.call(method, json!({"spec": spec})).await.unwrap_err();
        assert_eq!(error.reason, Reason::PromiseUnmet, "{method}: {error}");
        assert!(error.violations.to_string().contains("web would not survive"), "{method}: {error}");
    }
    assert!(!admin.ok("ListJobs", json!({})).await.to_string().contains("web"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_fails_while_a_stack_is_down() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    admin.ok("UpdateNetworkSettings", json!({"settings": {"mode": "bridge"}})).await;
    let mut job = spec("default", "web");
    job["service"] = json!({"replicas": 0});
    job["containers"]["app"] = json!({"image": "web:1"});
    job["ports"] = json!({"http": {"container": 80}});
    job["jobOptions"] = json!({"routes": [{"host": "shop.test"}]});
    admin.ok("ApplyStack", json!({"spec": {"name": "shop", "jobs": [job]}})).await;
    let report = admin.ok("CheckCluster", json!({})).await["report"].take();
    assert_eq!(report["verdict"], "SURVIVAL_VERDICT_FAILS", "{report}");
    assert!(report["summary"].as_str().unwrap().contains("stack shop is down"), "{report}");
}
