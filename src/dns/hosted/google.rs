//! Lists the managed zones of a Google Cloud project.

use dns_update::{
    Error, Result,
    http::HttpClientBuilder,
    jwt::{ServiceAccount, create_jwt, exchange_jwt_for_token},
    providers::google_cloud_dns::GoogleCloudDnsConfig,
};
use serde::Deserialize;

use super::{directory::ListedZone, query_value};

const SCOPE: &str = "https://www.googleapis.com/auth/ndev.clouddns.readwrite";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    #[serde(default)]
    managed_zones: Vec<ManagedZone>,
    #[serde(default)]
    next_page_token: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManagedZone {
    name: String,
    dns_name: String,
    #[serde(default)]
    visibility: String,
}

pub(super) async fn zones(config: &GoogleCloudDnsConfig) -> Result<Vec<ListedZone>> {
    let token = access_token(&config.service_account_json).await?;
    let http = HttpClientBuilder::new().with_header("authorization", format!("Bearer {token}")).build();
    let first = format!("https://dns.googleapis.com/dns/v1/projects/{}/managedZones", config.project_id);
    let mut url = first.clone();
    let mut zones = Vec::new();
    loop {
        let page: Page = http.get(url).send().await?;
        zones.extend(page.managed_zones.into_iter().map(|zone| ListedZone {
            id: zone.name,
            domain: zone.dns_name,
            is_private: zone.visibility.eq_ignore_ascii_case("private"),
        }));
        if page.next_page_token.is_empty() {
            return Ok(zones);
        }
        url = format!("{first}?pageToken={}", query_value(&page.next_page_token));
    }
}

async fn access_token(key: &str) -> Result<String> {
    // The parser's own error could quote the key.
    let account: ServiceAccount = serde_json::from_str(key)
        .map_err(|_| Error::Parse("the key needs client_email, private_key and token_uri".to_owned()))?;
    let assertion =
        create_jwt(&account, SCOPE).map_err(|error| Error::Parse(format!("invalid private_key: {error}")))?;
    let token = exchange_jwt_for_token(&account.token_uri, &assertion).await;
    token.map_err(|error| Error::Api(format!("cannot get an access token: {error}")))
}
