//! The providers, and the variables that each needs.

use std::time::Duration;

use dns_update::{
    DnsUpdater,
    providers::{
        azuredns::{AzureDnsConfig, AzureEnvironment},
        google_cloud_dns::GoogleCloudDnsConfig,
        ovh::OvhEndpoint,
        route53::Route53Config,
    },
};

use crate::{Error, Limits, credentials::Credentials, hosted::Api, propagation, rfc2136::Primary};

pub(crate) enum Backend {
    Rfc2136(Primary),
    Hosted(Api),
}

type Open = fn(&Credentials) -> Result<Backend, Error>;

/// A kind of DNS server or service.
#[derive(Debug)]
pub struct Provider {
    /// Its name.
    pub name: &'static str,
    /// A short TTL that it accepts, in seconds.
    pub default_ttl: u32,
    /// How much may be asked of it.
    pub limits: Limits,
    /// How long its name servers may take to serve a new record.
    pub(crate) propagation: Duration,
    pub(crate) open: Open,
}

const fn provider(name: &'static str, default_ttl: u32, open: Open) -> Provider {
    Provider { name, default_ttl, limits: Limits::HOSTED, propagation: propagation::USUAL_WAIT, open }
}

const PROVIDERS: &[Provider] = &[
    provider("rfc2136", 30, |c| Primary::new(c).map(Backend::Rfc2136)).limited(Limits::OWN_SERVER),
    provider("azuredns", 30, azure),
    provider("cloudflare", 60, |c| Api::cloudflare(&c.get("CF_DNS_API_TOKEN")?).map(Backend::Hosted)),
    provider("desec", 3600, |c| hosted(DnsUpdater::new_desec(c.get("DESEC_TOKEN")?, None)))
        .limited(Limits::DESEC),
    provider("digitalocean", 30, |c| hosted(DnsUpdater::new_digitalocean(c.get("DO_AUTH_TOKEN")?, None))),
    provider("gandiv5", 300, |c| {
        hosted(DnsUpdater::new_gandiv5(c.get("GANDIV5_PERSONAL_ACCESS_TOKEN")?, None))
    })
    .slow(20),
    provider("gcloud", 30, google),
    provider("godaddy", 600, |c| {
        hosted(DnsUpdater::new_godaddy(c.get("GODADDY_API_KEY")?, c.get("GODADDY_API_SECRET")?, None))
    }),
    provider("hetzner", 60, |c| hosted(DnsUpdater::new_hetzner(c.get("HETZNER_API_TOKEN")?, None))),
    provider("ionos", 300, |c| hosted(DnsUpdater::new_ionos(c.get("IONOS_API_KEY")?, None))).slow(15),
    provider("linode", 300, |c| hosted(DnsUpdater::new_linode(c.get("LINODE_TOKEN")?, None))),
    provider("ovh", 60, ovh),
    provider("pdns", 30, powerdns).limited(Limits::OWN_SERVER),
    provider("porkbun", 600, |c| {
        hosted(DnsUpdater::new_porkbun(c.get("PORKBUN_API_KEY")?, c.get("PORKBUN_SECRET_API_KEY")?, None))
    })
    .slow(10),
    provider("route53", 30, route53),
    provider("scaleway", 60, |c| hosted(DnsUpdater::new_scaleway(c.get("SCW_SECRET_KEY")?, None))),
    provider("vultr", 120, |c| hosted(DnsUpdater::new_vultr(c.get("VULTR_API_KEY")?, None))),
];

impl Provider {
    const fn limited(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// For name servers that are known to lag by up to this long.
    const fn slow(self, minutes: u64) -> Self {
        Self { propagation: Duration::from_mins(minutes), ..self }
    }

    /// Finds a provider. Matching is case-insensitive.
    ///
    /// # Errors
    /// There is none of that name. The error lists them.
    pub fn named(name: &str) -> Result<&'static Self, Error> {
        PROVIDERS.iter().find(|one| one.name.eq_ignore_ascii_case(name.trim())).ok_or_else(|| {
            let names = Vec::from_iter(PROVIDERS.iter().map(|one| one.name));
            Error(format!("must be one of {}", names.join(", ")))
        })
    }
}

fn hosted(updater: dns_update::Result<DnsUpdater>) -> Result<Backend, Error> {
    Ok(Backend::Hosted(Api::new(updater.map_err(Error::of)?)))
}

fn azure(credentials: &Credentials) -> Result<Backend, Error> {
    hosted(DnsUpdater::new_azuredns(AzureDnsConfig {
        tenant_id: credentials.get("AZURE_TENANT_ID")?,
        client_id: credentials.get("AZURE_CLIENT_ID")?,
        client_secret: credentials.get("AZURE_CLIENT_SECRET")?,
        subscription_id: credentials.get("AZURE_SUBSCRIPTION_ID")?,
        resource_group: credentials.get("AZURE_RESOURCE_GROUP")?,
        environment: AzureEnvironment::Public,
        request_timeout: None,
    }))
}

fn google(credentials: &Credentials) -> Result<Backend, Error> {
    let key: serde_json::Value = serde_json::from_str(credentials.text()).unwrap_or_default();
    let project = key.get("project_id").and_then(serde_json::Value::as_str);
    let project = project.ok_or_else(|| Error::of("must be the JSON key of a service account"))?;
    Ok(Backend::Hosted(Api::google(GoogleCloudDnsConfig {
        service_account_json: credentials.text().to_owned(),
        project_id: project.to_owned(),
        managed_zone: None,
        private_zone: false,
        impersonate_service_account: None,
        request_timeout: None,
    })))
}

fn ovh(credentials: &Credentials) -> Result<Backend, Error> {
    let endpoint = credentials.get("OVH_ENDPOINT")?.to_ascii_lowercase().parse::<OvhEndpoint>();
    hosted(DnsUpdater::new_ovh(
        credentials.get("OVH_APPLICATION_KEY")?,
        credentials.get("OVH_APPLICATION_SECRET")?,
        credentials.get("OVH_CONSUMER_KEY")?,
        endpoint.map_err(|_| Error::of("OVH_ENDPOINT must be ovh-eu, ovh-ca or ovh-us"))?,
        None,
    ))
}

fn powerdns(credentials: &Credentials) -> Result<Backend, Error> {
    let url = credentials.get("PDNS_API_URL")?;
    let has_scheme = url.starts_with("http://") || url.starts_with("https://");
    if !has_scheme || url.contains('@') {
        return Err(Error::of("PDNS_API_URL must be an http:// or https:// URL without a user"));
    }
    let server = credentials.optional("PDNS_SERVER_NAME")?;
    hosted(DnsUpdater::new_pdns(credentials.get("PDNS_API_KEY")?, Some(url), server, None))
}

fn route53(credentials: &Credentials) -> Result<Backend, Error> {
    Ok(Backend::Hosted(Api::route53(Route53Config {
        access_key_id: credentials.get("AWS_ACCESS_KEY_ID")?,
        secret_access_key: credentials.get("AWS_SECRET_ACCESS_KEY")?,
        session_token: credentials.optional("AWS_SESSION_TOKEN")?,
        hosted_zone_id: credentials.optional("AWS_HOSTED_ZONE_ID")?,
        region: None,
        private_zone_only: None,
        endpoint: None,
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opening a provider sends nothing.
    #[test]
    fn each_provider_opens_with_the_variables_that_the_manual_lists() {
        let manual = include_str!("../../docs/reference/dns.md");
        for provider in PROVIDERS {
            let name = provider.name;
            let row = manual.lines().rfind(|line| line.starts_with(&format!("| `{name}` |"))).expect(name);
            assert!(row.ends_with(&format!("| {} s |", provider.default_ttl)), "{row}");
            let minutes = provider.propagation.as_secs() / 60;
            let is_slow = provider.propagation > propagation::USUAL_WAIT;
            assert_eq!(row.contains(&format!("up to {minutes} minutes")), is_slow, "{row}");
            let line = |variable: &str| match variable {
                "OVH_ENDPOINT" => format!("{variable}=ovh-eu\n"),
                "PDNS_API_URL" => format!("{variable}=http://127.0.0.1:9\n"),
                "RFC2136_TSIG_ALGORITHM" => format!("{variable}=HMAC-SHA512.\n"),
                _ => format!("{variable}=abcd\n"),
            };
            let text: String = match name {
                "gcloud" => r#"{"project_id": "shop"}"#.to_owned(),
                _ => row.split('`').map(line).collect(),
            };
            assert_eq!((provider.open)(&Credentials::new(&text)).err(), None, "{name}");
            assert!((provider.open)(&Credentials::new("")).is_err(), "{name}");
        }
    }
}
