//! What metrics and alerts report of each routed host's certificate.

use std::collections::BTreeMap;

use quorate_base::Timestamp;
use quorate_pki::{keyring::DataKey, site::SiteCertificate};
use quorate_state::{State, secret::DataId};
use quorate_telemetry::certificate_metrics::HostCertificate;

use super::sites::{Site, open, sites};

/// Without `key`, the validity of certificates in secrets is unknown.
pub(crate) fn host_certificates(view: &State, key: Option<&DataKey>) -> Vec<HostCertificate> {
    // Many hosts may share a wildcard certificate.
    let mut by_secret = BTreeMap::new();
    let mut validity_of = |id: DataId<'_>| {
        let parse = || {
            let leaf = SiteCertificate::from_pem(&open(view, key?, id)?).ok()?.leaf;
            Some((leaf.not_before, leaf.not_after))
        };
        *by_secret.entry(id.key()).or_insert_with(parse)
    };
    let describe = |(host, site): (&str, Site<'_>)| {
        let ordered = site.ordered(view);
        let issued = site.served(view).and_then(|stored| stored.issued.as_ref());
        let by_acme = issued
            .map(|one| (Timestamp::from_millis(one.not_before_ms), Timestamp::from_millis(one.not_after_ms)));
        HostCertificate {
            namespace: site.service.namespace.clone(),
            host: if host.is_empty() { "*" } else { host }.to_owned(),
            is_acme: site.secret.is_none(),
            validity: site.secret.map_or(by_acme, &mut validity_of),
            failed_orders: ordered.map_or(0, |stored| stored.failures),
        }
    };
    sites(view).into_iter().map(describe).collect()
}
