//! A stack that another release has converted from the same files.

use serde_json::{Value, json};

use super::{
    harness::Api,
    stacks::{changes, shop},
};
use crate::ca::cluster::SecureCluster;

/// The stack as `release` converts it. Each release gives the job `db` another variable.
fn converted(release: &str, inputs: &str) -> Value {
    let mut stack = shop();
    stack["spec"]["jobs"][2]["containers"]["app"]["env"] = json!({"RELEASE": release, "FILE": inputs});
    let result = format!("{release} {inputs}");
    stack["spec"]["fingerprints"] = json!({"db": {"converter": release, "inputs": inputs, "result": result}});
    stack
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_stays_through_upgrades_and_rollbacks_until_its_inputs_change() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    // A release that sends no fingerprints has deployed it.
    let mut first = converted("1", "hunter2");
    first["spec"]["fingerprints"] = json!({});
    api.ok("ApplyStack", first).await;
    for release in ["1", "2", "2", "3"] {
        assert_eq!(changes(&api, "ApplyStack", &converted(release, "hunter2")).await, "", "{release}");
    }
    assert_eq!(api.ok("GetStackRevision", json!({"name": "shop"})).await["revision"]["number"], 1);

    let mut recreated = converted("3", "hunter2");
    recreated["spec"]["recreate"] = json!(["db"]);
    let plan = api.ok("PlanStack", recreated).await;
    assert!(plan.to_string().contains("env.RELEASE"), "{plan}");

    assert_eq!(changes(&api, "ApplyStack", &converted("3", "edited")).await, "update db");
    assert_eq!(changes(&api, "RollbackStack", &json!({"name": "shop", "number": 1})).await, "update db");
    assert_eq!(changes(&api, "PlanStack", &converted("3", "hunter2")).await, "");

    // A change by hand is undone with the recorded job, and not with this release's.
    api.ok("ScaleJob", json!({"name": "db", "replicas": 7})).await;
    assert_eq!(changes(&api, "ApplyStack", &converted("3", "hunter2")).await, "update db");
    let job = api.ok("GetJob", json!({"name": "db"})).await["job"].take();
    assert_eq!(job["spec"]["containers"]["app"]["env"]["RELEASE"], "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_names_every_missing_permission_of_every_job() {
    let cluster = SecureCluster::start(1).await;
    let operator = Api::user(&cluster, 0, "ops", &["operator:default"]).await;
    let mut stack = shop();
    stack["spec"]["jobs"][0]["taskOptions"] = json!({"network": {"mode": "host"}});
    stack["spec"]["jobs"][0]["volumes"] = json!({"etc": {"bind": {"source": "/etc"}}});
    stack["spec"]["jobs"][0]["containers"]["app"]["mounts"] = json!([{"volume": "etc", "target": "/host"}]);
    stack["spec"]["jobs"][2]["containers"]["app"]["options"] = json!({"security": {"privileged": true}});
    let error = operator.call("PlanStack", stack).await.unwrap_err();
    let missing: Vec<&str> = quorate_wire::status::missing_permissions(&error).collect();
    assert_eq!(missing, ["use host-mount", "use host-namespace", "use host-privileged"], "{error:?}");
}
