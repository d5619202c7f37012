//! `GetStack` and `ListStacks`.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::ca::cluster::SecureCluster;

fn stack(name: &str, replicas: u32) -> Value {
    let mut job = spec("default", name);
    job["service"] = json!({"replicas": replicas});
    json!({"spec": {"name": name, "jobs": [job]}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_sees_the_health_but_only_the_details_that_it_may_read() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    admin.ok("ApplyStack", stack("shop", 1)).await;
    let mut seen = admin.ok("GetStack", json!({"name": "shop"})).await;
    // The cluster has no node.
    while seen["stack"]["conditions"][0]["reason"] != "unplaceable" {
        let next =
            admin.ok("GetStack", json!({"name": "shop", "knownEtag": seen["etag"], "wait": "30s"})).await;
        assert_ne!(next["etag"], seen["etag"], "{next}");
        seen = next;
    }
    assert!(seen.to_string().contains("cannot be placed"), "{seen}");

    let rules = json!([{"verbs": ["read"], "resources": ["job"]}]);
    admin.ok("ApplyPolicy", json!({"policy": {"name": "jobs", "rules": rules}})).await;
    let user = Api::user(&cluster, 0, "dev", &["jobs"]).await;
    let jobs = user.ok("ListJobHealth", json!({})).await["jobs"].take();
    assert_eq!(
        (&jobs[0]["health"], &jobs[0]["message"]),
        (&json!("STACK_HEALTH_DOWN"), &json!("unplaceable"))
    );
    for (method, request) in [("GetStack", json!({"name": "shop"})), ("ListStacks", json!({}))] {
        let text = user.ok(method, request).await.to_string();
        assert!(text.contains("STACK_HEALTH_DOWN") && text.contains("read task"), "{text}");
        assert!(!text.contains("cannot be placed"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_certificate_in_a_secret_takes_its_site_down() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    admin.ok("UpdateNetworkSettings", json!({"settings": {"mode": "bridge"}})).await;
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let pem = params.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    let mut request = stack("shop", 0);
    request["spec"]["secrets"] = json!([{"name": "site", "value": BASE64_STANDARD.encode(pem)}]);
    let job = &mut request["spec"]["jobs"][0];
    job["ports"] = json!({"http": {"container": 80}});
    job["jobOptions"] = json!({"routes": [{"host": "shop.test", "tls": {"secret": "site"}}]});
    admin.ok("ApplyStack", request).await;

    let status = admin.ok("GetStack", json!({"name": "shop"})).await["stack"].take();
    let conditions = status["conditions"].as_array().unwrap();
    let certificate = conditions.iter().find(|one| one["kind"] == "certificate").unwrap();
    assert_eq!(certificate["severity"], "CONDITION_SEVERITY_DOWN");
    assert_eq!(certificate["reason"], "expired");
    assert_eq!(certificate["blocking"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stacks_are_listed_in_pages() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    for name in ["wiki", "blog", "shop"] {
        admin.ok("ApplyStack", stack(name, 0)).await;
    }
    let names = |page: &Value| {
        Value::from_iter(page["stacks"].as_array().unwrap().iter().map(|one| one["name"].clone()))
    };
    let first = admin.ok("ListStacks", json!({"pageSize": 2})).await;
    assert_eq!(names(&first), json!(["blog", "shop"]));
    let second = admin.ok("ListStacks", json!({"pageToken": first["nextPageToken"]})).await;
    assert_eq!(names(&second), json!(["wiki"]));
}
