//! Keeps a host behind Cloudflare's proxy. That is a property of each record, and the library always turns it off, which
//! would publish the nodes' addresses.

use dns_update::{
    Error, Result,
    http::{HttpClient, HttpClientBuilder},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;

use super::{RecordSet, query_value, text};

const ZONES: &str = "https://api.cloudflare.com/client/v4/zones";
const RETRIES: u32 = 3;
/// Stands for "automatic", the only TTL of a proxied record.
const AUTOMATIC_TTL: u32 = 1;

#[derive(Deserialize)]
struct Response<T> {
    result: T,
}

#[derive(Deserialize)]
struct Zone {
    id: String,
}

#[derive(Deserialize)]
struct Record {
    content: String,
    #[serde(default)]
    proxied: bool,
}

pub(super) struct Proxy(HttpClient);

impl Proxy {
    pub(super) fn new(token: &str) -> Self {
        Self(HttpClientBuilder::new().with_header("authorization", format!("Bearer {token}")).build())
    }

    /// Adds the addresses as proxied records if the host has such a record. Returns whether it has.
    pub(super) async fn add_if_proxied(&self, origin: &str, set: &RecordSet) -> Result<bool> {
        let url = format!("{ZONES}/{}/dns_records", self.zone_id(origin).await?);
        let mut existing = Vec::<Record>::new();
        for kind in ["A", "AAAA"] {
            existing.extend(self.list(format!("{url}?name={}&type={kind}", query_value(&set.name))).await?);
        }
        if !existing.iter().any(|record| record.proxied) {
            return Ok(false);
        }
        let mut missing = Vec::from_iter(set.values.iter().filter_map(text));
        missing.retain(|address| existing.iter().all(|record| record.content != *address));
        for address in missing {
            let record = json!({
                "name": set.name,
                "type": set.kind.as_str(),
                "content": address,
                "ttl": AUTOMATIC_TTL,
                "proxied": true,
            });
            self.0.post(&url).with_body(record)?.send_with_retry::<serde_json::Value>(RETRIES).await?;
        }
        Ok(true)
    }

    /// Like the library, it takes the closest zone that contains `origin`.
    async fn zone_id(&self, origin: &str) -> Result<String> {
        let mut domain = origin;
        while let Some((_, parent)) = domain.split_once('.') {
            let zones: Vec<Zone> = self.list(format!("{ZONES}?name={}", query_value(domain))).await?;
            if let Some(zone) = zones.into_iter().next() {
                return Ok(zone.id);
            }
            domain = parent;
        }
        Err(Error::NotFound)
    }

    async fn list<T: DeserializeOwned>(&self, url: String) -> Result<Vec<T>> {
        Ok(self.0.get(url).send_with_retry::<Response<Vec<T>>>(RETRIES).await?.result)
    }
}
