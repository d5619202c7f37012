//! Secrets, their delivery and the data key.

use quorate_pki::{
    Security,
    keyring::{DataKey, KEY_FILE},
};
use quorate_wire::{
    agent::{
        FetchSecretsRequest, relay_order::Order, secret_delivery_service_client::SecretDeliveryServiceClient,
    },
    api::{
        self as pb, config_service_client::ConfigServiceClient, keyring_service_client::KeyringServiceClient,
        secret_service_client::SecretServiceClient,
    },
    common::{DataReference, ImagePullOptions, Runtime},
    raft::{FetchKeyRequest, key_exchange_service_client::KeyExchangeServiceClient},
    status::Reason,
};
use tonic::{Status, transport::Channel};

use crate::{
    agents::{Agent, hello},
    cluster::{Cluster, channel, until},
    relays::{Stage, reason},
    writes::{apply, service},
};

fn api(cluster: &Cluster, at: usize) -> Channel {
    channel(&cluster.members[at].addresses.api.to_string())
}

/// Returns the revision. Retries during an election, as a client does.
async fn create(cluster: &Cluster, at: usize, [name, value, request_id]: [&str; 3]) -> Result<u64, Status> {
    let name = name.into();
    let value = value.to_owned().into();
    let request_id = request_id.into();
    let request = pb::CreateSecretRequest { name, value, request_id, ..Default::default() };
    let attempt =
        async || match SecretServiceClient::new(api(cluster, at)).create_secret(request.clone()).await {
            Err(status) if status.code() == tonic::Code::Unavailable => None,
            result => Some(result.map(|created| created.into_inner().revision)),
        };
    until("a leader responds", attempt).await
}

async fn wait_for_key_files(cluster: &Cluster, present: bool) {
    let done = || (0..3).all(|at| cluster.data_dir(at).join(KEY_FILE).exists() == present);
    until("the key files follow the setting", async || done().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_key_outlives_its_leader_and_autolock_keeps_it_off_every_disk() {
    let mut cluster = Cluster::start(3).await;
    let first = cluster.leader().await;
    let follower = cluster.follower().await;
    let revision = create(&cluster, follower, ["db", "one", "r1"]).await.unwrap();
    cluster.stop(first).await;
    let second = cluster.leader().await;
    assert_eq!(create(&cluster, second, ["db", "one", "r1"]).await.unwrap(), revision);
    assert_eq!(reason(create(&cluster, second, ["db", "two", "r1"]).await), Reason::RequestIdReused);
    std::fs::write(cluster.data_dir(first).join(KEY_FILE), "damaged").unwrap();
    cluster.run(first).await;
    until("the key file is repaired", async || DataKey::load(cluster.data_dir(first)).ok()).await;

    let keyring = |cluster: &Cluster| KeyringServiceClient::new(api(cluster, 0));
    let update = |autolock, rotate_unlock_key| pb::UpdateKeyringRequest {
        autolock,
        rotate_unlock_key,
        ..Default::default()
    };
    let old =
        keyring(&cluster).update_keyring(update(Some(true), false)).await.unwrap().into_inner().unlock_key;
    let new = keyring(&cluster).update_keyring(update(None, true)).await.unwrap().into_inner().unlock_key;
    wait_for_key_files(&cluster, false).await;
    for at in 0..3 {
        cluster.stop(at).await;
    }
    for at in 0..3 {
        cluster.run(at).await;
    }
    let status = async |at| {
        let found =
            KeyringServiceClient::new(api(&cluster, at)).get_keyring(pb::GetKeyringRequest::default()).await;
        found.ok().map(|found| found.get_ref().locked)
    };
    assert!(until("a linearizable read", async || status(0).await).await, "the manager is locked");
    assert_eq!(reason(create(&cluster, 0, ["other", "x", ""]).await), Reason::KeyringLocked);
    let unlock =
        async |unlock_key| keyring(&cluster).unlock_keyring(pb::UnlockKeyringRequest { unlock_key }).await;
    assert_eq!(reason(unlock(old).await), Reason::WrongUnlockKey);
    assert!(unlock(new).await.unwrap().get_ref().was_locked);
    for at in 0..3 {
        until("the manager is unlocked", async || status(at).await.filter(|locked| !locked)).await;
        assert!(!cluster.data_dir(at).join(KEY_FILE).exists());
    }
    keyring(&cluster).update_keyring(update(Some(false), false)).await.unwrap();
    wait_for_key_files(&cluster, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_node_of_a_live_task_gets_its_values() {
    let cluster = Cluster::start(1).await;
    create(&cluster, 0, ["db", "hunter2", ""]).await.unwrap();
    create(&cluster, 0, ["unused", "x", ""]).await.unwrap();
    assert_eq!(reason(create(&cluster, 0, ["big", &"x".repeat(512_001), ""]).await), Reason::ArgumentInvalid);
    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    let (_, set) = agent.opened().await;
    let mut spec = service("web", 1);
    let (container, app) = spec.containers.iter_mut().next().unwrap();
    app.options
        .get_or_insert_default()
        .secrets
        .push(DataReference { name: "db".into(), ..Default::default() });
    let container = container.clone();
    cluster.jobs(0).apply_job(apply(spec)).await.unwrap();
    let task_id = agent.assigned(set.results_in, 1).await.1[0].task_id;
    let mut other = Agent::dial(&cluster, 0, hello("n2", "b")).await;
    other.opened().await;

    let fetch = async |node: &str, agent: &str| {
        let request = FetchSecretsRequest {
            node: node.into(),
            agent_id: agent.into(),
            task_id,
            container: container.clone(),
        };
        let port = channel(&cluster.members[0].addresses.agents.to_string());
        SecretDeliveryServiceClient::new(port).fetch_secrets(request).await
    };
    let values = Vec::from_iter(fetch("n1", "a").await.unwrap().into_inner().values);
    assert_eq!(values, [("secret/db".to_owned(), bytes::Bytes::from("hunter2"))]);
    for (node, agent) in [("n2", "b"), ("n1", "b")] {
        assert_eq!(reason(fetch(node, agent).await), Reason::PermissionDenied);
    }
    cluster
        .jobs(0)
        .delete_job(pb::DeleteJobRequest { name: "web".into(), ..Default::default() })
        .await
        .unwrap();
    let refusal = until("a stopped task gets nothing", async || fetch("n1", "a").await.err()).await;
    assert_eq!(reason::<()>(Err(refusal)), Reason::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unprotected_network_carries_configs_but_no_secrets_or_keys() {
    let cluster = Cluster::start_with(1, |config| config.security = Security::PlaintextAnywhere).await;
    let mut peer = KeyExchangeServiceClient::new(channel(&cluster.members[0].addresses.raft.to_string()));
    let refusals = [
        reason(create(&cluster, 0, ["db", "x", ""]).await),
        reason(
            KeyringServiceClient::new(api(&cluster, 0))
                .get_unlock_key(pb::GetUnlockKeyRequest::default())
                .await,
        ),
        reason(peer.fetch_key(FetchKeyRequest::default()).await),
    ];
    assert_eq!(refusals, [Reason::EncryptionRequired; 3]);

    let mut configs = ConfigServiceClient::new(api(&cluster, 0));
    for (namespace, name) in [("a", "x"), ("a", "y"), ("ab", "z")] {
        let request =
            pb::CreateConfigRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
        configs.create_config(request).await.unwrap();
    }
    let mut request = pb::ListConfigsRequest { namespace: "a".into(), page_size: 1, ..Default::default() };
    for name in ["x", "y"] {
        let page = configs.list_configs(request.clone()).await.unwrap().into_inner();
        assert_eq!(page.configs[0].name, name);
        request.page_token = page.next_page_token;
    }
    assert_eq!(request.page_token, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_is_resolved_with_the_jobs_credentials() {
    let cluster = Cluster::start(1).await;
    create(&cluster, 0, ["login", "u:hunter2", ""]).await.unwrap();
    let mut agent = Agent::dial(&cluster, 0, hello("n1", "a")).await;
    agent.opened().await;
    let mut spec = service("web", 0);
    let app = spec.containers.values_mut().next().unwrap();
    app.runtime = Runtime::Docker.into();
    app.image = "web:1".into();
    app.options.get_or_insert_default().image_pull = Some(ImagePullOptions { secret: "login".into() });
    let mut jobs = cluster.jobs(0);
    let mut stage = Stage { cluster, leader: 0, agent, tasks: Vec::new() };
    let (applied, order) = tokio::join!(jobs.apply_job(apply(spec)), async { stage.relay().await.order });
    assert!(!format!("{:?} {order:?}", applied.unwrap()).contains("hunter2"));
    assert!(matches!(order, Order::Resolve(order) if order.registry_secret == "u:hunter2"));
}
