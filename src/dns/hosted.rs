//! A provider's API. The library's `set_rrset` is not used: for several providers it deletes before it adds.

pub(crate) mod accounts;
mod cloudflare;
mod directory;
mod google;
mod route53;

use std::{net::IpAddr, sync::Arc};

use dns_update::{
    DnsRecord, DnsRecordType, DnsUpdater,
    providers::{google_cloud_dns::GoogleCloudDnsConfig, route53::Route53Config},
};
use futures::{FutureExt as _, future::BoxFuture};

use self::{
    cloudflare::Proxy,
    directory::{Account, Directory},
};
use crate::{
    Error,
    record::{Change, Kind, Record, Value},
};

/// Its futures are boxed, so that the code of every provider is compiled in this crate and not in its users.
pub(crate) struct Api(Box<Access>);

enum Access {
    Plain(Arc<DnsUpdater>),
    Cloudflare(Arc<DnsUpdater>, Proxy),
    /// The account may have a private and a public zone of one name.
    ByZone(Box<Directory>),
}

impl Api {
    pub(crate) fn new(updater: DnsUpdater) -> Self {
        Self(Box::new(Access::Plain(Arc::new(updater))))
    }

    pub(crate) fn cloudflare(token: &str) -> Result<Self, Error> {
        let updater = DnsUpdater::new_cloudflare(token, None).map_err(Error::of)?;
        Ok(Self(Box::new(Access::Cloudflare(Arc::new(updater), Proxy::new(token)))))
    }

    pub(crate) fn google(config: GoogleCloudDnsConfig) -> Self {
        Self::by_zone(Account::Google(config))
    }

    pub(crate) fn route53(config: Route53Config) -> Self {
        Self::by_zone(Account::Route53(config))
    }

    fn by_zone(account: Account) -> Self {
        Self(Box::new(Access::ByZone(Box::new(Directory::new(account)))))
    }

    /// The values of a record set, as text.
    #[inline(never)]
    pub(crate) fn list<'a>(
        &'a self,
        origin: &'a str,
        name: &'a str,
        kind: Kind,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        let listing = async move {
            let client = self.client(origin, name).await.map_err(explain)?;
            let records = list(&client, origin, name, record_type(kind)).await.map_err(explain)?;
            Ok(records.iter().filter_map(text).collect())
        };
        listing.boxed()
    }

    #[inline(never)]
    pub(crate) fn apply<'a>(
        &'a self,
        origin: &'a str,
        change: &'a Change,
        ttl: u32,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let apply = async move {
            for set in record_sets(&change.add) {
                self.add(origin, set, ttl).await.map_err(explain)?;
            }
            for set in record_sets(&change.remove) {
                self.remove(origin, set).await.map_err(explain)?;
            }
            Ok(())
        };
        apply.boxed()
    }

    async fn client(&self, origin: &str, name: &str) -> dns_update::Result<Arc<DnsUpdater>> {
        match &*self.0 {
            Access::Plain(client) | Access::Cloudflare(client, _) => Ok(client.clone()),
            Access::ByZone(directory) => directory.client(origin, name).boxed().await,
        }
    }

    async fn add(&self, origin: &str, set: RecordSet, ttl: u32) -> dns_update::Result<()> {
        if let Access::Cloudflare(_, proxy) = &*self.0
            && set.kind != DnsRecordType::TXT
            && proxy.add_if_proxied(origin, &set).boxed().await?
        {
            return Ok(());
        }
        let client = self.client(origin, &set.name).await?;
        let name = spelling(&client, &set.name);
        client.add_to_rrset(name, set.kind, ttl, set.values, origin.to_owned()).boxed().await
    }

    async fn remove(&self, origin: &str, set: RecordSet) -> dns_update::Result<()> {
        let client = self.client(origin, &set.name).await?;
        if set.kind != DnsRecordType::TXT {
            return remove(&client, origin, &set, set.values.clone()).await;
        }
        // The library removes only the first exact match, and a provider may have put the text in quotes, as OVH does.
        let unwanted = Vec::from_iter(set.values.iter().map(text));
        for stored in list(&client, origin, &set.name, set.kind).await? {
            if unwanted.contains(&text(&stored)) {
                remove(&client, origin, &set, vec![stored]).await?;
            }
        }
        Ok(())
    }
}

#[inline(never)]
fn list<'a>(
    client: &'a DnsUpdater,
    origin: &str,
    name: &str,
    kind: DnsRecordType,
) -> BoxFuture<'a, dns_update::Result<Vec<DnsRecord>>> {
    client.list_rrset(spelling(client, name), kind, origin.to_owned()).boxed()
}

#[inline(never)]
fn remove<'a>(
    client: &'a DnsUpdater,
    origin: &str,
    set: &RecordSet,
    values: Vec<DnsRecord>,
) -> BoxFuture<'a, dns_update::Result<()>> {
    client.remove_from_rrset(spelling(client, &set.name), set.kind, values, origin.to_owned()).boxed()
}

/// Groups adjacent records, which keeps their order.
fn record_sets(records: &[Record]) -> Vec<RecordSet> {
    let groups = records.chunk_by(|a, b| a.name == b.name && a.kind() == b.kind());
    let sets = groups.filter_map(|group| {
        let first = group.first()?;
        let values = group.iter().map(value).collect();
        Some(RecordSet { name: first.name.clone(), kind: record_type(first.kind()), values })
    });
    sets.collect()
}

/// Route 53 lists an asterisk as its octal escape, and the library compares names literally.
fn spelling(client: &DnsUpdater, name: &str) -> String {
    if matches!(client, DnsUpdater::Route53(_)) { name.replace('*', r"\052") } else { name.to_owned() }
}

struct RecordSet {
    name: String,
    kind: DnsRecordType,
    values: Vec<DnsRecord>,
}

fn record_type(kind: Kind) -> DnsRecordType {
    match kind {
        Kind::A => DnsRecordType::A,
        Kind::Aaaa => DnsRecordType::AAAA,
        Kind::Cname => DnsRecordType::CNAME,
        Kind::Txt => DnsRecordType::TXT,
    }
}

fn value(record: &Record) -> DnsRecord {
    match &record.value {
        Value::Address(IpAddr::V4(address)) => DnsRecord::A(*address),
        Value::Address(IpAddr::V6(address)) => DnsRecord::AAAA(*address),
        Value::Text(text) => DnsRecord::TXT(text.clone()),
    }
}

fn text(record: &DnsRecord) -> Option<String> {
    match record {
        DnsRecord::A(address) => Some(address.to_string()),
        DnsRecord::AAAA(address) => Some(address.to_string()),
        DnsRecord::CNAME(text) | DnsRecord::TXT(text) => Some(text.trim_matches('"').to_owned()),
        _ => None,
    }
}

/// Escapes all but the unreserved characters of RFC 3986.
fn query_value(text: &str) -> String {
    let escape = |byte: u8| {
        let is_unreserved = byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        if is_unreserved { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    text.bytes().map(escape).collect()
}

fn explain(error: dns_update::Error) -> Error {
    match error {
        dns_update::Error::Unauthorized => {
            Error::of("the provider refused the credentials: check the key or token")
        }
        dns_update::Error::NotFound => Error::of("the provider does not have the zone: check its name"),
        // The library requires a TTL of every record set in a listing, and an alias has none.
        dns_update::Error::Api(text) if text == "XML parsing error: missing field `TTL`" => Error::of(
            "Route 53 zones with alias records are not supported: delegate a subdomain to a zone without them",
        ),
        other => Error(format!("the request to the provider failed: {other}")),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    const LISTING_WITH_ALIAS: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n\
        <ListResourceRecordSetsResponse><ResourceRecordSets><ResourceRecordSet>\
        <Name>www.example.test.</Name><Type>A</Type><AliasTarget><DNSName>cdn.test.</DNSName></AliasTarget>\
        </ResourceRecordSet></ResourceRecordSets><IsTruncated>false</IsTruncated><MaxItems>300</MaxItems>\
        </ListResourceRecordSetsResponse>";

    async fn respond_once(listener: TcpListener) {
        let (mut stream, _) = listener.accept().await.unwrap();
        let (reader, mut writer) = stream.split();
        let mut request = BufReader::new(reader).lines();
        while request.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
        writer.write_all(LISTING_WITH_ALIAS.as_bytes()).await.unwrap();
    }

    #[tokio::test]
    async fn an_alias_in_route_53_is_named_as_the_cause() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = Route53Config {
            access_key_id: "id".into(),
            secret_access_key: "secret".into(),
            session_token: None,
            hosted_zone_id: Some("Z1".into()),
            region: None,
            private_zone_only: None,
            endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        };
        let api = Api::route53(config);
        let server = respond_once(listener).map(Ok::<(), Error>);
        let listing = api.list("example.test", "shop.example.test", Kind::A);
        let error = futures::future::try_join(server, listing).await.unwrap_err();
        assert!(error.to_string().contains("alias records"), "{error}");
    }
}
