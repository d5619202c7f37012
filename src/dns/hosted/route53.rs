//! Lists the hosted zones of an AWS account.

use dns_update::{
    Error, Result,
    crypto::{hmac_sha256, sha256_digest},
    http::HttpClientBuilder,
    providers::route53::Route53Config,
};
use quorate_base::{Clock, Timestamp};
use serde::Deserialize;

use super::{directory::ListedZone, query_value};

const HOST: &str = "route53.amazonaws.com";
const PATH: &str = "/2013-04-01/hostedzonesbyname";
/// What follows the date in the scope of a signature. The service is global, and is signed for this region.
const SCOPE: &str = "us-east-1/route53/aws4_request";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    hosted_zones: HostedZones,
    #[serde(rename = "NextDNSName")]
    next_name: Option<String>,
    next_hosted_zone_id: Option<String>,
}

#[derive(Deserialize)]
struct HostedZones {
    #[serde(rename = "HostedZone", default)]
    all: Vec<HostedZone>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostedZone {
    id: String,
    name: String,
    #[serde(default)]
    config: Config,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Config {
    private_zone: bool,
}

pub(super) async fn zones(config: &Route53Config) -> Result<Vec<ListedZone>> {
    let http = HttpClientBuilder::new().build();
    let mut query = String::new();
    let mut zones = Vec::new();
    loop {
        let mut request = http.get(format!("https://{HOST}{PATH}?{query}").trim_end_matches('?'));
        for (name, value) in signed_headers(config, &query, Clock::system().now()) {
            request = request.with_header(name, value);
        }
        let page: Page = quick_xml::de::from_str(&request.send_raw().await?)
            .map_err(|error| Error::Parse(format!("invalid list of hosted zones: {error}")))?;
        zones.extend(page.hosted_zones.all.into_iter().map(|zone| ListedZone {
            id: zone.id,
            domain: zone.name,
            is_private: zone.config.private_zone,
        }));
        let Some((name, id)) = page.next_name.zip(page.next_hosted_zone_id) else { return Ok(zones) };
        query = format!("dnsname={}&hostedzoneid={}", query_value(&name), query_value(&id));
    }
}

/// The headers of a GET under Signature Version 4. The parameters of `query` must be sorted.
fn signed_headers(config: &Route53Config, query: &str, now: Timestamp) -> Vec<(&'static str, String)> {
    let time = now.to_string().replace(['-', ':'], "");
    let time = format!("{}Z", time.split('.').next().unwrap_or_default());
    let scope = format!("{}/{SCOPE}", time.split('T').next().unwrap_or_default());
    let mut headers = vec![("host", HOST.to_owned()), ("x-amz-date", time.clone())];
    headers.extend(config.session_token.clone().map(|token| ("x-amz-security-token", token)));

    let names = Vec::from_iter(headers.iter().map(|(name, _)| *name)).join(";");
    let lines = Vec::from_iter(headers.iter().map(|(name, value)| format!("{name}:{value}"))).join("\n");
    let request = format!("GET\n{PATH}\n{query}\n{lines}\n\n{names}\n{}", hex(&sha256_digest(b"")));
    let statement = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hex(&sha256_digest(request.as_bytes())));
    let secret = format!("AWS4{}", config.secret_access_key).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| hmac_sha256(&key, part.as_bytes()));
    let signature = hex(&hmac_sha256(&key, statement.as_bytes()));

    let credential = format!("{}/{scope}", config.access_key_id);
    let authorization =
        format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}");
    headers.push(("authorization", authorization));
    headers
}

fn hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected value is botocore's.
    #[test]
    fn a_request_is_signed_as_by_the_aws_sdk() {
        let config = Route53Config {
            access_key_id: "id".into(),
            secret_access_key: "secret".into(),
            session_token: Some("session".into()),
            hosted_zone_id: None,
            region: None,
            private_zone_only: None,
            endpoint: None,
        };
        let now = Timestamp::from_millis(1_700_000_000_123);
        let (_, authorization) =
            signed_headers(&config, "dnsname=shop.test.&hostedzoneid=Z1", now).pop().unwrap();
        assert_eq!(
            authorization,
            "AWS4-HMAC-SHA256 Credential=id/20231114/us-east-1/route53/aws4_request, \
             SignedHeaders=host;x-amz-date;x-amz-security-token, \
             Signature=ca8cd005366eb2c80799eb03aaf3f3013913287e8eca6feb01a3aba4b8c9de2d"
        );
    }
}
