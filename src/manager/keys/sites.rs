//! The hosts that are routed with TLS, and the checks of the secrets that routes use.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model::{InvalidList, JobSpec, network::htpasswd, secret::DataKind};
use quorate_pki::{keyring::DataKey, site::SiteCertificate};
use quorate_state::{
    Rejection, State,
    pb::{AcmeCertificate, ServiceRecord},
    secret::DataId,
};
use quorate_wire::{
    common::HttpRoute,
    status::{ApiError, Reason},
};

/// Where a host's certificate comes from.
pub(crate) struct Site<'a> {
    pub(crate) service: &'a ServiceRecord,
    /// `None` means ACME.
    pub(crate) secret: Option<DataId<'a>>,
    route: &'a HttpRoute,
}

impl Site<'_> {
    /// The name of the certificate that is ordered for it, if it uses ACME.
    pub(crate) fn acme_name(&self, view: &State) -> Option<String> {
        self.route.acme.then(|| view.certificate_name(&self.service.namespace, self.route))
    }

    /// The record of that certificate's orders.
    pub(crate) fn ordered<'v>(&self, view: &'v State) -> Option<&'v AcmeCertificate> {
        view.get(&self.acme_name(view)?)
    }

    /// The ACME certificate that it is served with.
    pub(crate) fn served<'v>(&self, view: &'v State) -> Option<&'v AcmeCertificate> {
        view.served_certificate(&self.service.namespace, self.route).filter(|_| self.route.acme)
    }
}

/// The names of the certificates to order, each with a namespace that uses it.
pub(crate) fn acme_names(view: &State) -> BTreeMap<String, &str> {
    let all = sites(view).into_values();
    all.filter_map(|site| Some((site.acme_name(view)?, site.service.namespace.as_str()))).collect()
}

/// The sites by host. If several routes of a host name a certificate, the first one counts.
pub(crate) fn sites(view: &State) -> BTreeMap<&str, Site<'_>> {
    let mut sites = BTreeMap::new();
    for service in view.list::<ServiceRecord>("") {
        for route in service.routes.iter().filter(|route| route.acme || !route.tls_secret.is_empty()) {
            let secret = (!route.acme).then(|| secret(&service.namespace, &route.tls_secret));
            sites.entry(route.host.as_str()).or_insert(Site { service, secret, route });
        }
    }
    sites
}

pub(crate) fn secret<'a>(namespace: &'a str, name: &'a str) -> DataId<'a> {
    DataId { kind: DataKind::Secret, namespace, name }
}

/// The latest value of a secret.
pub(crate) fn open(view: &State, key: &DataKey, id: DataId<'_>) -> Option<Bytes> {
    let sealed = &id.version(view, None).ok()?.content.as_ref()?.data;
    key.open(&id.key(), sealed).ok().map(Bytes::from_owner)
}

/// Parses a certificate, or says why it cannot serve `host`.
pub(crate) fn certificate_for(host: &str, pem: &[u8]) -> Result<SiteCertificate, String> {
    let certificate = SiteCertificate::from_pem(pem).map_err(|error| error.to_string())?;
    if certificate.covers(host.trim_end_matches('.')) {
        return Ok(certificate);
    }
    Err(format!("the certificate's subject alternative names do not include {host}"))
}

/// Checks the secrets of a spec's routes, unless there is no key to open them. The state machine reports missing ones.
pub(crate) fn check_spec(
    view: &State,
    spec: &JobSpec,
    key: impl Fn() -> Option<DataKey>,
) -> Result<(), ApiError> {
    let mut problems = InvalidList::default();
    for (index, route) in spec.job_options.routes.iter().enumerate() {
        let ca = route.backend_tls.as_ref().map(|tls| tls.ca.as_str()).filter(|ca| !ca.is_empty());
        if let Some(Err(why)) = ca.map(quorate_pki::site::client_config) {
            problems.push(
                format!("routes[{index}].backendTls.ca"),
                format!("cannot read the certificates: {why}"),
            );
        }
        let Some(tls) = &route.tls else { continue };
        let id = secret(spec.namespace.as_str(), &tls.secret);
        let pem = key().and_then(|key| open(view, &key, id));
        if let Some(Err(why)) = pem.map(|pem| certificate_for(&route.host, &pem)) {
            problems.push(
                format!("routes[{index}].tls.secret"),
                format!("{id}: {why}; replace its value with quorate secret rotate"),
            );
        }
    }
    for (field, name) in spec.user_secrets() {
        let id = secret(spec.namespace.as_str(), name);
        let file = key().and_then(|key| open(view, &key, id));
        if let Some(Err(why)) = file.map(|file| htpasswd::parse(&file)) {
            problems.push(field, format!("{id}: {why}; replace its value with quorate secret rotate"));
        }
    }
    Ok(problems.into_result().map_err(Rejection::JobInvalid)?)
}

/// Checks that the new value of a secret can serve the routes that use it, except those of the jobs that are `skipped`.
pub(crate) fn check_rotation(
    view: &State,
    id: DataId<'_>,
    value: &[u8],
    skipped: impl Fn(&str) -> bool,
) -> Result<(), ApiError> {
    let services = view.list::<ServiceRecord>(&format!("{}/", id.namespace));
    for service in services.filter(|service| id.kind == DataKind::Secret && !skipped(&service.name)) {
        let refuse = |why: String| {
            let message = format!("a route of job {} cannot take the new value: {why}", service.name);
            ApiError::new(Reason::ArgumentInvalid, message)
        };
        for route in service.routes.iter().filter(|route| !route.acme && route.tls_secret == id.name) {
            certificate_for(&route.host, value).map_err(refuse)?;
        }
        if service.routes.iter().flat_map(|route| route.user_secrets()).any(|name| name == id.name) {
            htpasswd::parse(value).map_err(refuse)?;
        }
    }
    Ok(())
}

/// The context with which a host's ACME key is sealed.
pub(crate) fn key_context(host: &str) -> String {
    format!("acme/key/{host}")
}
