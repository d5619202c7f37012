//! Makes each provider's client from the variables that it needs.

use dns_update::{
    DnsUpdater,
    providers::{
        azuredns::{AzureDnsConfig, AzureEnvironment},
        google_cloud_dns::GoogleCloudDnsConfig,
        ovh::OvhEndpoint,
        route53::Route53Config,
    },
};

use super::Api;
use crate::{Error, credentials::Credentials};

fn plain(updater: dns_update::Result<DnsUpdater>) -> Result<Api, Error> {
    updater.map(Api::new).map_err(Error::of)
}

pub(crate) fn azure(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_azuredns(AzureDnsConfig {
        tenant_id: credentials.get("AZURE_TENANT_ID")?,
        client_id: credentials.get("AZURE_CLIENT_ID")?,
        client_secret: credentials.get("AZURE_CLIENT_SECRET")?,
        subscription_id: credentials.get("AZURE_SUBSCRIPTION_ID")?,
        resource_group: credentials.get("AZURE_RESOURCE_GROUP")?,
        environment: AzureEnvironment::Public,
        request_timeout: None,
    }))
}

pub(crate) fn google(credentials: &Credentials) -> Result<Api, Error> {
    let key: serde_json::Value = serde_json::from_str(credentials.text()).unwrap_or_default();
    let project = key.get("project_id").and_then(serde_json::Value::as_str);
    let project = project.ok_or_else(|| Error::of("must be the JSON key of a service account"))?;
    Ok(Api::google(GoogleCloudDnsConfig {
        service_account_json: credentials.text().to_owned(),
        project_id: project.to_owned(),
        managed_zone: None,
        private_zone: false,
        impersonate_service_account: None,
        request_timeout: None,
    }))
}

pub(crate) fn ovh(credentials: &Credentials) -> Result<Api, Error> {
    let endpoint = credentials.get("OVH_ENDPOINT")?.to_ascii_lowercase().parse::<OvhEndpoint>();
    plain(DnsUpdater::new_ovh(
        credentials.get("OVH_APPLICATION_KEY")?,
        credentials.get("OVH_APPLICATION_SECRET")?,
        credentials.get("OVH_CONSUMER_KEY")?,
        endpoint.map_err(|_| Error::of("OVH_ENDPOINT must be ovh-eu, ovh-ca or ovh-us"))?,
        None,
    ))
}

pub(crate) fn powerdns(credentials: &Credentials) -> Result<Api, Error> {
    let url = credentials.get("PDNS_API_URL")?;
    let has_scheme = url.starts_with("http://") || url.starts_with("https://");
    if !has_scheme || url.contains('@') {
        return Err(Error::of("PDNS_API_URL must be an http:// or https:// URL without a user"));
    }
    let server = credentials.optional("PDNS_SERVER_NAME")?;
    plain(DnsUpdater::new_pdns(credentials.get("PDNS_API_KEY")?, Some(url), server, None))
}

pub(crate) fn route53(credentials: &Credentials) -> Result<Api, Error> {
    Ok(Api::route53(Route53Config {
        access_key_id: credentials.get("AWS_ACCESS_KEY_ID")?,
        secret_access_key: credentials.get("AWS_SECRET_ACCESS_KEY")?,
        session_token: credentials.optional("AWS_SESSION_TOKEN")?,
        hosted_zone_id: credentials.optional("AWS_HOSTED_ZONE_ID")?,
        region: None,
        private_zone_only: None,
        endpoint: None,
    }))
}

pub(crate) fn cloudflare(credentials: &Credentials) -> Result<Api, Error> {
    Api::cloudflare(&credentials.get("CF_DNS_API_TOKEN")?)
}

pub(crate) fn desec(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_desec(credentials.get("DESEC_TOKEN")?, None))
}

pub(crate) fn digitalocean(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_digitalocean(credentials.get("DO_AUTH_TOKEN")?, None))
}

pub(crate) fn gandiv5(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_gandiv5(credentials.get("GANDIV5_PERSONAL_ACCESS_TOKEN")?, None))
}

pub(crate) fn godaddy(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_godaddy(
        credentials.get("GODADDY_API_KEY")?,
        credentials.get("GODADDY_API_SECRET")?,
        None,
    ))
}

pub(crate) fn hetzner(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_hetzner(credentials.get("HETZNER_API_TOKEN")?, None))
}

pub(crate) fn ionos(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_ionos(credentials.get("IONOS_API_KEY")?, None))
}

pub(crate) fn linode(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_linode(credentials.get("LINODE_TOKEN")?, None))
}

pub(crate) fn porkbun(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_porkbun(
        credentials.get("PORKBUN_API_KEY")?,
        credentials.get("PORKBUN_SECRET_API_KEY")?,
        None,
    ))
}

pub(crate) fn scaleway(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_scaleway(credentials.get("SCW_SECRET_KEY")?, None))
}

pub(crate) fn vultr(credentials: &Credentials) -> Result<Api, Error> {
    plain(DnsUpdater::new_vultr(credentials.get("VULTR_API_KEY")?, None))
}
