//! The runs of a source, with the test in the place of the agent and the worker.

use quorate_wire::{
    agent::{
        FoundCommit, SourceDeployment, SourceFault, SourceOrder, SourceOutcome, SourceReport,
        relay_order::Order, relay_request, session_response::Body,
    },
    status::Reason,
};
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::{
    harness::{Api, spec},
    source_hooks::{post, secret_of},
    sources::{source, stored},
};
use crate::{
    agents::{Agent, hello},
    ca::cluster::SecureCluster,
    cluster::until,
    relays::Relay,
};

struct Node {
    name: &'static str,
    agent: Agent,
    port: Channel,
}

impl Node {
    async fn join(cluster: &SecureCluster, name: &'static str) -> Self {
        let port = cluster.agents(0, &cluster.agent(name).await);
        let mut agent = Agent::connect(port.clone(), hello(name, name)).await;
        agent.opened().await;
        Self { name, agent, port }
    }

    async fn next_order(&mut self) -> (Relay, SourceOrder) {
        loop {
            let Body::OpenRelay(open) = self.agent.next().await else { continue };
            // The leader may have given up on an order that arrived while the test was the worker.
            let Ok(relay) = Relay::dial(self.port.clone(), &open.relay_id, self.name).await else { continue };
            if let Order::Source(order) = relay.order.clone() {
                return (relay, order);
            }
        }
    }
}

/// A cluster with one node and the source `shop`.
struct Stage {
    cluster: SecureCluster,
    admin: Api,
    node: Node,
    webhook_secret: String,
}

struct Run {
    relay: Relay,
    deployment: SourceDeployment,
    /// With the run's token.
    worker: Api,
}

impl Stage {
    async fn start() -> Self {
        let cluster = SecureCluster::start(1).await;
        let admin = Api::admin(&cluster, 0);
        let node = Box::pin(Node::join(&cluster, "n1")).await;
        let mut request = source(json!({}));
        request["credentials"] = json!({"token": "hunter2"});
        let webhook_secret = secret_of(&admin.ok("CreateSource", request).await);
        Self { cluster, admin, node, webhook_secret }
    }

    /// Resolves the ref to `commit` until the leader orders a run.
    async fn next_run(&mut self, commit: &str) -> Run {
        loop {
            let (relay, SourceOrder { remote, deployment, .. }) = Box::pin(self.node.next_order()).await;
            assert_eq!(remote.unwrap().token, "hunter2");
            let Some(deployment) = deployment else {
                report(relay, commit, SourceFault::Unspecified).await;
                continue;
            };
            assert_eq!(deployment.commit, commit);
            let headers = vec![("authorization", format!("Bearer {}", deployment.api_token))];
            let worker = Api { channel: self.cluster.api(0, &self.cluster.anonymous()), headers };
            return Run { relay, deployment, worker };
        }
    }

    async fn reaches(&self, state: &str) -> Value {
        until(state, async || Some(stored(&self.admin).await).filter(|found| found["state"] == state)).await
    }

    async fn newest_commit(&self) -> Value {
        self.admin.ok("GetStackRevision", json!({"name": "shop"})).await["revision"]["commit"].take()
    }
}

impl Run {
    fn origin(&self) -> Value {
        json!({"runId": self.deployment.run_id})
    }

    /// A stack of one job and its secret. It starts no task, so the agent has nothing else to do.
    fn up(&self, name: &str) -> Value {
        let mut job = spec("default", name);
        job["service"] = json!({"replicas": 0});
        job["containers"]["app"]["options"] = json!({"secrets": [{"name": name}]});
        json!({"spec": {
            "name": "shop",
            "jobs": [job],
            "secrets": [{"name": name, "value": "eA=="}],
            "removeOrphans": true,
            "prune": true,
            "origin": self.origin(),
        }})
    }
}

async fn report(mut relay: Relay, commit: &str, fault: SourceFault) {
    let report = SourceReport {
        log: "a line\n".to_owned(),
        found: Some(FoundCommit { id: commit.to_owned(), ..Default::default() }),
        outcome: Some(SourceOutcome { fault: fault.into(), message: "why".to_owned(), ..Default::default() }),
    };
    relay.say(relay_request::Body::Source(report)).await;
    let _ended = relay.heard().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_token_of_the_running_run_writes_with_its_origin() {
    let mut stage = Box::pin(Stage::start()).await;
    let commit = "a".repeat(40);
    let run = Box::pin(stage.next_run(&commit)).await;
    assert!(run.deployment.age_identity.starts_with("AGE-SECRET-KEY-1"));
    let up = run.up("web");
    stage.admin.denied("ApplyStack", up.clone(), "may set origin").await;
    run.worker.denied("ApplyJob", json!({"spec": spec("other", "web")}), "write job").await;
    let mut renewing = up.clone();
    renewing["spec"]["renewAnonymousVolumes"] = json!(["web"]);
    assert!(
        run.worker.call("ApplyStack", renewing).await.unwrap_err().message.contains("never deletes data")
    );
    assert!(!run.worker.ok("ApplyStack", up.clone()).await.to_string().contains("follows a Git repository"));
    assert_eq!(stage.newest_commit().await, commit);

    stage.admin.ok("PauseSource", json!({"name": "shop"})).await;
    assert_eq!(run.worker.call("ApplyStack", up.clone()).await.unwrap_err().reason, Reason::Unauthenticated);
    assert_eq!(stage.admin.call("ApplyStack", up).await.unwrap_err().reason, Reason::WrongState);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pushed_commit_that_drops_a_service_and_fails_is_undone_without_a_pause() {
    let mut stage = Box::pin(Stage::start()).await;
    let good = "a".repeat(40);
    let run = Box::pin(stage.next_run(&good)).await;
    run.worker.ok("ApplyStack", run.up("db")).await;
    report(run.relay, &good, SourceFault::Unspecified).await;
    assert_eq!(stage.reaches("SOURCE_STATE_SYNCED").await["runs"][0]["log"], "a line\n");

    let forge = stage.cluster.api(0, &stage.cluster.anonymous());
    assert_eq!(post(&forge, "shop", "x-gitlab-token", &stage.webhook_secret).await, 202);
    let bad = "b".repeat(40);
    let run = Box::pin(stage.next_run(&bad)).await;
    let applied = run.worker.ok("ApplyStack", run.up("web")).await;
    assert!(applied["operation"].is_null(), "nothing is pruned: {applied}");
    // A job cannot be restored while it is being purged.
    until("the purge", async || stage.admin.call("GetJob", json!({"name": "db"})).await.err()).await;
    let restore = json!({"name": "shop", "number": run.deployment.fallback_revision, "origin": run.origin()});
    assert!(!run.worker.ok("RollbackStack", restore).await.to_string().contains("pauses source"));
    report(run.relay, &bad, SourceFault::Commit).await;
    assert_eq!(stage.reaches("SOURCE_STATE_FAILED").await["deployedCommit"], good);
    assert_eq!(stage.newest_commit().await, good);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_the_forge_turns_away_does_not_keep_the_source() {
    let mut stage = Box::pin(Stage::start()).await;
    let commit = "a".repeat(40);
    let run = Box::pin(stage.next_run(&commit)).await;
    report(run.relay, &commit, SourceFault::Commit).await;
    stage.reaches("SOURCE_STATE_FAILED").await;
    let mut other = Box::pin(Node::join(&stage.cluster, "n2")).await;

    // The node of the last run is the first choice.
    stage.admin.ok("SyncSource", json!({"name": "shop"})).await;
    let (relay, _) = Box::pin(stage.node.next_order()).await;
    report(relay, "", SourceFault::Forge).await;
    stage.reaches("SOURCE_STATE_UNAVAILABLE").await;

    stage.admin.ok("SyncSource", json!({"name": "shop"})).await;
    // If the first node were left silent, the leader would pass it over for that reason.
    let (relay, _) = tokio::select! {
        order = Box::pin(other.next_order()) => order,
        _ = Box::pin(stage.node.next_order()) => panic!("n1 was asked again"),
    };
    report(relay, &commit, SourceFault::Unspecified).await;
    assert_eq!(stage.reaches("SOURCE_STATE_DEPLOYING").await["runs"][0]["node"], "n2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_check_the_url_of_a_confined_caller_until_an_admin_updates_the_source() {
    let cluster = SecureCluster::start(1).await;
    let admin = Api::admin(&cluster, 0);
    let operator = Api::user(&cluster, 0, "ops", &["operator:default"]).await;
    let mut node = Box::pin(Node::join(&cluster, "n1")).await;
    for (step, caller, method, host, is_confined) in [
        ("created", &operator, "CreateSource", "one.invalid", true),
        ("repeated", &operator, "UpdateSource", "one.invalid", true),
        ("approved", &admin, "UpdateSource", "one.invalid", false),
        ("kept", &operator, "UpdateSource", "one.invalid", false),
        ("moved", &operator, "UpdateSource", "two.invalid", true),
    ] {
        caller.ok(method, source(json!({"url": format!("https://{host}/shop.git"), "gitRef": step}))).await;
        let remote = loop {
            let (_, order) = Box::pin(node.next_order()).await;
            if let Some(remote) = order.remote.filter(|remote| remote.git_ref == step) {
                break remote;
            }
        };
        assert_eq!(remote.confined, is_confined, "{step}");
    }
}
