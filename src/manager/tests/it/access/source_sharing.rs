//! The variables and keys that a source is given, and those that it shares.

use quorate_pki::age::AgeKey;
use quorate_wire::status::Reason;
use serde_json::{Value, json};

use super::{
    harness::Api,
    sources::{source, stored},
};
use crate::ca::cluster::SecureCluster;

fn staging(settings: &Value) -> Value {
    json!({"name": "staging", "settings": settings, "options": {"sharesWith": "shop", "envFiles": ["staging.env"]}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn variables_and_keys_are_never_returned_and_outlast_an_update_without_them() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let key = AgeKey::generate().unwrap();
    let mut request = source(json!({}));
    request["variables"] = json!({"A": "hunter2", "B": "b"});
    request["options"] = json!({"envFiles": ["prod.env"]});
    request["ageKey"] = json!(key.recipient);
    assert!(api.call("CreateSource", request.clone()).await.unwrap_err().message.contains("line 1"));
    request["ageKey"] = json!(key.identity.as_str());
    let first = api.ok("CreateSource", request).await["source"].take();

    api.ok("UpdateSource", source(json!({"gitRef": "next"}))).await;
    let mut edit = source(json!({}));
    edit["setVariables"] = json!({"C": "c"});
    edit["unsetVariables"] = json!(["B"]);
    edit["etag"] = first["etag"].clone();
    assert_eq!(api.call("UpdateSource", edit.clone()).await.unwrap_err().reason, Reason::EtagMismatch);
    edit["etag"] = stored(&api).await["etag"].take();
    api.ok("UpdateSource", edit).await;

    let shown = stored(&api).await;
    assert_eq!(shown["variableNames"], json!(["A", "C"]));
    assert_eq!(shown["options"]["envFiles"], json!(["prod.env"]));
    assert_eq!(shown["givenAgeRecipients"], json!([key.recipient]));
    let texts = format!("{shown}{}", api.ok("ListAuditEvents", json!({})).await);
    assert!(!texts.contains("hunter2") && !texts.contains("AGE-SECRET-KEY"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sharer_follows_its_holder_and_cannot_send_its_login_elsewhere() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut request = source(json!({}));
    request["credentials"] = json!({"token": "hunter2"});
    let holder = api.ok("CreateSource", request).await["source"].take();
    let elsewhere = json!({"url": "https://other.invalid/shop.git"});
    assert_eq!(
        api.call("CreateSource", staging(&elsewhere)).await.unwrap_err().reason,
        Reason::ArgumentInvalid
    );
    let created = api.ok("CreateSource", staging(&json!({}))).await;
    for field in ["ageRecipient", "webhookPath", "credentialKind"] {
        assert_eq!(created["source"][field], holder[field], "{field}");
    }
    assert!(created["webhookSecret"].as_str().unwrap_or_default().is_empty());

    let mut renamed = source(json!({"url": "https://forge.invalid/store.git"}));
    renamed["credentials"] = json!({"token": "new"});
    api.ok("UpdateSource", renamed).await;
    let name = json!({"name": "staging"});
    let settings = api.ok("GetSource", name.clone()).await["source"]["settings"].take();
    assert_eq!(settings["url"], "https://forge.invalid/store.git");

    let leaving = json!({"name": "staging", "settings": settings, "options": {}});
    assert!(api.call("UpdateSource", leaving).await.unwrap_err().message.contains("credentials"));
    assert!(api.call("DeleteSource", json!({"name": "shop"})).await.unwrap_err().message.contains("staging"));
    api.ok("DeleteSource", name).await;
    api.ok("DeleteSource", json!({"name": "shop"})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sharing_gives_nobody_the_keys_or_the_role_of_a_source_that_they_do_not_control() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let operator = Api::user(&cluster, 0, "ops", &["operator:default"]).await;
    let privileged = json!({"policies": ["admin"]});
    admin.ok("CreateSource", source(privileged.clone())).await;
    operator.denied("CreateSource", staging(&json!({})), "use host-").await;

    admin.ok("UpdateSource", source(json!({}))).await;
    admin.ok("CreateSource", staging(&privileged)).await;
    operator.denied("UpdateSource", source(json!({"url": "https://own.invalid/x.git"})), "use host-").await;
}
