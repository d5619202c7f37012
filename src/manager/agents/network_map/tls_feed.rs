//! Computes the certificates, challenges and users that the leader sends to every node.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use quorate_base::{TaskGroup, TaskKind};
use quorate_pki::keyring::DataKey;
use quorate_state::{
    State,
    pb::{AcmeCertificate, DnsZone, SecretRecord, ServiceRecord},
};
use quorate_wire::agent::{GatewayCertificate, GatewayTls, GatewayUsers};
use tokio::sync::watch;

use crate::{
    core::Core,
    keys::{
        data_key,
        sites::{key_context, open, secret, sites},
    },
};

/// The minimum time between updates.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// The maximum time between checks. Unlocking a manager changes no state.
const INTERVAL: Duration = Duration::from_secs(1);

/// The current value and its changes. Each node's stream has a clone.
#[derive(Debug, Clone)]
pub(crate) struct TlsFeed(watch::Receiver<GatewayTls>);

impl TlsFeed {
    /// Keeps the value current until `group` ends.
    pub(crate) fn start(core: &Core, group: &TaskGroup) -> Self {
        let (sender, receiver) = watch::channel(GatewayTls::default());
        group.spawn(TaskKind::critical("gateway-tls"), follow(core.clone(), sender));
        Self(receiver)
    }

    /// The next value, without keys and password hashes unless the connection is `private`. Safe to cancel.
    pub(crate) async fn next(&mut self, private: bool) -> GatewayTls {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let mut tls = self.0.borrow_and_update().clone();
        if !private {
            tls.certificates.iter_mut().for_each(|certificate| certificate.pem.clear());
            tls.users.iter_mut().for_each(|users| users.htpasswd.clear());
        }
        tls
    }
}

async fn follow(core: Core, sender: watch::Sender<GatewayTls>) -> Result<(), Infallible> {
    let mut applied = core.node.applied();
    let mut before = core.node.view();
    let mut had_key = data_key(&core).ok();
    sender.send_replace(compute(&before, had_key.as_ref()));
    loop {
        core.clock.sleep(DEBOUNCE).await;
        let _either = tokio::time::timeout(INTERVAL, applied.changed()).await;
        let view = core.node.view();
        let key = data_key(&core).ok();
        let was_locked_or_unlocked = key.is_some() != had_key.is_some();
        if was_locked_or_unlocked || inputs_changed(&before, &view) {
            let tls = compute(&view, key.as_ref());
            sender.send_if_modified(|sent| std::mem::replace(sent, tls) != *sent);
        }
        before = view;
        had_key = key;
    }
}

/// Whether a route, a secret, a DNS zone or an ACME certificate has changed.
fn inputs_changed(before: &State, view: &State) -> bool {
    // Both directions, because a service that has lost its routes has them only in the earlier state.
    let services = [view.changed_since::<ServiceRecord>(before), before.changed_since(view)];
    let routes_changed = services.iter().flatten().any(|service| !service.routes.is_empty());
    routes_changed
        || !view.changed_since::<SecretRecord>(before).is_empty()
        || !view.changed_since::<DnsZone>(before).is_empty()
        || !view.changed_since::<AcmeCertificate>(before).is_empty()
}

fn compute(view: &State, key: Option<&DataKey>) -> GatewayTls {
    let mut by_pem = BTreeMap::<bytes::Bytes, Vec<String>>::new();
    for (host, site) in sites(view) {
        let pem = key.and_then(|key| match site.secret {
            Some(id) => open(view, key, id),
            None => {
                let served = site.served(view)?;
                let issued = served.issued.as_ref()?;
                let private = key.open(&key_context(&served.host), &issued.sealed_key).ok()?;
                Some([issued.chain_pem.as_bytes(), private.as_slice()].concat().into())
            }
        });
        by_pem.entry(pem.unwrap_or_default()).or_default().push(host.to_owned());
    }
    let certificates = by_pem.into_iter().map(|(pem, hosts)| GatewayCertificate {
        unissued: key.is_some() && pem.is_empty(),
        hosts,
        pem,
    });
    let challenges = view.list::<AcmeCertificate>("").filter_map(|order| {
        let challenge = order.challenge.as_ref().filter(|challenge| !challenge.token.is_empty())?;
        Some((format!("{}/{}", order.host, challenge.token), challenge.response.clone()))
    });
    GatewayTls {
        certificates: certificates.collect(),
        challenges: challenges.collect(),
        users: users(view, key),
    }
}

fn users(view: &State, key: Option<&DataKey>) -> Vec<GatewayUsers> {
    let mut used = BTreeSet::new();
    for service in view.list::<ServiceRecord>("") {
        let secrets = service.routes.iter().flat_map(|route| route.user_secrets());
        used.extend(secrets.map(|name| (service.namespace.as_str(), name)));
    }
    let read = |(namespace, name): (&str, &str)| GatewayUsers {
        namespace: namespace.to_owned(),
        secret: name.to_owned(),
        htpasswd: key.and_then(|key| open(view, key, secret(namespace, name))).unwrap_or_default(),
    };
    used.into_iter().map(read).collect()
}
