//! Which certificate serves a route. Each certificate has one name: a host, or a wildcard.

use quorate_proto::common::HttpRoute;

use crate::{State, pb::AcmeCertificate};

impl State {
    /// The name of the certificate that is ordered for an ACME route. A route that asks for a wildcard gets a
    /// certificate of its own while its namespace lacks the zone.
    #[must_use]
    pub fn certificate_name(&self, namespace: &str, route: &HttpRoute) -> String {
        match route.host.split_once('.') {
            Some((_, parent)) if route.acme_wildcard && self.granted_zone(namespace, parent).is_some() => {
                format!("*.{parent}")
            }
            _ => route.host.clone(),
        }
    }

    /// The issued certificate of an ACME route. A host keeps its own until the wildcard is issued.
    #[must_use]
    pub fn served_certificate(&self, namespace: &str, route: &HttpRoute) -> Option<&AcmeCertificate> {
        let issued = |name: &str| self.get::<AcmeCertificate>(name).filter(|one| one.issued.is_some());
        issued(&self.certificate_name(namespace, route)).or_else(|| issued(&route.host))
    }

    /// Why `namespace` cannot order a certificate of this name.
    #[must_use]
    pub fn wildcard_problem(&self, namespace: &str, name: &str) -> Option<String> {
        let domain =
            name.strip_prefix("*.").filter(|domain| self.granted_zone(namespace, domain).is_none())?;
        let zone = self.zone_of(domain).map_or(domain, |zone| zone.name.as_str());
        Some(format!(
            "a wildcard certificate needs a DNS zone: have an admin run quorate gateway dns set {zone} --grant {namespace}"
        ))
    }
}
