//! Bad values for the fields that methods share, generated from the descriptors.

use quorate_methods::METHODS;
use quorate_wire::status::Reason;
use serde_json::{Value, json};
use tonic::Code::{self, InvalidArgument, NotFound};

use super::harness::{Api, descriptors, fields, name_of, spec};
use crate::{bad_table::has_rows, ca::cluster::SecureCluster};

/// The digest of `x`.
const UPLOADED: &str = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";

fn blob(digest: &str) -> Value {
    json!({"digest": digest, "sizeBytes": 1})
}

/// A well-formed value for a required field.
fn good(method: &str, field: &str) -> Option<Value> {
    Some(match field {
        "name" | "job" => json!("web"),
        "id" => json!("0123456789abcdef"),
        "spec" if method.ends_with("Stack") && method != "RestoreStack" => json!({"name": "web"}),
        "stack" if method == "PlanStackRemoval" => json!("web"),
        "replicas" if method == "ScaleStack" => json!({"web": 1}),
        "value" => json!("eA=="),
        "version" | "from_version" | "to_version" => json!(1),
        "action" if method == "ControlDeployment" => json!("DEPLOYMENT_ACTION_PAUSE"),
        "role" => json!("CERTIFICATE_ROLE_AGENT"),
        "set" => json!({"a": "b"}),
        "limits" => json!({"tasks": 1}),
        "autolock" | "enabled" => json!(false),
        "csr" => json!(quorate_pki::PrivateKey::generate().unwrap().csr().unwrap()),
        "policies" => json!(["reader"]),
        "node" if method == "MoveVolume" => json!("n1"),
        "policy" if method == "SetVolumePolicy" => json!({"standby": {"every": "1m"}}),
        "policy" => json!({"name": "web", "rules": [{"verbs": ["read"], "resources": ["job"]}]}),
        "address" if method.ends_with("FloatingAddress") => json!("192.0.2.9"),
        "verb" => json!("read"),
        "resource" => json!("job"),
        "path" => json!("/config"),
        "reference" => json!("quorate.internal/default/web:0a"),
        "blob" => blob("ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"),
        "blobs" => json!([blob(UPLOADED)]),
        "settings" if method.ends_with("Source") => json!({"url": "https://forge.invalid/web.git"}),
        "event" => json!({}),
        "url" => json!("http://127.0.0.1:9/hook"),
        _ => return None,
    })
}

/// Missing, wrong, oversized, unknown and conflicting values, with the code of their errors.
fn bad(method: &str, field: &str) -> Vec<(Value, Code)> {
    let long = "a".repeat(5000);
    let all = |values: &[&str], code| values.iter().map(|value| (json!(value), code)).collect::<Vec<_>>();
    let malformed = all(&["A B=\u{1b}", &long], InvalidArgument);
    let required = [malformed.clone(), all(&[""], InvalidArgument)].concat();
    match (method, field) {
        // A filter that matches nothing.
        ("ListAuditEvents", "namespace") => Vec::new(),
        ("ListJobHealth", "name") => malformed,
        ("ListVolumeTransfers", "id") | ("ListVolumeDeletions", "volume" | "stack") => malformed,
        ("RevokeToken", "name") | (_, "id") => all(&["0123456789abcdef"], NotFound),
        ("CreateNetwork" | "CreateToken" | "CreateSecret" | "CreateConfig" | "IssueCertificate", "name") => {
            required
        }
        ("SetNotificationTarget", "name" | "url") => required,
        ("SetNotificationTarget", "signing_secret") => malformed,
        ("SetNotificationTarget", "settings") => vec![(json!({"kinds": ["gone"]}), InvalidArgument)],
        ("CreateSource", "name") => required,
        ("CreateSource" | "UpdateSource", "settings") => vec![
            (json!({}), InvalidArgument),
            (json!({"url": "file:///web.git"}), InvalidArgument),
            (json!({"url": "https://forge.invalid/web.git", "path": ".."}), InvalidArgument),
            (json!({"url": "https://forge.invalid/web.git", "policies": ["gone"]}), NotFound),
        ],
        ("CreateSource" | "UpdateSource", "credentials") => vec![(json!({"token": "a\nb"}), InvalidArgument)],
        ("SetDnsZone", "name" | "provider") => required,
        ("AddFloatingAddress", "address") => [required, all(&["127.0.0.1"], InvalidArgument)].concat(),
        ("AddFloatingAddress", "request_id") => malformed,
        ("RemoveFloatingAddress", "address") => [required, all(&["192.0.2.9"], NotFound)].concat(),
        ("UpdatePreemption", "enabled") => vec![(Value::Null, InvalidArgument)],
        ("UpdateNetworkSettings", "settings") => {
            vec![(json!({"taskRange": "10.224.0.0/24"}), InvalidArgument)]
        }
        ("CreateVolume", "name") | (_, "reference") => required,
        ("CreateVolume", "size_bytes") => all(&["1", "18446744073709551615"], InvalidArgument),
        ("SetQuota", "limits") => {
            [json!({}), json!({"disk": 1}), json!({"device/": 1})].map(|one| (one, InvalidArgument)).to_vec()
        }
        ("SetQuota", "remove") => vec![(json!(["tasks"]), InvalidArgument), (json!([long]), InvalidArgument)],
        ("CreateVolume", "storage_class") => malformed,
        // The volume of a backup need not exist.
        ("ListVolumeBackups" | "RestoreVolume", "name") | ("MoveVolume", "node") => required,
        ("RestoreVolume", "backup_id" | "new_name" | "request_id") | ("PromoteVolume", "copy") => malformed,
        ("DeleteVolumePolicy", "stack" | "volume") => [malformed, all(&["gone"], NotFound)].concat(),
        (_, "limit_rate" | "move_limit_rate") => all(&["1"], InvalidArgument),
        ("UploadImageBlob", "blob") => {
            vec![(json!({"digest": "../header", "sizeBytes": 1}), InvalidArgument)]
        }
        ("UploadImageBlob", "data") => all(&["eQ==", "eXk="], InvalidArgument),
        ("PlanRebalance" | "ControlRebalance" | "ListRebalances", "job") => {
            [malformed, all(&["gone"], NotFound)].concat()
        }
        ("PlanStackRemoval", "stack") => required,
        // An operation on a stack that does not exist has nothing to do.
        ("StopStack" | "RestartStack" | "KillStack" | "PauseStack" | "UnpauseStack", "name")
        | ("RemoveStack" | "RemoveStackServices", "name") => required,
        ("RestoreStack", "choice") => vec![(json!({"cluster": long}), InvalidArgument)],
        ("RestoreStack" | "ListStackBackups", "spec") => vec![(json!({"name": "other"}), InvalidArgument)],
        ("KillStack", "signal") => malformed,
        ("ScaleStack", "replicas") => vec![(json!({}), InvalidArgument), (json!({"gone": 1}), NotFound)],
        (_, "wait") => all(&["-1s"], InvalidArgument),
        (_, "services") => vec![(json!(["gone"]), NotFound), (json!([long]), NotFound)],
        ("ExplainTask" | "ListProcesses" | "GetContainerImage" | "GetContainerStats", "task") => {
            [required, all(&["t999", "gone[0]"], NotFound)].concat()
        }
        ("PlanOutage", "nodes" | "zones") => vec![(json!([]), InvalidArgument), (json!(["gone"]), NotFound)],
        ("DispatchJob", "payload") => all(&[&"A".repeat(100_000)], InvalidArgument),
        ("DispatchJob", "parameters") => vec![(json!({"a": long.repeat(4)}), InvalidArgument)],
        ("ListDeployments", "job") => malformed,
        (_, "name" | "job") => [required, all(&["gone"], NotFound)].concat(),
        (_, "namespace" | "selector" | "page_token" | "etag" | "node" | "manager") => malformed,
        (_, "verb" | "resource" | "path" | "csr") => required,
        (_, "unlock_key") => malformed,
        (_, "request_id") => [malformed, all(&["used"], InvalidArgument)].concat(),
        (_, "read") => vec![(json!({"consistency": "CONSISTENCY_BOUNDED"}), InvalidArgument)],
        (_, "ttl" | "deadline" | "grace") => all(&["-1s"], InvalidArgument),
        (_, "policies") => vec![(json!([]), InvalidArgument), (json!(["gone"]), NotFound)],
        (_, "policy") => vec![(json!({}), InvalidArgument)],
        (_, "value" | "token_sha256") => all(&[&"A".repeat(700_000)], InvalidArgument),
        _ => Vec::new(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_bad_field_is_refused_and_changes_nothing() {
    let cluster = SecureCluster::start(1).await;
    let set = descriptors();
    let api = Api { channel: cluster.api(0, &cluster.manager_security(0)), headers: Vec::new() };
    api.ok("ApplyJob", json!({"spec": spec("default", "web"), "requestId": "used"})).await;
    for method in ["CreateSecret", "CreateConfig"] {
        api.ok(method, json!({"name": "web", "value": "eQ=="})).await;
    }
    api.ok("CreateVolume", json!({"name": "web"})).await;
    api.ok("UploadImageBlob", json!({"blob": blob(UPLOADED), "data": "eA=="})).await;
    let changes =
        async || api.ok("ListAuditEvents", json!({"result": "AUDIT_RESULT_OK"})).await["events"].take();
    let before = changes().await;
    let mut wrong = Vec::new();
    for method in METHODS.iter().filter(|method| !has_rows(method)).map(|method| name_of(method.path)) {
        let fields = fields(&set, method);
        assert!(
            fields.is_empty() || fields.iter().any(|field| !bad(method, field).is_empty()),
            "{method} is untested"
        );
        let valid: Value = fields.iter().filter_map(|field| Some((*field, good(method, field)?))).collect();
        for field in fields {
            for (value, code) in bad(method, field) {
                let mut request = valid.clone();
                request[field] = value.clone();
                let reason = api.call(method, request).await.err().map(|error| error.reason);
                if reason.map(Reason::code) != Some(code) {
                    wrong.push(format!("{method}.{field} = {:.20}: {reason:?}", value.to_string()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(changes().await, before);
}
