//! Quotas in plans and stacks.

use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::ca::cluster::SecureCluster;

fn service(name: &str, replicas: u32) -> Value {
    let mut spec = spec("default", name);
    spec["service"] = json!({"replicas": replicas});
    spec
}

fn stack(web: u32, worker: u32) -> Value {
    json!({"spec": {"name": "shop", "jobs": [service("web", web), service("worker", worker)]}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stack_must_fit_as_a_whole() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    api.ok("SetQuota", json!({"limits": {"tasks": 3}})).await;
    let job = json!({"spec": service("web", 4)});
    for (method, request) in
        [("PlanJob", job.clone()), ("ApplyJob", job), ("PlanStack", stack(2, 2)), ("ApplyStack", stack(2, 2))]
    {
        let error = api.call(method, request).await.unwrap_err();
        assert_eq!(error.reason, Reason::QuotaExceeded, "{method}");
        assert!(error.hints()[0].starts_with("quorate quota inspect default "), "{method}: {error:?}");
    }
    assert_eq!(api.call("GetJob", json!({"name": "web"})).await.unwrap_err().reason, Reason::JobNotFound);

    api.ok("ApplyStack", stack(1, 2)).await;
    assert_eq!(api.ok("GetQuota", json!({})).await["jobs"][0]["job"], "worker");
    api.ok("ApplyStack", stack(2, 1)).await;
    let limited = api.ok("GetQuota", json!({})).await;
    assert_eq!(limited["quota"]["used"]["tasks"], "3");

    api.ok("SetQuota", json!({"remove": ["tasks"]})).await;
    assert_eq!(api.call("DeleteQuota", json!({})).await.unwrap_err().reason, Reason::ResourceNotFound);
    assert_eq!(api.ok("GetQuota", json!({})).await["quota"]["used"], limited["quota"]["used"]);
}
