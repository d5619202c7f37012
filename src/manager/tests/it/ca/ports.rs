//! Who may use which port, and for how long.

use futures::StreamExt as _;
use quorate_base::Clock;
use quorate_pki::{Authority, DEFAULT_LIFETIME, Mode, PrivateKey, Role, Security, Subject, Tls};
use quorate_wire::{
    agent::{
        SessionRequest, SessionResponse, agent_service_client::AgentServiceClient, session_request::Body,
    },
    api::{self, job_service_client::JobServiceClient, watch_service_client::WatchServiceClient},
    raft::{self, raft_service_client::RaftServiceClient},
};
use tonic::{Code, Status, Streaming};

use super::cluster::{Renewal, SecureCluster};
use crate::{
    agents::hello,
    cluster::{Cluster, PATIENCE, until},
};

/// Opens a session as `node` and reads its first message.
pub(super) async fn session(
    cluster: &SecureCluster,
    at: usize,
    security: &Security,
    node: &str,
) -> Result<Streaming<SessionResponse>, Status> {
    let first = SessionRequest { body: Some(Body::Hello(hello(node, "agent"))) };
    let requests = futures::stream::iter([first]).chain(futures::stream::pending());
    let mut responses =
        AgentServiceClient::new(cluster.agents(at, security)).session(requests).await?.into_inner();
    responses.message().await?;
    Ok(responses)
}

pub(super) async fn identify(cluster: &SecureCluster, at: usize, security: &Security) -> Result<(), Status> {
    RaftServiceClient::new(cluster.peers(at, security))
        .identify(raft::IdentifyRequest::default())
        .await
        .map(drop)
}

pub(super) async fn list_jobs(cluster: &SecureCluster, at: usize, security: &Security) -> Result<(), Status> {
    JobServiceClient::new(cluster.api(at, security))
        .list_jobs(api::ListJobsRequest::default())
        .await
        .map(drop)
}

/// A manager's certificate for a key that the cluster has not registered.
pub(super) fn unregistered(
    cluster: &SecureCluster,
    authority: &Authority,
    revision: Option<u64>,
) -> Security {
    let key = PrivateKey::generate().unwrap();
    let subject = Subject { name: "m1", role: Role::Manager, key: &key.public(), hosts: &[], revision };
    let pem = authority.issue(subject, Clock::system().now(), DEFAULT_LIFETIME).unwrap();
    Security::Tls(Tls::client(Some(&cluster.root_pem()), Some((&pem, &key.to_pem()))).unwrap())
}

#[tokio::test]
async fn each_port_admits_only_its_roles() {
    let cluster = SecureCluster::start(1).await;
    let other = Authority::generate(Clock::system().now()).unwrap();
    let agent = cluster.agent("n1").await;
    let manager = cluster.manager_security(0);
    // The API, agent and peer ports.
    for (node, security, expected) in [
        ("m1", manager.clone(), [true, true, true]),
        ("n1", agent.clone(), [false, true, false]),
        ("m1", agent, [false, false, false]),
        ("n1", cluster.user("n1", &["admin"]).await, [true, false, false]),
        ("n2", cluster.anonymous(), [false; 3]),
        ("n2", Security::PlaintextLoopback, [false; 3]),
        ("m1", unregistered(&cluster, &other, None), [false; 3]),
        ("m1", unregistered(&cluster, &other, Some(u64::MAX)), [false; 3]),
    ] {
        let results = [
            list_jobs(&cluster, 0, &security).await,
            session(&cluster, 0, &security, node).await.map(drop),
            identify(&cluster, 0, &security).await,
        ];
        assert_eq!(results.each_ref().map(Result::is_ok), expected, "{security:?} as {node}: {results:?}");
    }
    let join = raft::JoinRequest {
        member: Some(raft::Member { name: "m2".into(), ..Default::default() }),
        ..Default::default()
    };
    let refused = RaftServiceClient::new(cluster.peers(0, &manager)).join(join).await.unwrap_err();
    assert_eq!(refused.message(), "the certificate of manager m1 is not valid for m2");
}

#[tokio::test]
async fn nothing_is_open_before_the_ca_is_stored() {
    // Its peers never start, so the cluster never forms.
    let mut cluster = SecureCluster::with_new_ca(Cluster::prepare(3).await);
    cluster.run_in(0, Mode::Mtls).await;
    let anonymous = cluster.anonymous();
    assert_eq!(list_jobs(&cluster, 0, &anonymous).await.unwrap_err().code(), Code::Unauthenticated);
    assert_eq!(session(&cluster, 0, &anonymous, "n1").await.unwrap_err().code(), Code::Unauthenticated);
    let foreign = unregistered(&cluster, &Authority::generate(Clock::system().now()).unwrap(), None);
    assert!(
        session(&cluster, 0, &foreign, "m1").await.unwrap_err().message().contains("certificate authority")
    );
    identify(&cluster, 0, &foreign).await.unwrap_err();
}

async fn breaks<T>(mut stream: Streaming<T>) {
    let end = async {
        while let Ok(message) = stream.message().await {
            assert!(message.is_some(), "the stream ended normally");
        }
    };
    tokio::time::timeout(PATIENCE, end).await.unwrap();
}

#[tokio::test]
async fn revocation_ends_open_streams() {
    let cluster = SecureCluster::start(1).await;
    let agent = cluster.agent("n1").await;
    let user = cluster.user("ci", &["reader"]).await;
    let _renewal = Renewal::start(&agent);
    let assignments = session(&cluster, 0, &agent, "n1").await.unwrap();
    let watch =
        WatchServiceClient::new(cluster.api(0, &user)).watch(api::WatchRequest::default()).await.unwrap();
    let revoke = async |who: &Security| {
        let id = who.tls().unwrap().identity().unwrap().id;
        cluster
            .admin_client()
            .revoke_certificate(api::RevokeCertificateRequest { id, ..Default::default() })
            .await
    };
    revoke(&agent).await.unwrap();
    revoke(&user).await.unwrap();
    breaks(assignments).await;
    breaks(watch.into_inner()).await;
    assert!(session(&cluster, 0, &agent, "n1").await.unwrap_err().message().contains("was removed"));
    assert!(list_jobs(&cluster, 0, &user).await.unwrap_err().message().contains("revoked"));
    until("the node to notice", async || agent.tls()?.membership().borrow().removed.then_some(())).await;
    assert!(revoke(&cluster.manager_security(0)).await.unwrap_err().to_string().contains("node demote m1"));
}

#[tokio::test]
async fn a_user_cannot_extend_a_certificate_by_signing_it_again() {
    let cluster = SecureCluster::start(1).await;
    let key = PrivateKey::generate().unwrap();
    let ttl = Some(quorate_wire::common::duration(std::time::Duration::from_secs(1)));
    let request = api::IssueCertificateRequest {
        name: "ci".into(),
        policies: vec!["reader".into()],
        csr: key.csr().unwrap(),
        ttl,
        ..Default::default()
    };
    let issued = cluster.admin_client().issue_certificate(request).await.unwrap();
    let now = Clock::system().now();
    let public = key.public();
    let subject = Subject { name: "admin", role: Role::User, key: &public, hosts: &[], revision: None };
    let own = Authority::generate(now).unwrap().issue(subject, now, DEFAULT_LIFETIME).unwrap();
    for pem in [issued.certificate, own] {
        let user = Security::Tls(Tls::client(Some(&issued.roots), Some((&pem, &key.to_pem()))).unwrap());
        let expired = |status: &Status| status.message().contains("has expired");
        until("expiry", async || list_jobs(&cluster, 0, &user).await.err().filter(expired)).await;
    }
}
