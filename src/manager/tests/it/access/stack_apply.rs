//! `ApplyStack` as one write, and its options.

use futures::future::join_all;
use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::{
    harness::{Api, spec},
    stacks::{changes, shop, version},
};
use crate::ca::cluster::SecureCluster;

async fn job(api: &Api, name: &str) -> Value {
    api.ok("GetJob", json!({"name": name})).await["job"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_never_leave_a_mixture() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let names = ["a", "b", "c", "d"];
    // Each request changes one job and expects the others to stay as they were.
    let changing = |changed: &str| {
        let jobs = names.map(|name| {
            let mut job = spec("default", name);
            job["priority"] = json!(if name == changed { 60 } else { 50 });
            job
        });
        json!({"spec": {"name": "shop", "jobs": jobs}})
    };
    api.ok("ApplyStack", changing("")).await;
    let responses = join_all(names.map(|name| api.ok("ApplyStack", changing(name)))).await;
    let last = responses.iter().position(|response| response["stackRevision"] == 5).unwrap();
    let plan = api.ok("PlanStack", changing(names[last])).await;
    assert!(plan["needsApply"].is_null(), "{plan}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ports_and_host_names_swap_in_one_request_but_are_never_shared() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    api.ok("UpdateNetworkSettings", json!({"settings": {"mode": "overlay"}})).await;
    let serving = |name: &str, port: u16| {
        let mut job = spec("default", name);
        job["containers"]["app"] = json!({"image": "web:1"});
        job["ports"] =
            json!({"http": {"container": 80, "host": port, "options": {"publish": {"mode": "ingress"}}}});
        job["jobOptions"] = json!({"routes": [{"host": format!("p{port}.test")}]});
        job
    };
    let stack = |a, b| json!({"spec": {"name": "shop", "jobs": [serving("a", a), serving("b", b)]}});
    api.ok("ApplyStack", stack(8001, 8002)).await;
    assert_eq!(api.call("ApplyStack", stack(8001, 8001)).await.unwrap_err().reason, Reason::JobInvalid);
    for method in ["PlanStack", "ApplyStack"] {
        assert_eq!(changes(&api, method, &stack(8002, 8001)).await, "update a, update b");
    }
    for (port, holder) in [(8002, "default/a"), (8001, "default/b")] {
        let error = api.call("ApplyJob", json!({"spec": serving("outsider", port)})).await.unwrap_err();
        assert_eq!(
            error.violations.0.iter().filter(|one| one.reason.contains(holder)).count(),
            2,
            "{error:?}"
        );
    }
    assert_eq!(changes(&api, "RollbackStack", &json!({"name": "shop"})).await, "update a, update b");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stack_near_the_size_limit_of_a_request_fits_in_one_write() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let configs: Vec<Value> =
        (0..8).map(|n| json!({"name": format!("c{n}"), "value": "A".repeat(660_000)})).collect();
    let stack = json!({"spec": {"name": "shop", "jobs": [spec("default", "web")], "configs": configs}});
    assert_eq!(api.ok("ApplyStack", stack).await["stackRevision"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn created_jobs_stay_stopped_until_a_request_keeps_them() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut stack = shop();
    stack["spec"]["noStart"] = json!(true);
    api.ok("ApplyStack", stack.clone()).await;
    assert_eq!(changes(&api, "ApplyStack", &stack).await, "");
    assert_eq!(job(&api, "db").await["status"], "JOB_STATUS_STOPPED");

    let keep = json!({"spec": {"name": "shop", "keepJobs": ["db", "web"], "keepReplicas": {"db": 2}, "otherJobs": ["setup"]}});
    assert_eq!(changes(&api, "ApplyStack", &keep).await, "update db, update web");
    assert_eq!(changes(&api, "ApplyStack", &keep).await, "");
    assert_eq!(job(&api, "db").await["spec"]["service"]["replicas"], 2);
    assert_eq!(job(&api, "web").await["status"], "JOB_STATUS_ACTIVE");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_restarts_with_its_dependency_only_if_it_asks_to() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let dependent = |name: &str, restart: bool| {
        let mut job = spec("default", name);
        job["jobOptions"] = json!({"dependsOn": [{"job": "db", "restart": restart}]});
        job
    };
    let jobs = [spec("default", "db"), dependent("web", true), dependent("mail", false)];
    let mut stack = json!({"spec": {"name": "shop", "jobs": jobs}});
    api.ok("ApplyStack", stack.clone()).await;
    stack["spec"]["jobs"][0]["priority"] = json!(60);
    assert_eq!(changes(&api, "ApplyStack", &stack).await, "update db");
    stack["spec"]["jobs"][0]["containers"]["app"]["env"] = json!({"A": "b"});
    assert_eq!(changes(&api, "ApplyStack", &stack).await, "update db, update web");
    assert_eq!([version(&api, "web").await, version(&api, "mail").await], [2, 1]);
}
