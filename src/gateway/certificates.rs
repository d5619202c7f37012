//! The certificates by server name, and the responses to ACME challenges.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use quorate_base::sync::lock;
use quorate_pki::site::SiteCertificate;
use quorate_proto::agent::GatewayTls;
use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tracing::warn;

/// The value for a host: by its exact name, else by a wildcard, else the default.
fn by_host<'a, T>(values: &'a BTreeMap<String, T>, host: &str) -> Option<&'a T> {
    let wildcard = || values.get(&["*.", host.split_once('.')?.1].concat());
    values.get(host).or_else(wildcard).or_else(|| values.get(""))
}

#[derive(Default)]
pub(crate) struct Certificates {
    /// Each with the PEM that it was parsed from.
    hosts: Mutex<BTreeMap<String, (Bytes, Arc<CertifiedKey>)>>,
    challenges: Mutex<BTreeMap<String, String>>,
}

impl Certificates {
    /// A host keeps its certificate if the new one is withheld or unusable.
    pub(crate) fn replace(&self, tls: &GatewayTls) {
        let old = lock(&self.hosts).clone();
        let mut new = BTreeMap::new();
        for certificate in &tls.certificates {
            let hosts = &certificate.hosts;
            let pem = &certificate.pem;
            let parse = || {
                let parsed = (!pem.is_empty()).then(|| SiteCertificate::from_pem(pem))?;
                let parsed =
                    parsed.inspect_err(|error| warn!(?hosts, %error, "ignoring a certificate")).ok()?;
                // A copy, since the original would keep its whole message in memory.
                Some((Bytes::copy_from_slice(pem), parsed.key))
            };
            let known = hosts.iter().filter_map(|host| old.get(host)).find(|(source, _)| source == pem);
            let parsed = known.cloned().or_else(parse);
            new.extend(
                hosts
                    .iter()
                    .filter_map(|host| Some((host.clone(), parsed.as_ref().or(old.get(host))?.clone()))),
            );
        }
        *lock(&self.hosts) = new;
        lock(&self.challenges).clone_from(&tls.challenges);
    }

    pub(crate) fn challenge(&self, host: &str, token: &str) -> Option<String> {
        lock(&self.challenges).get(&format!("{host}/{token}")).cloned()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default().trim_end_matches('.');
        by_host(&lock(&self.hosts), name).map(|(_, key)| key.clone())
    }
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(lock(&self.hosts).keys()).finish()
    }
}
