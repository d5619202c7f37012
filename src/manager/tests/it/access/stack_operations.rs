//! The calls that record an operation on a stack: waiting, retries, dry runs and permissions.

use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::ca::cluster::SecureCluster;

/// Deploys two services, a secret and a volume. `tool` amounts to root on its node. There are no nodes.
async fn deploy(admin: &Api) {
    let mut tool = spec("default", "tool");
    tool["containers"]["app"] = json!({"runtime": "RUNTIME_PROCESS", "command": ["true"]});
    let jobs = [spec("default", "web"), tool];
    admin.ok("CreateVolume", json!({"name": "shop_data", "labels": {"quorate.stack": "shop"}})).await;
    admin
        .ok(
            "ApplyStack",
            json!({"spec": {"name": "shop", "jobs": jobs, "secrets": [{"name": "key", "value": "eA=="}]}}),
        )
        .await;
}

/// The operation of a call that waits for its success.
async fn finish(api: &Api, method: &str, mut request: Value) -> Value {
    request["name"] = json!("shop");
    request["wait"] = json!("120s");
    let operation = api.ok(method, request).await["operation"].take();
    assert_eq!(operation["state"], "STACK_OPERATION_STATE_SUCCEEDED", "{operation}");
    operation
}

fn removed(operation: &Value) -> Vec<&str> {
    operation["removed"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap()).collect()
}

async fn status(api: &Api, job: &str) -> Value {
    api.ok("GetJob", json!({"name": job})).await["job"]["status"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_call_to_any_manager_finishes_an_operation_and_a_retry_finds_it() {
    let cluster = SecureCluster::start(3).await;
    let apis = [0, 1, 2].map(|manager| Api::admin(&cluster, manager));
    let admin = &apis[0];
    deploy(admin).await;
    let preview =
        admin.ok("RemoveStack", json!({"name": "shop", "validateOnly": true})).await["operation"].take();
    assert_eq!(removed(&preview), ["tool", "web", "key"]);
    assert_eq!(preview["keptVolumes"][0]["volume"]["name"], "shop_data");
    assert_eq!(status(admin, "web").await, "JOB_STATUS_ACTIVE");

    let request = json!({"services": ["tool"], "stop": true, "requestId": "once"});
    let first = finish(&apis[1], "RemoveStackServices", request.clone()).await;
    for api in &apis {
        assert_eq!(finish(api, "RemoveStackServices", request.clone()).await, first);
    }
    let down = finish(&apis[2], "RemoveStack", json!({"volumes": true, "requestId": "down"})).await;
    assert_eq!(removed(&down), ["web", "key", "shop_data"]);
    assert!(admin.ok("ListVolumes", json!({})).await["volumes"].is_null());
    assert_eq!(finish(admin, "GetStackOperation", json!({})).await, down);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_needs_the_permissions_of_all_its_steps_before_it_takes_one() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    deploy(&admin).await;
    let rules = json!([
        {"verbs": ["read"], "resources": ["job", "secret", "config", "network", "volume"]},
        {"verbs": ["delete"], "resources": ["job", "secret"]},
        {"verbs": ["write"], "resources": ["job"]},
    ]);
    admin.ok("ApplyPolicy", json!({"policy": {"name": "limited", "rules": rules}})).await;
    let user = Api::user(&cluster, 0, "dev", &["limited"]).await;
    user.denied("RemoveStack", json!({"name": "shop", "volumes": true}), "delete volume").await;
    user.denied("RestartStack", json!({"name": "shop"}), "write task").await;
    assert_eq!(status(&admin, "web").await, "JOB_STATUS_ACTIVE");

    let stop = finish(&user, "StopStack", json!({})).await;
    assert_eq!(admin.ok("GetJob", json!({"name": "tool"})).await["job"]["editedBy"], stop["author"]);
    user.denied("StartStack", json!({"name": "shop"}), "default/tool").await;
    user.denied("ScaleStack", json!({"name": "shop", "replicas": {"web": 1, "tool": 1}}), "default/tool")
        .await;
    assert_eq!(status(&admin, "web").await, "JOB_STATUS_STOPPED");

    assert_eq!(removed(&finish(&user, "RemoveStack", json!({})).await), ["tool", "web", "key"]);
    let audit = admin.ok("ListAuditEvents", json!({"result": "AUDIT_RESULT_OK"})).await;
    let own = audit["events"].as_array().unwrap().iter().filter(|event| event["user"] == stop["author"]);
    let mut actions: Vec<&str> = own.map(|event| event["action"].as_str().unwrap()).collect();
    actions.sort_unstable();
    assert_eq!(actions, ["DeleteSecret", "RemoveStack", "StopStack"]);

    let rules = json!([{"verbs": ["read"], "resources": ["job"]}]);
    admin.ok("ApplyPolicy", json!({"policy": {"name": "jobs", "rules": rules}})).await;
    let seen =
        finish(&Api::user(&cluster, 0, "guest", &["jobs"]).await, "GetStackOperation", json!({})).await;
    assert_eq!(removed(&seen), ["tool", "web"]);
    assert!(seen["keptVolumes"].is_null());
}
