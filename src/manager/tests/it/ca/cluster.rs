//! A [`Cluster`] with mutual TLS, formed the way real nodes form one.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    ops::{Deref, DerefMut},
    path::PathBuf,
};

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_client::{Client, Options};
use quorate_pki::{DEFAULT_LIFETIME, JoinToken, Mode, PkiError, PrivateKey, Profile, Security, Tls};
use quorate_wire::api::{self, CertificateRole};
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::cluster::{Cluster, PATIENCE, until};

pub(crate) struct SecureCluster {
    cluster: Cluster,
    /// The first administrator's client certificate.
    pub(crate) admin: Security,
    managers: BTreeMap<usize, (Security, Renewal)>,
    dir: TempDir,
}

/// Renews a node's certificate until it is dropped.
pub(crate) struct Renewal(TaskGroup);

impl Renewal {
    pub(crate) fn start(security: &Security) -> Self {
        let group = TaskGroup::new("renewal", |failure| eprintln!("{failure}"));
        let tls = security.tls().unwrap().clone();
        group.spawn(
            TaskKind::critical("renew"),
            futures::FutureExt::map(tls.renew(Vec::new()), Err::<(), Infallible>),
        );
        Self(group)
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl SecureCluster {
    /// Starts one manager, and joins the others with a token.
    pub(crate) async fn start(count: usize) -> Self {
        let this = Box::pin(Self::grow(count, count)).await;
        this.leader().await;
        this
    }

    /// Starts the first `running` of `count` managers.
    pub(crate) async fn grow(count: usize, running: usize) -> Self {
        let mut this = Self::with_new_ca(Cluster::prepare(count).await);
        let first = this.members[0].addresses.raft.to_string();
        this.configure(0, |config| config.managers.retain(|name, _| name.as_str() == "m1"));
        this.run_in(0, Mode::Mtls).await;
        until("the CA", async || this.manager_security(0).tls()?.certificate()?.revision).await;
        for at in 1..count {
            this.configure(at, |config| {
                (config.managers, config.join) = (BTreeMap::new(), vec![first.clone()])
            });
            if at < running {
                let token = this.token(CertificateRole::Manager, "").await;
                this.join(&format!("m{}", at + 1), &token).await.unwrap();
                this.run_in(at, Mode::Mtls).await;
            }
        }
        this.voters(0, running - usize::from(running.is_multiple_of(2))).await;
        this
    }

    /// Creates a CA in the first manager's TLS directory.
    pub(crate) fn with_new_ca(cluster: Cluster) -> Self {
        let dir = TempDir::new().unwrap();
        let admin = quorate_pki::init(&dir.path().join("m1"), "m1", DEFAULT_LIFETIME).unwrap();
        let admin =
            Security::Tls(Tls::client(Some(&admin.ca), Some((&admin.certificate, &admin.key))).unwrap());
        Self { cluster, admin, managers: BTreeMap::new(), dir }
    }

    /// Starts or restarts a manager from its TLS directory.
    pub(crate) async fn run_in(&mut self, at: usize, mode: Mode) {
        self.power_off(at).await;
        let security = mode.load(&self.tls_dir(self.members[at].name.as_str())).unwrap();
        self.configure(at, |config| config.security = security.clone());
        Box::pin(self.run(at)).await;
        self.managers.insert(at, (security.clone(), Renewal::start(&security)));
    }

    /// Stops a manager and its renewals.
    pub(crate) async fn power_off(&mut self, at: usize) {
        self.managers.remove(&at);
        self.stop(at).await;
    }

    /// Waits until a manager's state has that many voters.
    pub(crate) async fn voters(&self, at: usize, count: usize) {
        let node = self.manager(at).node();
        let voters = || node.view().managers().filter(|manager| manager.voter).count();
        until("the voters", async || (voters() == count && !node.status().changing).then_some(())).await;
    }

    pub(crate) fn tls_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The administrator's client, which retries through elections.
    pub(crate) fn admin_client(&self) -> Client {
        let addresses: Vec<_> =
            self.managers.keys().map(|at| self.members[*at].addresses.api.to_string()).collect();
        Client::new(
            &addresses,
            Options { security: self.admin.clone(), deadline: PATIENCE, ..Options::default() },
        )
        .unwrap()
    }

    pub(crate) async fn token(&self, role: CertificateRole, node: &str) -> JoinToken {
        let request =
            api::CreateJoinTokenRequest { role: role.into(), node: node.to_owned(), ..Default::default() };
        self.admin_client().create_join_token(request).await.unwrap().token.parse().unwrap()
    }

    /// Joins through the last manager, which is usually a follower.
    pub(crate) async fn join(&self, name: &str, token: &JoinToken) -> Result<Security, PkiError> {
        quorate_pki::join(&self.tls_dir(name), name, token, &self.agent_addresses()).await?;
        Mode::Mtls.load(&self.tls_dir(name))
    }

    pub(crate) fn agent_addresses(&self) -> Vec<String> {
        self.managers.keys().rev().map(|at| self.members[*at].addresses.agents.to_string()).collect()
    }

    /// A new agent's credentials.
    pub(crate) async fn agent(&self, name: &str) -> Security {
        let security = self.join(name, &self.token(CertificateRole::Agent, "").await).await.unwrap();
        self.replicated(security).await
    }

    /// A new user's client certificate.
    pub(crate) async fn user(&self, name: &str, policies: &[&str]) -> Security {
        let key = PrivateKey::generate().unwrap();
        let policies = policies.iter().map(ToString::to_string).collect();
        let request = api::IssueCertificateRequest {
            name: name.to_owned(),
            policies,
            csr: key.csr().unwrap(),
            ..Default::default()
        };
        let issued = self.admin_client().issue_certificate(request).await.unwrap();
        let tls = Tls::client(Some(&issued.roots), Some((&issued.certificate, &key.to_pem()))).unwrap();
        self.replicated(Security::Tls(tls)).await
    }

    /// Waits until all running managers know the certificate.
    async fn replicated(&self, security: Security) -> Security {
        let issued = security.tls().unwrap().certificate().unwrap().revision.unwrap();
        until("replication", async || {
            self.running().all(|m| m.node().view().applied().index.0 >= issued).then_some(())
        })
        .await;
        security
    }

    /// TLS without a client certificate.
    pub(crate) fn anonymous(&self) -> Security {
        Security::Tls(Tls::client(Some(&self.root_pem()), None).unwrap())
    }

    /// The first root.
    pub(crate) fn root_pem(&self) -> String {
        self.admin.tls().unwrap().roots()
    }

    pub(crate) fn manager_security(&self, at: usize) -> Security {
        self.managers[&at].0.clone()
    }

    pub(crate) fn api(&self, at: usize, security: &Security) -> Channel {
        security.dialer(Profile::Api, &self.members[at].addresses.api.to_string()).unwrap().connect_lazy()
    }

    pub(crate) fn agents(&self, at: usize, security: &Security) -> Channel {
        security
            .dialer(Profile::Agent, &self.members[at].addresses.agents.to_string())
            .unwrap()
            .connect_lazy()
    }

    pub(crate) fn peers(&self, at: usize, security: &Security) -> Channel {
        security.dialer(Profile::Peer, &self.members[at].addresses.raft.to_string()).unwrap().connect_lazy()
    }
}

impl Deref for SecureCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for SecureCluster {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}
