//! The webhook route, called as a forge does: without a token or a certificate.

use axum::http::Request;
use bytes::Bytes;
use futures::future::join_all;
use http_body_util::Full;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use quorate_pki::forge_hook::{SIGNATURE_HEADER, sign};
use serde_json::{Value, json};
use tonic::{body::Body, transport::Channel};
use tower::ServiceExt as _;

use super::{harness::Api, sources::source};
use crate::{
    ca::cluster::SecureCluster,
    cluster::{Cluster, channel, until},
};

const BODY: &[u8] = b"\xff is not JSON";

pub(super) async fn post(forge: &Channel, name: &str, header: &str, value: &str) -> u16 {
    let request = Request::post(format!("/hooks/sources/default/{name}")).header(header, value);
    let request = request.body(Body::new(Full::new(Bytes::from_static(BODY)))).unwrap();
    forge.clone().oneshot(request).await.unwrap().status().as_u16()
}

pub(super) fn secret_of(response: &Value) -> String {
    response["webhookSecret"].as_str().unwrap().to_owned()
}

async fn prompts(cluster: &Cluster) -> u64 {
    let view = cluster.manager(cluster.leader().await).node().view();
    view.source("default", "shop").unwrap().prompts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_accepts_each_forge_once_the_prompt_is_committed() {
    let cluster = SecureCluster::start(3).await;
    let follower = cluster.follower().await;
    let secret = secret_of(&Api::admin(&cluster, follower).ok("CreateSource", source(json!({}))).await);
    let forge = cluster.api(follower, &cluster.anonymous());
    let signature = sign(&secret, BODY);
    let digits = signature.strip_prefix("sha256=").unwrap();
    for (header, value) in [
        ("X-Hub-Signature-256", signature.as_str()),
        ("X-Gitea-Signature", digits),
        ("X-Forgejo-Signature", digits),
        ("X-Gitlab-Token", secret.as_str()),
    ] {
        let before = prompts(&cluster).await;
        assert_eq!(post(&forge, "shop", header, value).await, 202, "{header}");
        assert!(prompts(&cluster).await > before, "{header}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_prompt_nothing_and_replays_share_writes() {
    let cluster = SecureCluster::start(1).await;
    let api = Api::admin(&cluster, 0);
    let mut request = source(json!({}));
    let replaced = secret_of(&api.ok("CreateSource", request.clone()).await);
    request["rotateWebhookSecret"] = json!(true);
    let secret = secret_of(&api.ok("UpdateSource", request).await);
    let forge = cluster.api(0, &cluster.anonymous());
    for (name, header, value) in [
        ("shop", SIGNATURE_HEADER, sign(&replaced, BODY)),
        ("shop", SIGNATURE_HEADER, sign(&secret, b"another body")),
        ("shop", "x-gitlab-token", String::new()),
        ("shop", "x-unrelated", secret.clone()),
        ("gone", SIGNATURE_HEADER, sign("", BODY)),
    ] {
        assert_eq!(post(&forge, name, header, &value).await, 401, "{name} {header}");
    }
    assert_eq!(prompts(&cluster).await, 0);

    let statuses = join_all((0..50).map(|_| post(&forge, "shop", "x-gitlab-token", &secret))).await;
    assert_eq!(statuses, [202; 50]);
    let written = prompts(&cluster).await;
    assert!((1..25).contains(&written), "{written}");

    api.ok("PauseSource", json!({"name": "shop"})).await;
    assert_eq!(post(&forge, "shop", "x-gitlab-token", &secret).await, 202);
    assert_eq!(prompts(&cluster).await, written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_by_a_follower_is_recorded_once() {
    let cluster = SecureCluster::start(3).await;
    let follower = cluster.follower().await;
    let api = Api::admin(&cluster, follower);
    let secret = secret_of(&api.ok("CreateSource", source(json!({}))).await);
    let refused_at =
        async || api.ok("GetSource", json!({"name": "shop"})).await["source"]["refusedWebhookTime"].take();
    assert_eq!(refused_at().await, Value::Null);

    let forge = cluster.api(follower, &cluster.anonymous());
    assert_eq!(post(&forge, "shop", "x-gitlab-token", "wrong").await, 401);
    let first =
        until("the record of the refusal", async || Some(refused_at().await).filter(Value::is_string)).await;
    for manager in 0..3 {
        let forge = cluster.api(manager, &cluster.anonymous());
        assert_eq!(post(&forge, "shop", "x-unrelated", "").await, 401);
    }
    assert_eq!(post(&forge, "shop", "x-gitlab-token", &secret).await, 202);
    assert_eq!(refused_at().await, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_host_name_is_accepted_and_an_oversized_body_is_not() {
    let cluster = Cluster::start(1).await;
    let address = cluster.members[0].addresses.api.to_string();
    let api = Api { channel: channel(&address), headers: Vec::new() };
    let secret = secret_of(&api.ok("CreateSource", source(json!({}))).await);
    let client = Client::builder(TokioExecutor::new()).build_http();
    for (bytes, expected) in [(2, 202), (5 << 20, 413)] {
        let request = Request::post(format!("http://{address}/hooks/sources/default/shop"))
            .header("host", "deploy.example.com")
            .header("user-agent", "Mozilla/5.0")
            .header("x-gitlab-token", &secret)
            .body(Full::new(Bytes::from(vec![0_u8; bytes])));
        assert_eq!(client.request(request.unwrap()).await.unwrap().status().as_u16(), expected);
    }
    assert_eq!(prompts(&cluster).await, 1);
}
