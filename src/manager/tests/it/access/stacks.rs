//! `StackService`: validation before any write, minimal writes, ownership and permissions.

use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::ca::cluster::SecureCluster;

/// A service with a secret and a config, which depends on a batch with that config, and a service with neither.
pub(super) fn shop() -> Value {
    let mut web = spec("default", "web");
    let mut setup = spec("default", "setup");
    web["containers"]["app"]["options"] =
        json!({"secrets": [{"name": "key"}], "configs": [{"name": "site"}]});
    web["jobOptions"] = json!({"dependsOn": [{"job": "setup", "condition": "completed"}]});
    setup["containers"]["app"]["options"] = json!({"configs": [{"name": "site"}]});
    setup.as_object_mut().unwrap().remove("service");
    setup["batch"] = json!({});
    json!({"spec": {
        "name": "shop",
        "jobs": [web, setup, spec("default", "db")],
        "secrets": [{"name": "key", "value": "eA=="}],
        "configs": [{"name": "site", "value": "eA=="}],
    }})
}

/// The objects that a call changes, in order.
pub(super) async fn changes(api: &Api, method: &str, request: &Value) -> String {
    let response = api.ok(method, request.clone()).await;
    let all = response["changes"].as_array().unwrap().iter();
    let words =
        all.map(|one| format!("{} {}", one["action"].as_str().unwrap(), one["name"].as_str().unwrap()));
    let changed: Vec<String> = words.filter(|words| !words.contains("UNCHANGED")).collect();
    changed.join(", ").replace("STACK_ACTION_", "").to_lowercase()
}

pub(super) async fn version(api: &Api, job: &str) -> Value {
    api.ok("GetJob", json!({"name": job})).await["job"]["version"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stack_writes_only_what_differs() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut stack = shop();
    for method in ["PlanStack", "ApplyStack"] {
        let created = "create key, create site, create setup, create web, create db";
        assert_eq!(changes(&api, method, &stack).await, created);
    }
    assert_eq!(changes(&api, "PlanStack", &stack).await, "");
    let audit = api.ok("ListAuditEvents", json!({})).await;
    let of_stack = audit["events"].as_array().unwrap().iter().filter(|event| event["detail"] == "stack shop");
    assert_eq!(of_stack.count(), 5);

    stack["spec"]["secrets"][0]["value"] = json!("eQ==");
    stack["spec"]["configs"][0]["value"] = json!("eQ==");
    stack["spec"]["jobs"][0]["containers"]["app"]["env"] = json!({"A": "b"});
    for method in ["PlanStack", "ApplyStack"] {
        assert_eq!(changes(&api, method, &stack).await, "update key, update site, update setup, update web");
    }
    assert_eq!(
        [version(&api, "web").await, version(&api, "setup").await, version(&api, "db").await],
        [2, 2, 1]
    );
    assert_eq!(changes(&api, "PlanStack", &stack).await, "");

    let mut again = stack.clone();
    again["spec"]["recreate"] = json!(["db"]);
    again["requestId"] = json!("once");
    for _ in 0..2 {
        assert_eq!(changes(&api, "ApplyStack", &again).await, "update db");
        assert_eq!(version(&api, "db").await, 2);
    }

    api.ok("ApplyJob", json!({"spec": spec("default", "outsider")})).await;
    assert_eq!(api.ok("ListJobs", json!({"stack": "shop"})).await["jobs"].as_array().unwrap().len(), 3);
    stack["spec"]["jobs"].as_array_mut().unwrap().pop();
    assert_eq!(changes(&api, "ApplyStack", &stack).await, "orphan db");
    stack["spec"]["removeOrphans"] = json!(true);
    assert_eq!(changes(&api, "PlanStack", &stack).await, "remove db");
    stack["spec"]["otherJobs"] = json!(["db"]);
    assert_eq!(changes(&api, "PlanStack", &stack).await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_bad_object_stops_the_whole_stack() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let user = Api::user(&cluster, 0, "ops", &["operator"]).await;
    let other = json!({"name": "other", "jobs": [spec("default", "taken")], "configs": [{"name": "taken"}]});
    admin.ok("ApplyStack", json!({"spec": other})).await;
    let exists = Reason::from(quorate_state::ErrorKind::AlreadyExists);
    let process = json!({"runtime": "RUNTIME_PROCESS", "command": ["true"]});
    let cycle = json!({"dependsOn": [{"job": "web"}]});
    for (object, field, value, reason, path) in [
        ("/jobs/2", "name", json!("taken"), exists, "jobs[2]"),
        ("/configs/0", "name", json!("taken"), exists, "configs[0]"),
        ("/jobs/2", "name", json!("web"), Reason::ArgumentInvalid, "jobs[2].name"),
        ("/jobs/2", "namespace", json!("bank"), Reason::ArgumentInvalid, "jobs[2].namespace"),
        ("/secrets/0", "value", json!(""), Reason::ArgumentInvalid, "secrets[0].value"),
        ("/secrets/0", "name", json!("unused"), Reason::JobInvalid, "jobs[0].containers.app.secrets"),
        ("/jobs/1", "jobOptions", cycle, Reason::JobInvalid, "jobs[0].dependsOn[0].job"),
        ("/jobs/2/containers", "app", process, Reason::PermissionDenied, "jobs[2]"),
        ("", "configs", json!(vec![json!({}); 1000]), Reason::ArgumentInvalid, "spec"),
    ] {
        let mut stack = shop();
        stack["spec"].pointer_mut(object).unwrap()[field] = value;
        for method in ["PlanStack", "ApplyStack"] {
            let error = user.call(method, stack.clone()).await.unwrap_err();
            assert!(
                error.reason == reason && error.violations.0[0].path.starts_with(path),
                "{path}: {error:?}"
            );
        }
    }
    let rules = json!([{"verbs": ["read", "write"], "resources": ["job"]}]);
    admin.ok("ApplyPolicy", json!({"policy": {"name": "jobs", "rules": rules}})).await;
    Api::user(&cluster, 0, "dev", &["jobs"]).await.denied("PlanStack", shop(), "write secret").await;
    assert!(admin.ok("ListJobs", json!({"stack": "shop"})).await["jobs"].is_null());
    assert!(admin.ok("ListSecrets", json!({})).await["secrets"].is_null());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_plan_covers_one_stack_and_only_what_the_caller_may_list() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let mut stack = shop();
    stack["spec"]["configs"].as_array_mut().unwrap().push(json!({"name": "spare", "value": "eA=="}));
    stack["spec"]["networks"] = json!([{"name": "back"}]);
    admin.ok("UpdateNetworkSettings", json!({"settings": {"mode": "bridge"}})).await;
    admin.ok("CreateVolume", json!({"name": "shop_data", "labels": {"quorate.stack": "shop"}})).await;
    admin.ok("ApplyStack", stack).await;
    let other = json!({"name": "other", "jobs": [spec("default", "mail")], "configs": [{"name": "foreign"}]});
    admin.ok("ApplyStack", json!({"spec": other})).await;
    admin.ok("CreateVolume", json!({"name": "foreign"})).await;
    let plan = async |api: &Api, request: Value| {
        let mut plan = api.ok("PlanStackRemoval", request).await;
        plan.as_object_mut().unwrap().remove("meta").unwrap();
        plan
    };

    let mut whole = json!({
        "waves": [{"jobs": ["db", "web"]}, {"jobs": ["setup"]}],
        "secrets": ["key"],
        "configs": ["site", "spare"],
        "networks": ["back"],
    });
    let mut keeping = plan(&admin, json!({"stack": "shop"})).await;
    let kept = keeping.as_object_mut().unwrap().remove("keptVolumes").unwrap();
    assert_eq!(keeping, whole);
    assert_eq!(kept.as_array().unwrap().len(), 1);
    assert_eq!(kept[0]["volume"]["name"], "shop_data");
    whole["volumes"] = json!(["shop_data"]);
    assert_eq!(plan(&admin, json!({"stack": "shop", "volumes": true})).await, whole);
    assert_eq!(plan(&admin, json!({"stack": "shop", "namespace": "elsewhere"})).await, json!({}));
    let prune = json!({"stack": "shop", "prune": {"keepNetworks": ["back"]}});
    assert_eq!(plan(&admin, prune.clone()).await, json!({"configs": ["spare"]}));
    let mixed = json!({"stack": "shop", "services": ["db"], "volumes": true});
    assert_eq!(admin.call("PlanStackRemoval", mixed).await.unwrap_err().reason, Reason::ArgumentInvalid);

    let kinds = ["job", "secret", "config", "network", "volume"];
    for hidden in kinds {
        let name = format!("no-{hidden}");
        let resources: Vec<&str> = kinds.into_iter().filter(|kind| *kind != hidden).collect();
        let rules = json!([{"verbs": ["read"], "resources": resources}]);
        admin.ok("ApplyPolicy", json!({"policy": {"name": name, "rules": rules}})).await;
        let user = Api::user(&cluster, 0, &name, &[&name]).await;
        user.denied("PlanStackRemoval", json!({"stack": "shop"}), &format!("read {hidden}")).await;
        let one_service = user.call("PlanStackRemoval", json!({"stack": "shop", "services": ["db"]})).await;
        assert_eq!(one_service.is_ok(), hidden != "job", "{hidden}");
        let pruned = user.call("PlanStackRemoval", prune.clone()).await;
        assert_eq!(pruned.is_ok(), matches!(hidden, "job" | "volume"), "{hidden}");
    }
}
