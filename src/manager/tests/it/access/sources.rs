//! `SourceService`: keys, retries, and who may give a source which role. No node exists, so no URL is contacted.

use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::{harness::Api, stacks::shop};
use crate::ca::cluster::SecureCluster;

/// A request that creates or updates the source `shop`.
pub(super) fn source(mut settings: Value) -> Value {
    settings.as_object_mut().unwrap().entry("url").or_insert(json!("https://forge.invalid/shop.git"));
    json!({"name": "shop", "settings": settings})
}

pub(super) async fn stored(api: &Api) -> Value {
    api.ok("GetSource", json!({"name": "shop", "includeLogs": true})).await["source"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_returns_the_same_keys_and_no_read_returns_a_secret() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut request = source(json!({}));
    request["credentials"] = json!({"token": "hunter2"});
    request["requestId"] = json!("once");
    let first = api.ok("CreateSource", request.clone()).await;
    api.ok("UpdateKeyring", json!({"rotateUnlockKey": true})).await;
    assert_eq!(api.ok("CreateSource", request.clone()).await["webhookSecret"], first["webhookSecret"]);
    request["credentials"]["token"] = json!("other");
    assert_eq!(
        api.call("CreateSource", request).await.unwrap_err().reason.code(),
        tonic::Code::InvalidArgument
    );

    let with_password = source(json!({"url": "https://ann:hunter2@forge.invalid/shop.git"}));
    assert_eq!(api.call("UpdateSource", with_password).await.unwrap_err().reason, Reason::ArgumentInvalid);
    let elsewhere = source(json!({"url": "https://other.invalid/shop.git"}));
    assert!(api.call("UpdateSource", elsewhere).await.unwrap_err().message.contains("credentials"));

    let updated = api.ok("UpdateSource", source(json!({"gitRef": "next"}))).await;
    assert_eq!(updated["source"]["ageRecipient"], first["source"]["ageRecipient"]);
    assert_eq!(updated["source"]["credentialKind"], "token");
    let mut shown = format!("{updated}{}", stored(&api).await);
    for method in ["ListSources", "ListAuditEvents"] {
        shown.push_str(&api.ok(method, json!({})).await.to_string());
    }
    for secret in ["hunter2", "AGE-SECRET-KEY", first["webhookSecret"].as_str().unwrap()] {
        assert!(!shown.contains(secret), "{secret}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_must_hold_both_the_new_and_the_stored_role() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let operator = Api::user(&cluster, 0, "ops", &["operator:default"]).await;
    let own_address = cluster.members[0].addresses.api;
    let name = json!({"name": "shop"});
    for (settings, lacked) in [
        (json!({"policies": ["admin"]}), "use host-"),
        (json!({"allowBuild": true}), "use host-build"),
        (json!({"url": format!(" http://{own_address}/shop.git")}), "use host-namespace"),
        (json!({"url": "http://localhost/shop.git"}), "a forge at a loopback or node address"),
    ] {
        let privileged = source(settings);
        operator.denied("CreateSource", privileged.clone(), lacked).await;
        operator.ok("CreateSource", source(json!({}))).await;
        operator.denied("UpdateSource", privileged.clone(), lacked).await;
        admin.ok("UpdateSource", privileged).await;
        operator.denied("UpdateSource", source(json!({})), lacked).await;
        for method in ["SyncSource", "ResumeSource", "DeleteSource"] {
            operator.denied(method, name.clone(), lacked).await;
        }
        operator.ok("PauseSource", name.clone()).await;
        admin.ok("DeleteSource", name.clone()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_output_of_runs_needs_read_log() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    admin.ok("CreateSource", source(json!({}))).await;
    let rule = json!({"verbs": ["read"], "resources": ["source"]});
    admin.ok("ApplyPolicy", json!({"policy": {"name": "status", "rules": [rule]}})).await;
    let user = Api::user(&cluster, 0, "ann", &["status"]).await;
    user.ok("GetSource", json!({"name": "shop"})).await;
    user.denied("GetSource", json!({"name": "shop", "includeLogs": true}), "read log").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manual_up_is_warned_of_and_a_manual_rollback_pauses() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let name = json!({"name": "shop"});
    let mut stack = shop();
    api.ok("ApplyStack", stack.clone()).await;
    api.ok("CreateSource", source(json!({}))).await;
    stack["spec"]["secrets"][0]["value"] = json!("eQ==");
    assert!(api.ok("ApplyStack", stack).await["warnings"].to_string().contains("follows a Git repository"));
    // The second rollback changes no job.
    for _ in 0..2 {
        let response = api.ok("RollbackStack", json!({"name": "shop", "number": 1})).await;
        assert!(response["warnings"].to_string().contains("pauses source shop"));
        assert_eq!(stored(&api).await["state"], "SOURCE_STATE_PAUSED");
        assert_ne!(api.ok("ResumeSource", name.clone()).await["source"]["state"], "SOURCE_STATE_PAUSED");
    }
    api.ok("DeleteSource", name).await;
    assert_eq!(api.ok("GetJob", json!({"name": "db"})).await["job"]["status"], "JOB_STATUS_ACTIVE");
}
