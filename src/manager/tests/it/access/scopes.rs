//! The indirect ways into another namespace, to root on a node, and to more permissions.

use futures::StreamExt as _;
use quorate_wire::status::{ApiError, Reason};
use serde_json::json;

use super::harness::{Api, spec};
use crate::{
    ca::cluster::SecureCluster,
    cluster::{PATIENCE, until},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confined_user_sees_nothing_of_another_namespace() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let user = Api::user(&cluster, 0, "dev", &["operator:shop"]).await;
    let foreign = admin.run(&spec("bank", "vault")).await;
    let own = user.run(&spec("shop", "web")).await;
    for method in ["CreateConfig", "CreateSecret"] {
        admin.ok(method, json!({"namespace": "shop-2", "name": "vault", "value": "eA=="})).await;
    }
    admin.run(&spec("shop-2", "vault")).await;
    for method in
        ["ListJobs", "ListStacks", "ListTasks", "ListDeployments", "ListSecrets", "ListConfigs", "Watch"]
    {
        user.denied(method, json!({}), "specify a namespace").await;
        assert!(
            !user.ok(method, json!({"namespace": "shop"})).await.to_string().contains("vault"),
            "{method}"
        );
    }
    user.ok("GetTask", json!({"id": own})).await;
    for task in [&foreign, &json!("t999")] {
        user.denied("GetTask", json!({"id": task}), "does not exist, or dev lacks").await;
        user.denied("Watch", json!({"task": task}), "does not exist, or dev lacks").await;
        user.denied("ReadLogs", json!({"namespace": "shop", "task": task}), "read log").await;
    }
    user.denied("StopTask", json!({"id": "bank/vault[0]"}), "in namespace bank").await;
    assert!(user.ok("Watch", json!({"namespace": "shop", "task": foreign})).await["changes"].is_null());
    let token = &admin.ok("ListJobs", json!({"pageSize": 1})).await["nextPageToken"];
    let page = user.call("ListJobs", json!({"namespace": "shop", "pageToken": token})).await;
    assert_eq!(page.unwrap_err().reason, Reason::PageTokenInvalid);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_root_equivalent_job_cannot_be_made_or_controlled_indirectly() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let user = Api::user(&cluster, 0, "ops", &["operator"]).await;
    user.ok("CreateConfig", json!({"name": "script", "value": "eA=="})).await;
    let plain = spec("default", "web");
    let mut root = spec("default", "web");
    root["containers"]["app"] = json!({"runtime": "RUNTIME_PROCESS", "command": ["true"], "options": {"configs": [{"name": "script"}]}});
    for method in ["ApplyJob", "PlanJob"] {
        user.denied(method, json!({"spec": root}), "containers.app.runtime").await;
    }
    let task = admin.run(&root).await;
    for (method, request) in [
        ("ApplyJob", json!({"spec": {"name": "web", "priority": 9}, "updateMask": "priority"})),
        ("ScaleJob", json!({"name": "web", "replicas": 2})),
        ("RestartJob", json!({"name": "web"})),
        ("DispatchJob", json!({"name": "web"})),
        ("PauseJob", json!({"name": "web"})),
        ("RestartTask", json!({"id": task})),
        ("Exec", json!({"start": {"task": "web[0]", "command": ["sh"]}})),
        ("RotateConfig", json!({"name": "script", "value": "eQ=="})),
    ] {
        user.denied(method, request, "use host-process").await;
    }
    admin.ok("ApplyJob", json!({"spec": plain})).await;
    for (method, request) in [
        ("ApplyJob", json!({"spec": root, "updateMask": "containers"})),
        ("RevertJob", json!({"name": "web", "version": 1})),
    ] {
        user.denied(method, request, "use host-process").await;
    }
    // The leader first has to replace the task of version 1.
    let scale = async || user.call("ScaleJob", json!({"name": "web", "replicas": 2})).await.ok();
    until("the job is no longer root-equivalent", scale).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_grants_or_revokes_more_than_they_hold() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let policy = |resources: &[&str]| json!({"policy": {"name": "p", "rules": [{"verbs": ["*"], "resources": resources}]}});
    admin.ok("ApplyPolicy", policy(&["token", "policy"])).await;
    admin.token(json!({"name": "root", "policies": ["admin"]})).await;
    let token =
        admin.token(json!({"name": "lead", "policies": ["p", "submitter:shop"], "ttl": "3600s"})).await;
    // The token counts, although the connection has an admin certificate.
    let user = Api { headers: vec![token], ..admin.clone() };
    for more in ["admin", "submitter", "operator:shop", "reader:bank"] {
        user.denied("CreateToken", json!({"name": "x", "policies": [more]}), "cannot grant").await;
    }
    user.denied("CreateToken", json!({"name": "x", "policies": ["p"], "rateLimit": 9999}), "admin").await;
    user.denied("ApplyPolicy", policy(&["token", "policy", " Jobs"]), "cannot grant").await;
    user.denied("RevokeToken", json!({"name": "root"}), "cannot grant").await;
    let child = user.ok("CreateToken", json!({"name": "x", "policies": ["reader:shop"]})).await;
    assert!(child["info"]["expireTime"].is_string());
    assert_eq!(child["info"]["expireTime"], user.ok("WhoAmI", json!({})).await["expireTime"]);

    let slow = admin.token(json!({"name": "slow", "policies": ["reader"], "rateLimit": 1})).await;
    let slow = Api { headers: vec![slow], ..admin };
    let error = until("the rate limit", async || slow.call("WhoAmI", json!({})).await.err()).await;
    assert!(error.reason == Reason::Overloaded && error.retry_after.is_some(), "{error}");
    user.ok("RevokeToken", json!({"name": "x"})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_stream_ends_when_its_token_or_permission_is_taken_away() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let policy =
        |resource| json!({"policy": {"name": "p", "rules": [{"verbs": ["read"], "resources": [resource]}]}});
    admin.ok("ApplyPolicy", policy("*")).await;
    let watch = async |name, policy| {
        Api::user(&cluster, 0, name, &[policy]).await.stream("Watch", json!({})).await.unwrap()
    };
    let revoked = watch("revoked", "reader").await;
    let narrowed = watch("narrowed", "p").await;
    admin.ok("RevokeToken", json!({"name": "revoked"})).await;
    admin.ok("ApplyPolicy", policy("node")).await;
    for (stream, reason) in [(revoked, Reason::Unauthenticated), (narrowed, Reason::PermissionDenied)] {
        let mut errors = stream.filter_map(|item| std::future::ready(item.err()));
        let status = tokio::time::timeout(PATIENCE, errors.next()).await.unwrap().unwrap();
        assert_eq!(ApiError::from_status(&status).reason, reason);
    }
}
