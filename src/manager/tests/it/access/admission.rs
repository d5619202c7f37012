//! What a confined submitter cannot cause, by any method that takes a spec or a value.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::ca::cluster::SecureCluster;

fn with_options(name: &str, options: Value) -> Value {
    let mut job = spec("eve", name);
    job["containers"]["app"]["options"] = options;
    job
}

fn publishing(port: u16, address: &str) -> Value {
    let mut job = spec("eve", "web");
    job["ports"] = json!({"http": {"container": 80, "host": port}});
    if !address.is_empty() {
        job["ports"]["http"]["options"] = json!({"publish": {"hostIp": address}});
    }
    job
}

fn privileged() -> Value {
    json!({"capAdd": ["NET_BIND_SERVICE"]})
}

/// The error of every method that takes a spec, which must be the same.
async fn refusal(api: &Api, job: &Value) -> (Reason, String) {
    let stack = json!({"spec": {"namespace": "eve", "name": "s", "jobs": [job]}});
    let first = api.call("ApplyJob", json!({"spec": job})).await.unwrap_err();
    for (method, request) in [
        ("ApplyJob", json!({"spec": job, "validateOnly": true})),
        ("PlanJob", json!({"spec": job})),
        ("PlanOutage", json!({"specs": [job], "nodes": ["m1"]})),
        ("PlanStack", stack.clone()),
        ("ApplyStack", stack),
    ] {
        assert_eq!(api.call(method, request).await.unwrap_err().reason, first.reason, "{method} {job}");
    }
    (first.reason, first.message)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ports_ranges_and_caps_are_checked_on_every_path() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let eve = Api::user(&cluster, 0, "eve", &["submitter:eve"]).await;
    let mut wide = spec("eve", "web");
    wide["service"] = json!({"replicas": 10_001});
    let mut patterns = spec("eve", "web");
    patterns["placement"] =
        json!({"constraints": Vec::from_iter((0..17).map(|n| format!("node.name =~ a{n}")))});
    for (job, reason, expected) in [
        (patterns, Reason::JobInvalid, "regular expressions"),
        (publishing(7420, ""), Reason::JobInvalid, "one of Quorate's own"),
        (publishing(22, ""), Reason::PermissionDenied, "host-port"),
        (publishing(8080, "::ffff:127.0.0.53"), Reason::PermissionDenied, "loopback"),
        (with_options("web", json!({"ulimits": {"rtprio": "99"}})), Reason::PermissionDenied, "rtprio"),
        (with_options("web", json!({"ulimits": {"memlock": "-1"}})), Reason::PermissionDenied, "memlock"),
        (
            with_options("web", json!({"sysctls": {"vm.swappiness": "1"}})),
            Reason::PermissionDenied,
            "sysctls",
        ),
        (
            with_options("web", json!({"engine": {"cpuShares": 262_144}})),
            Reason::PermissionDenied,
            "cpuShares",
        ),
        (
            with_options("web", json!({"logs": {"options": {"max-size": "-1"}}})),
            Reason::PermissionDenied,
            "logs",
        ),
        (
            with_options("web", json!({"logs": {"options": {"new": "x"}}})),
            Reason::PermissionDenied,
            "options.new",
        ),
        (wide, Reason::QuotaExceeded, "--cap replicas="),
    ] {
        let (found, message) = refusal(&eve, &job).await;
        assert!(found == reason && message.contains(expected), "{job}: {found:?} {message}");
    }
    assert_eq!(refusal(&admin, &publishing(7422, "")).await.0, Reason::JobInvalid);
    assert_eq!(admin.ok("ListJobs", json!({})).await["jobs"], Value::Null);
    let ordinary =
        json!({"ulimits": {"nofile": "65536"}, "logs": {"options": {"max-size": "50m", "max-file": "5"}}});
    eve.ok("ApplyJob", json!({"spec": with_options("ordinary", ordinary)})).await;

    // A job that is already stored can be applied again and scaled, but not changed.
    let mut stored = publishing(80, "");
    stored["containers"]["app"]["options"] = json!({"configs": [{"name": "site"}]});
    let config = |value: &str| json!({"namespace": "eve", "name": "site", "value": value});
    eve.ok("CreateConfig", config("eA==")).await;
    admin.ok("ApplyJob", json!({"spec": stored})).await;
    assert_eq!(eve.ok("ApplyJob", json!({"spec": stored})).await["unchanged"], true);
    eve.ok("ScaleJob", json!({"namespace": "eve", "name": "web", "replicas": 0})).await;
    eve.ok("RotateConfig", config("eQ==")).await;
    stored["containers"]["app"]["env"] = json!({"A": "b"});
    eve.denied("ApplyJob", json!({"spec": stored}), "host-port").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_inputs_of_a_privileged_job_need_its_permissions() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let eve = Api::user(&cluster, 0, "eve", &["submitter:eve"]).await;
    let mounting = |mut job: Value, read_only: bool| {
        job["volumes"] = json!({"v": {"named": {"source": "eve_scripts"}}});
        job["containers"]["app"]["mounts"] = json!([{"volume": "v", "target": "/v", "readOnly": read_only}]);
        json!({"spec": job})
    };
    admin.ok("ApplyJob", mounting(with_options("tool", json!({"security": privileged()})), true)).await;
    eve.denied("ApplyJob", mounting(spec("eve", "writer"), false), "mounted by job tool").await;
    eve.ok("ApplyJob", mounting(spec("eve", "viewer"), true)).await;

    let operator = Api::user(&cluster, 0, "operator", &["operator:eve"]).await;
    let upload = |destination: Value| json!({"start": {"destination": destination}});
    let volume = |name: &str| json!({"namespace": "eve", "volume": name});
    operator.denied("UploadFiles", upload(volume("eve_scripts")), "job tool needs").await;
    let unrelated = operator.call("UploadFiles", upload(volume("other"))).await;
    assert_eq!(unrelated.unwrap_err().reason, Reason::ResourceNotFound);
    let of_engine = json!({"source": {"namespace": "eve", "dockerVolume": "any"}});
    operator.denied("DownloadFiles", of_engine, "use host-mount").await;
    let task = json!({"task": "eve/viewer[0]"});
    eve.denied("DownloadFiles", json!({"source": task}), "exec task").await;
    eve.denied("UploadFiles", upload(task), "exec task").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stack_cannot_give_a_route_the_certificate_of_another_host() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    admin.ok("UpdateNetworkSettings", json!({"settings": {"mode": "bridge"}})).await;
    let stack = |route: &str, certificate: &str| {
        let made = rcgen::generate_simple_self_signed([certificate.to_owned()]).unwrap();
        let pem = made.cert.pem() + &made.signing_key.serialize_pem();
        let mut site = spec("eve", "site");
        site["ports"] = json!({"http": {"container": 80}});
        site["jobOptions"] = json!({"routes": [{"host": route, "tls": {"secret": "site"}}]});
        let secrets = json!([{"name": "site", "value": BASE64_STANDARD.encode(pem)}]);
        json!({"spec": {"namespace": "eve", "name": "s", "jobs": [site], "secrets": secrets}})
    };
    for _before_and_after_it_exists in 0..2 {
        let error = admin.call("ApplyStack", stack("site.test", "other.test")).await.unwrap_err();
        assert!(error.message.contains("do not include site.test"), "{error}");
        admin.ok("ApplyStack", stack("site.test", "site.test")).await;
    }
    // A route and its certificate can move to another host together.
    admin.ok("ApplyStack", stack("other.test", "other.test")).await;
}
