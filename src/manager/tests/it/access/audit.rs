//! The audit log through forwarding, failover and the loss of a quorum.

use quorate_wire::{api::AuditEvent, status::Reason};
use serde_json::{Value, json};

use super::harness::{Api, spec};
use crate::{ca::cluster::SecureCluster, cluster::until};

/// Waits for at least `count` events, and reads them in small pages.
async fn events(api: &Api, filter: Value, count: usize) -> Vec<AuditEvent> {
    until("audit events", async || {
        let mut request = filter.clone();
        let mut all = Vec::new();
        request["pageSize"] = json!(3);
        loop {
            let mut page = api.call("ListAuditEvents", request.clone()).await.ok()?;
            all.extend(
                serde_json::from_value::<Option<Vec<AuditEvent>>>(page["events"].take())
                    .unwrap()
                    .unwrap_or_default(),
            );
            let Some(token) = page.get("nextPageToken") else { return (all.len() >= count).then_some(all) };
            request["pageToken"] = token.clone();
        }
    })
    .await
}

fn lines(events: &[AuditEvent]) -> Vec<String> {
    events
        .iter()
        .map(|one| format!("{} {}/{} {:?}", one.action, one.namespace, one.target, one.result()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_calls_keep_their_caller_and_the_log_outlives_the_leader() {
    let mut cluster = SecureCluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let admin = Api::admin(&cluster, follower);
    let user = Api::user(&cluster, follower, "ci", &["operator:shop"]).await;
    let apply = json!({"spec": spec("shop", "web"), "requestId": "once"});
    for _ in 0..2 {
        assert_eq!(user.ok("ApplyJob", apply.clone()).await["job"]["editedBy"], "ci");
    }
    user.ok("DeleteJob", json!({"namespace": "shop", "name": "web", "validateOnly": true})).await;
    user.ok("CreateSecret", json!({"namespace": "shop", "name": "db", "value": "bWFya2Vy"})).await;
    let missing = user.call("ScaleJob", json!({"namespace": "shop", "name": "gone"})).await;
    assert_eq!(missing.unwrap_err().reason, Reason::JobNotFound);
    user.denied("DeleteJob", json!({"namespace": "bank", "name": "a\nb"}), "delete job").await;
    let recorded = events(&admin, json!({"user": "ci"}), 4).await;
    let expected = [
        "ApplyJob shop/web Ok",
        "CreateSecret shop/db Ok",
        "ScaleJob shop/gone Failed",
        "DeleteJob bank/a?b Denied",
    ];
    assert_eq!(lines(&recorded), expected);
    assert_eq!(
        recorded[0].source, recorded[3].source,
        "the leader and the follower name the same connection"
    );
    assert!(!["marker", "bWFya2Vy"].iter().any(|value| format!("{recorded:?}").contains(value)));

    let other = 3 - leader - follower;
    let name = cluster.members[other].name.to_string();
    let config = admin.ok("CallAdminRoute", json!({"manager": name, "path": "/config"})).await;
    assert_eq!(config["meta"]["manager"], name);
    admin.ok("TransferLeadership", json!({"name": name})).await;
    // An election during the transfer causes a second attempt, with events of its own.
    for result in ["AUDIT_RESULT_STARTED", "AUDIT_RESULT_OK"] {
        let filter = json!({"action": "transfer", "result": result, "newestFirst": true});
        assert_eq!(events(&admin, filter, 1).await[0].target, name);
    }
    cluster.power_off(other).await;
    assert_eq!(events(&admin, json!({"user": "ci"}), 4).await, recorded);

    cluster.power_off(leader).await;
    let stale = json!({"consistency": "CONSISTENCY_STALE"});
    user.ok("GetClusterStatus", json!({})).await;
    user.ok("GetJob", json!({"namespace": "shop", "name": "web", "read": stale})).await;
    user.denied("ListJobs", json!({"read": stale}), "read job").await;
    assert_eq!(admin.ok("CallAdminRoute", json!({"path": "/config"})).await["status"], 200);
    assert_eq!(events(&admin, json!({"user": "ci", "read": stale}), 4).await, recorded);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_callers_denials_are_limited_and_do_not_hide_anothers() {
    let cluster = SecureCluster::start(1).await;
    for (name, attempts) in [("noisy", 80), ("quiet", 1)] {
        let user = Api::user(&cluster, 0, name, &["reader"]).await;
        for _ in 0..attempts {
            user.denied("DeleteJob", json!({"name": "web"}), "delete job").await;
        }
    }
    let admin = Api::admin(&cluster, 0);
    events(&admin, json!({"user": "quiet", "result": "AUDIT_RESULT_DENIED", "target": "web"}), 1).await;
    assert!(events(&admin, json!({"user": "noisy"}), 50).await.len() < 55);
}
