//! Expiry, rotation, role changes and migration.

use std::{fs, time::Duration};

use quorate_base::{Clock, Timestamp};
use quorate_client::ClientError;
use quorate_pki::{
    Authority, Certificate, DEFAULT_LIFETIME, Mode, PrivateKey, PublicKey, Role, Security, Subject,
    keyring::DataKey,
};
use quorate_wire::{
    api::{
        self,
        CertificateRole::{self, Agent, Manager},
    },
    ca::{RenewRequest, enrollment_service_client::EnrollmentServiceClient},
    common::duration,
};
use tonic::Code;

use super::{
    cluster::{Renewal, SecureCluster},
    ports::{identify, list_jobs, session, unregistered},
};
use crate::cluster::{Cluster, until};

fn data_key(cluster: &SecureCluster) -> DataKey {
    DataKey::load(cluster.data_dir(0)).unwrap().unwrap()
}

fn authority(cluster: &SecureCluster) -> Authority {
    let ca = cluster.manager(0).node().view().authority().unwrap().clone();
    let pem = data_key(cluster).open("ca-key", &ca.sealed_key).unwrap();
    Authority::new(&ca.root, PrivateKey::from_pem(str::from_utf8(&pem).unwrap()).unwrap()).unwrap()
}

/// Replaces a node's certificate with one that was issued `days` ago.
fn age(cluster: &SecureCluster, authority: &Authority, name: &str, days: u64) -> Security {
    reissue(cluster, authority, name, Clock::system().now().saturating_sub(Duration::from_hours(days * 24)))
}

fn reissue(cluster: &SecureCluster, authority: &Authority, name: &str, then: Timestamp) -> Security {
    let path = cluster.tls_dir(name).join("node.pem");
    let old = Certificate::from_pem(&fs::read_to_string(&path).unwrap()).unwrap();
    let hosts = Vec::from_iter(old.names.clone());
    let subject = Subject {
        name,
        role: old.role().unwrap(),
        key: &PublicKey::of(&old),
        hosts: &hosts,
        revision: old.revision,
    };
    fs::write(path, authority.issue(subject, then, DEFAULT_LIFETIME).unwrap()).unwrap();
    Mode::Mtls.load(&cluster.tls_dir(name)).unwrap()
}

async fn renewed(security: &Security, done: impl Fn(&Certificate) -> bool) {
    until("a renewal", async || security.tls()?.certificate().filter(&done)).await;
}

async fn set_role(cluster: &SecureCluster, name: &str, role: CertificateRole) -> Result<(), ClientError> {
    let request = api::SetNodeRoleRequest { name: name.to_owned(), role: role.into(), ..Default::default() };
    cluster.admin_client().set_node_role(request).await.map(drop)
}

#[tokio::test]
async fn a_cluster_that_was_off_past_expiry_comes_back() {
    let mut cluster = SecureCluster::start(3).await;
    let (_, _, ca) = (cluster.agent("n1").await, cluster.agent("n2").await, authority(&cluster));
    let expired = age(&cluster, &ca, "n1", 400);
    let halfway = age(&cluster, &ca, "n2", 46);
    assert!(session(&cluster, 0, &expired, "n1").await.unwrap_err().message().contains("expired"));
    for at in (0..3).rev() {
        cluster.power_off(at).await;
    }
    for at in 0..3 {
        age(&cluster, &ca, &format!("m{}", at + 1), 400);
        cluster.run_in(at, Mode::Mtls).await;
    }
    let _renewals = [&expired, &halfway].map(Renewal::start);
    for node in (0..3).map(|at| cluster.manager_security(at)).chain([expired.clone(), halfway]) {
        renewed(&node, |new| new.not_after.since(Clock::system().now()) > DEFAULT_LIFETIME * 9 / 10).await;
    }
    cluster.token(Agent, "").await;
    until("a session", async || session(&cluster, cluster.leader().await, &expired, "n1").await.ok()).await;
}

#[tokio::test]
async fn a_manager_whose_clock_is_behind_admits_its_agents() {
    let cluster = SecureCluster::start(1).await;
    cluster.agent("n1").await;
    let right_time = Clock::system().now().saturating_add(Duration::from_hours(365 * 24));
    let agent = reissue(&cluster, &authority(&cluster), "n1", right_time);
    session(&cluster, 0, &agent, "n1").await.unwrap();
}

#[tokio::test]
async fn nodes_that_missed_rotations_come_back_even_without_a_quorum() {
    let mut cluster = SecureCluster::start(3).await;
    let agent = cluster.agent("n1").await;
    let token = cluster.token(Agent, "").await;
    let old = authority(&cluster);
    cluster.power_off(2).await;
    let client = cluster.admin_client();
    let mut root = String::new();
    for _ in 0..2 {
        let grace = Some(duration(Duration::from_millis(300)));
        client.rotate_ca(api::RotateCaRequest { grace, ..Default::default() }).await.unwrap();
        let done = |ca: &api::CertificateAuthority| !ca.rotating && ca.pending_nodes == ["m3", "n1"];
        root = until("the rotation", async || client.get_ca(Default::default()).await.ok()?.ca.filter(done))
            .await
            .roots;
    }
    until("the old roots to go", async || (cluster.manager_security(1).tls()?.roots() == root).then_some(()))
        .await;
    identify(&cluster, 1, &unregistered(&cluster, &old, None)).await.unwrap_err();
    assert!(cluster.join("n2", &token).await.unwrap_err().to_string().contains("rotated"));

    cluster.power_off(0).await;
    cluster.run_in(2, Mode::Mtls).await;
    let _renewal = Renewal::start(&agent);
    // The administrator still has the first root and a certificate from it.
    let client = cluster.admin_client();
    until("all to renew", async || {
        client.get_ca(Default::default()).await.ok()?.ca.filter(|ca| ca.pending_nodes.is_empty())
    })
    .await;
    assert_eq!(fs::read_to_string(cluster.tls_dir("n1").join("ca.pem")).unwrap(), root);
}

#[tokio::test]
async fn roles_change_in_place_down_to_the_last_manager() {
    let mut cluster = SecureCluster::grow(3, 1).await;
    assert!(set_role(&cluster, "m1", Agent).await.unwrap_err().to_string().contains("last manager"));
    assert!(set_role(&cluster, "m2", Manager).await.unwrap_err().to_string().contains("no node m2"));
    for (at, name) in [(1, "m2"), (2, "m3")] {
        let agent = cluster.agent(name).await;
        let renewal = Renewal::start(&agent);
        set_role(&cluster, name, Manager).await.unwrap();
        renewed(&agent, |new| new.role() == Some(Role::Manager)).await;
        drop(renewal);
        cluster.run_in(at, Mode::Mtls).await;
    }
    cluster.voters(0, 3).await;

    let kept = Mode::Mtls.load(&cluster.tls_dir("m1")).unwrap();
    identify(&cluster, 2, &kept).await.unwrap();
    for (at, name) in [(0, "m1"), (1, "m2")] {
        set_role(&cluster, name, Agent).await.unwrap();
        renewed(&cluster.manager_security(at), |new| new.role() == Some(Role::Agent)).await;
        cluster.power_off(at).await;
    }
    cluster.voters(2, 1).await;
    assert_eq!(identify(&cluster, 2, &kept).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(list_jobs(&cluster, 2, &kept).await.unwrap_err().code(), Code::PermissionDenied);
    assert!(set_role(&cluster, "m3", Agent).await.unwrap_err().to_string().contains("last manager"));
}

#[tokio::test]
async fn a_manager_with_a_restored_identity_registers_its_new_key() {
    let mut cluster = SecureCluster::start(1).await;
    let state = cluster.manager(0).node().view();
    let old = cluster.manager_security(0);
    let dir = cluster.tls_dir("m1");
    cluster.power_off(0).await;
    fs::remove_dir_all(&dir).unwrap();
    quorate_manager::restore_identity(&state, &data_key(&cluster), &dir, "m1").unwrap();
    cluster.run_in(0, Mode::Mtls).await;
    renewed(&cluster.manager_security(0), |new| new.revision.is_some()).await;
    list_jobs(&cluster, 0, &cluster.manager_security(0)).await.unwrap();
    assert_eq!(list_jobs(&cluster, 0, &old).await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn a_plaintext_cluster_migrates_one_manager_at_a_time() {
    let mut cluster = SecureCluster::with_new_ca(Cluster::start(3).await);
    let plaintext = Security::PlaintextLoopback;
    cluster.run_in(0, Mode::MtlsPermissive).await;
    let transfer = api::TransferLeadershipRequest { name: "m1".into(), ..Default::default() };
    until("m1 to lead", async || cluster.cluster(1).transfer_leadership(transfer.clone()).await.ok()).await;
    let agents = cluster.token(Agent, "").await;
    let managers = cluster.token(Manager, "").await;
    session(&cluster, 0, &plaintext, "n1").await.unwrap();
    let agent = cluster.join("n1", &agents).await.unwrap();
    assert!(cluster.join("m2", &agents).await.unwrap_err().to_string().contains("needs a manager token"));
    for name in ["m2", "m3"] {
        cluster.join(name, &managers).await.unwrap();
    }
    for (at, mode) in [
        (1, Mode::MtlsPermissive),
        (2, Mode::MtlsPermissive),
        (0, Mode::Mtls),
        (1, Mode::Mtls),
        (2, Mode::Mtls),
    ] {
        cluster.run_in(at, mode).await;
        until("a linearizable read", async || list_jobs(&cluster, at, &cluster.admin).await.ok()).await;
        assert_eq!(list_jobs(&cluster, at, &plaintext).await.is_ok(), mode == Mode::MtlsPermissive);
    }
    until("a session", async || session(&cluster, cluster.leader().await, &agent, "n1").await.ok()).await;
}

#[tokio::test]
async fn a_manager_that_has_forgotten_a_promotion_demotes_nobody() {
    let cluster = SecureCluster::start(1).await;
    let agent = cluster.agent("n1").await;
    let renew = async |security: &Security| {
        let request = RenewRequest { reissue: true, ..RenewRequest::default() };
        EnrollmentServiceClient::new(cluster.agents(0, security)).renew(request).await
    };
    renew(&agent).await.unwrap();

    // The certificate that the lost history gave it, at a revision that this manager has reached again.
    let key = PublicKey::of(&agent.tls().unwrap().certificate().unwrap());
    let revision = Some(cluster.manager(0).node().view().applied().index.0);
    let subject = Subject { name: "n1", role: Role::Manager, key: &key, hosts: &[], revision };
    let promoted = authority(&cluster).issue(subject, Clock::system().now(), DEFAULT_LIFETIME).unwrap();
    fs::write(cluster.tls_dir("n1").join("node.pem"), promoted).unwrap();
    let refused = renew(&Mode::Mtls.load(&cluster.tls_dir("n1")).unwrap()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
}
