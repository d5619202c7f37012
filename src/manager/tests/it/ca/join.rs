//! Join tokens and node names.

use std::time::Duration;

use quorate_base::Clock;
use quorate_pki::{Authority, JoinToken, Role};
use quorate_wire::{
    api::{
        self,
        CertificateRole::{Agent, Manager},
    },
    common::duration,
};
use tonic::Code;

use super::{cluster::SecureCluster, ports::session};
use crate::cluster::until;

async fn refused(cluster: &SecureCluster, name: &str, token: &JoinToken, why: &str) {
    let message = cluster.join(name, token).await.unwrap_err().to_string();
    assert!(message.contains(why), "{message}");
    assert!(!message.contains(token.to_string().rsplit('-').next().unwrap()));
}

#[tokio::test]
async fn only_a_valid_token_of_this_cluster_joins() {
    let cluster = SecureCluster::start(1).await;
    let client = cluster.admin_client();
    let ttl = Some(duration(Duration::from_secs(1)));
    let request = api::CreateJoinTokenRequest { role: Agent.into(), ttl, ..Default::default() };
    let short = client.create_join_token(request).await.unwrap().token;
    let listed = async || client.list_join_tokens(Default::default()).await.unwrap().tokens;
    until("expiry", async || listed().await.is_empty().then_some(())).await;
    refused(&cluster, "n1", &short.parse().unwrap(), "has expired").await;

    let token = cluster.token(Agent, "").await;
    let text = token.to_string();
    for wrong in [text.replace("agent", "manager"), format!("{}{}", &text[..text.len() - 32], "0".repeat(32))]
    {
        refused(&cluster, "n1", &wrong.parse().unwrap(), "is wrong").await;
    }
    let foreign =
        Authority::generate(Clock::system().now()).unwrap().join_token(Role::Agent, token.id()).unwrap();
    refused(&cluster, "n1", &foreign, "another cluster").await;
    let joined = cluster.join("n1", &token).await.unwrap();
    assert_eq!(joined.tls().unwrap().identity().unwrap().role, Role::Agent);

    let id = listed().await.remove(0).id;
    client.revoke_join_token(api::RevokeJoinTokenRequest { id, ..Default::default() }).await.unwrap();
    refused(&cluster, "n2", &token, "revoked").await;
    assert!(!cluster.tls_dir("m1").join("bootstrap.pem").exists(), "the plain CA key is gone");
}

#[tokio::test]
async fn a_name_is_taken_over_only_with_a_token_for_it() {
    let cluster = SecureCluster::start(1).await;
    let old = cluster.agent("n1").await;
    let token = cluster.token(Manager, "").await;
    let again = cluster.join("n1", &token).await.unwrap();
    assert_eq!(
        again.tls().unwrap().identity(),
        old.tls().unwrap().identity(),
        "a repeated join changes nothing"
    );

    let wipe = || std::fs::remove_dir_all(cluster.tls_dir("n1")).unwrap();
    wipe();
    refused(&cluster, "n1", &token, "already has a node named n1").await;
    let bound = cluster.token(Agent, "n1").await;
    refused(&cluster, "n2", &bound, "only valid for node n1").await;
    let new = cluster.join("n1", &bound).await.unwrap();
    session(&cluster, 0, &new, "n1").await.unwrap();
    assert_eq!(session(&cluster, 0, &old, "n1").await.unwrap_err().code(), Code::Unauthenticated);
    wipe();
    refused(&cluster, "n1", &bound, "already been used").await;

    new.tls().unwrap().leave(&[]).await.unwrap();
    assert_eq!(session(&cluster, 0, &new, "n1").await.unwrap_err().code(), Code::Unauthenticated);
    // Its tasks and volumes are still recorded under the name.
    refused(&cluster, "n1", &token, "already has a node named n1").await;
}

#[tokio::test]
async fn only_the_machine_that_left_takes_its_name_again() {
    let cluster = SecureCluster::start(1).await;
    let token = cluster.token(Agent, "").await;
    let addresses = cluster.agent_addresses();
    let mut former = Vec::new();
    for name in ["n1", "n2"] {
        let agent = cluster.agent(name).await;
        session(&cluster, 0, &agent, name).await.unwrap();
        agent.tls().unwrap().leave(&[]).await.unwrap();
        let dir = cluster.tls_dir(name);
        former
            .push(["node.pem", "node-key.pem"].map(|file| std::fs::read_to_string(dir.join(file)).unwrap()));
        std::fs::remove_dir_all(dir).unwrap();
    }
    let dir = cluster.tls_dir("n1");
    let rejoin = async |[certificate, key]: &[String; 2]| {
        quorate_pki::rejoin(&dir, "n1", &token, &addresses, Some((certificate, key))).await
    };
    assert!(rejoin(&former[1]).await.unwrap_err().to_string().contains("already has a node named n1"));
    assert_eq!(rejoin(&former[0]).await.unwrap().role, Role::Agent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_same_join_token() {
    let cluster = SecureCluster::start(1).await;
    let client = cluster.admin_client();
    let request =
        api::CreateJoinTokenRequest { role: Agent.into(), request_id: "same".into(), ..Default::default() };
    let first = client.create_join_token(request.clone()).await.unwrap().token;
    assert_eq!(client.create_join_token(request).await.unwrap().token, first);
}

#[tokio::test]
async fn only_a_manager_token_has_listeners_probed() {
    let cluster = SecureCluster::start(1).await;
    let closed = quorate_base::test_util::ReservedPort::new().unwrap();
    let address = closed.addr().to_string();
    for (role, count, is_allowed) in [(Manager, 3, true), (Manager, 4, false), (Agent, 1, false)] {
        let token = cluster.token(role, "").await;
        let contact = quorate_pki::Contact::first_of(&cluster.agent_addresses(), &token).await.unwrap();
        let listeners = vec![address.clone(); count];
        let checked =
            contact.check(quorate_wire::ca::CheckJoinRequest { listeners, ..Default::default() }).await;
        if is_allowed {
            assert_eq!(checked.unwrap().unwrap().unreachable[&address], "Connection refused");
        } else {
            assert!(checked.unwrap_err().to_string().contains("allows checking at most"));
        }
    }
}
