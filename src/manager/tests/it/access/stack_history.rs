//! The revisions of a stack, and rollbacks.

use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::{
    harness::{Api, spec},
    stacks::{changes, shop, version},
};
use crate::{ca::cluster::SecureCluster, cluster::until};

async fn newest(api: &Api) -> Value {
    api.ok("GetStackRevision", json!({"name": "shop"})).await["revision"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_restores_jobs_and_values_once_and_deletes_no_secret() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    api.ok("ApplyStack", shop()).await;
    let bare = json!({"name": "shop"});
    assert_eq!(api.call("RollbackStack", bare.clone()).await.unwrap_err().reason, Reason::WrongState);
    let mut next = shop();
    next["spec"]["secrets"] = json!([{"name": "key", "value": "eQ=="}, {"name": "new", "value": "eQ=="}]);
    next["spec"]["jobs"][2]["containers"]["app"]["env"] = json!({"A": "b"});
    next["spec"]["jobs"].as_array_mut().unwrap().push(spec("default", "cache"));
    assert_eq!(api.ok("ApplyStack", next).await["stackRevision"], 2);
    assert_eq!(newest(&api).await["changedJobs"], json!(["cache", "db", "web"]));

    let planned = changes(&api, "RollbackStack", &json!({"name": "shop", "validateOnly": true})).await;
    assert_eq!(planned, "remove cache, update key, update db, update web");
    assert_eq!(newest(&api).await["number"], 2);
    for _ in 0..2 {
        let response = api.ok("RollbackStack", json!({"name": "shop", "requestId": "once"})).await;
        assert_eq!([&response["restored"], &response["stackRevision"]], [1, 3]);
        assert!(response["warnings"].to_string().contains("leaves data alone"));
    }
    assert_eq!(changes(&api, "PlanStack", &shop()).await, "");
    api.ok("GetSecret", json!({"name": "new"})).await;
    let listed = api.ok("ListStackRevisions", bare).await["revisions"].take();
    assert_eq!(listed.as_array().unwrap().len(), 3);
    assert_eq!(listed[0]["cause"], "STACK_REVISION_CAUSE_ROLLBACK");
    let missing = api.call("RollbackStack", json!({"name": "shop", "number": 9})).await.unwrap_err();
    assert!(missing.message.contains("its history has 1, 2, 3"), "{missing}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_does_not_run_a_one_shot_that_has_ended() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut stack = shop();
    api.ok("ApplyStack", stack.clone()).await;
    stack["spec"]["configs"][0]["value"] = json!("eQ==");
    api.ok("ApplyStack", stack).await;
    api.ok("DeleteJob", json!({"name": "setup"})).await;
    let response = api.ok("RollbackStack", json!({"name": "shop"})).await;
    assert!(response["warnings"][0].as_str().unwrap().contains("setup is not rolled back"));
    assert_eq!([version(&api, "setup").await, version(&api, "web").await], [2, 3]);
}

/// Deploys `web` as revision 1, and replaces it with `db` in revision 2.
async fn deploy_and_drop(api: &Api, web: Value, secrets: Value) {
    api.ok(
        "ApplyStack",
        json!({"spec": {"name": "shop", "jobs": [web], "secrets": secrets, "noStart": true}}),
    )
    .await;
    api.ok(
        "ApplyStack",
        json!({"spec": {"name": "shop", "jobs": [spec("default", "db")], "removeOrphans": true}}),
    )
    .await;
}

async fn assert_refused(api: &Api, why: &str) {
    let error = api.call("RollbackStack", json!({"name": "shop"})).await.unwrap_err();
    assert!(error.message.contains(why), "{error}");
    assert_eq!(newest(api).await["number"], 2);
    assert_eq!(api.ok("GetJob", json!({"name": "db"})).await["job"]["status"], "JOB_STATUS_ACTIVE");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_secret_refuses_a_rollback_and_a_namesake_does_not_stand_in() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut web = spec("default", "web");
    web["containers"]["app"]["options"] = json!({"secrets": [{"name": "key"}]});
    deploy_and_drop(&api, web, json!([{"name": "key", "value": "eA=="}])).await;
    api.ok("DeleteSecret", json!({"name": "key"})).await;
    assert_refused(&api, "secret default/key is gone").await;
    api.ok("CreateSecret", json!({"name": "key", "value": "eQ==", "labels": {"quorate.stack": "shop"}}))
        .await;
    assert_refused(&api, "version 1 of secret default/key is gone").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_privileged_job_returns_only_with_its_permission_and_its_own_script() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    admin.ok("CreateConfig", json!({"name": "script", "value": "eA=="})).await;
    let mut web = spec("default", "web");
    web["containers"]["app"] = json!({"image": "web:1", "options": {"configs": [{"name": "script"}], "security": {"privileged": true}}});
    deploy_and_drop(&admin, web, json!([])).await;
    assert_refused(&Api::user(&cluster, 0, "ops", &["operator"]).await, "host-privileged").await;
    admin.ok("RotateConfig", json!({"name": "script", "value": "eQ=="})).await;
    assert_refused(&admin, "external config default/script has changed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sources_need_the_permissions_of_secrets_and_outlast_a_new_unlock_key() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let sources =
        json!({"files": [{"name": "compose.yaml", "content": "hunter2"}], "variables": {"TAG": "2"}});
    let mut stack = shop();
    stack["spec"]["sources"] = sources.clone();
    admin.ok("ApplyStack", stack.clone()).await;
    admin.ok("UpdateKeyring", json!({"rotateUnlockKey": true})).await;
    let request = json!({"name": "shop", "includeSources": true});
    assert_eq!(admin.ok("GetStackRevision", request.clone()).await["sources"], sources);
    // A read is recorded in the background, after its response.
    until("the audit event of the read", async || {
        admin.ok("ListAuditEvents", json!({})).await.to_string().contains("source files").then_some(())
    })
    .await;

    let reader = Api::user(&cluster, 0, "ann", &["reader"]).await;
    reader.denied("GetStackRevision", request, "use secret").await;
    assert!(!reader.ok("GetStackRevision", json!({"name": "shop"})).await.to_string().contains("hunter2"));
    stack["spec"]["sources"]["files"][0]["content"] = json!("a".repeat(600_000));
    assert_eq!(admin.call("ApplyStack", stack).await.unwrap_err().reason, Reason::ArgumentInvalid);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_moves_the_pins_of_tags_back() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let digest = |digit: &str| format!("sha256:{}", digit.repeat(64));
    let with_digest = |digest: &str| {
        let mut web = spec("default", "web");
        web["containers"]["app"] = json!({"image": "web:1", "digest": digest});
        json!({"spec": {"name": "shop", "jobs": [web], "pull": !digest.is_empty(), "skipPullJobs": ["web"]}})
    };
    for digit in ["1", "2"] {
        api.ok("ApplyStack", with_digest(&digest(digit))).await;
    }
    assert_eq!(changes(&api, "RollbackStack", &json!({"name": "shop"})).await, "update web");
    assert_eq!(changes(&api, "ApplyStack", &with_digest("")).await, "");
    assert_eq!(newest(&api).await["jobs"][0]["images"][0], format!("web:1@{}", digest("1")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_update_that_cannot_look_up_a_tag_says_so_and_writes_nothing() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut web = spec("default", "web");
    web["containers"]["app"] = json!({"image": "web:1"});
    api.ok("ApplyStack", json!({"spec": {"name": "shop", "jobs": [web]}})).await;
    let response = api.ok("UpdateStackImages", json!({"name": "shop", "services": ["web"]})).await;
    assert_eq!([&response["changes"], &response["stackRevision"]], [&Value::Null, &json!(1)]);
    assert!(response["warnings"][0].as_str().unwrap().contains("web:1 is not updated"));
    for request in [json!({"name": "gone"}), json!({"name": "shop", "services": ["gone"]})] {
        assert_eq!(
            api.call("UpdateStackImages", request).await.unwrap_err().reason,
            Reason::ResourceNotFound
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_keeps_the_retention_of_backups() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    for days in [3, 90] {
        let mut db = spec("default", "db");
        db["priority"] = json!(days);
        db["containers"]["app"] = json!({"image": "db:1"});
        db["jobOptions"] = json!({"backup": {"keep": {"daily": days}}});
        api.ok("ApplyStack", json!({"spec": {"name": "shop", "jobs": [db]}})).await;
    }
    api.ok("RollbackStack", json!({"name": "shop"})).await;
    let restored = api.ok("GetJob", json!({"name": "db"})).await["job"]["spec"].take();
    assert_eq!([&restored["priority"], &restored["jobOptions"]["backup"]["keep"]["daily"]], [3, 90]);
}
