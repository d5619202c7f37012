//! A provider's API. The library's `set_rrset` is not used: for several providers it deletes before it adds.

use std::net::IpAddr;

use dns_update::{DnsRecord, DnsRecordType, DnsUpdater};
use futures::{FutureExt as _, future::BoxFuture};

use crate::{
    Error,
    record::{Change, Kind, Record, Value},
};

/// Its futures are boxed, so that the code of every provider is compiled in this crate and not in its users.
pub(crate) struct Api(Box<DnsUpdater>);

impl Api {
    pub(crate) fn new(updater: DnsUpdater) -> Self {
        Self(Box::new(updater))
    }

    /// The values of a record set, as text.
    #[inline(never)]
    pub(crate) fn list<'a>(
        &'a self,
        origin: &str,
        name: &str,
        kind: Kind,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        let listed = self.0.list_rrset(self.spelling(name), record_type(kind), origin.to_owned());
        listed.map(|records| Ok(records.map_err(explain)?.into_iter().filter_map(text).collect())).boxed()
    }

    pub(crate) async fn apply(&self, origin: &str, change: &Change, ttl: u32) -> Result<(), Error> {
        for set in self.record_sets(&change.add) {
            self.add(origin, set, ttl).await.map_err(explain)?;
        }
        for set in self.record_sets(&change.remove) {
            self.remove(origin, set).await.map_err(explain)?;
        }
        Ok(())
    }

    #[inline(never)]
    fn add(&self, origin: &str, set: RecordSet, ttl: u32) -> BoxFuture<'_, dns_update::Result<()>> {
        self.0.add_to_rrset(set.name, set.kind, ttl, set.values, origin.to_owned()).boxed()
    }

    #[inline(never)]
    fn remove(&self, origin: &str, set: RecordSet) -> BoxFuture<'_, dns_update::Result<()>> {
        self.0.remove_from_rrset(set.name, set.kind, set.values, origin.to_owned()).boxed()
    }

    /// Groups adjacent records, which keeps their order.
    fn record_sets(&self, records: &[Record]) -> Vec<RecordSet> {
        let groups = records.chunk_by(|a, b| a.name == b.name && a.kind() == b.kind());
        let sets = groups.filter_map(|group| {
            let first = group.first()?;
            let values = group.iter().map(value).collect();
            Some(RecordSet { name: self.spelling(&first.name), kind: record_type(first.kind()), values })
        });
        sets.collect()
    }

    /// Route 53 lists an asterisk as its octal escape, and the library compares names literally.
    fn spelling(&self, name: &str) -> String {
        if matches!(*self.0, DnsUpdater::Route53(_)) { name.replace('*', r"\052") } else { name.to_owned() }
    }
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

fn text(record: DnsRecord) -> Option<String> {
    match record {
        DnsRecord::A(address) => Some(address.to_string()),
        DnsRecord::AAAA(address) => Some(address.to_string()),
        DnsRecord::CNAME(text) | DnsRecord::TXT(text) => Some(text.trim_matches('"').to_owned()),
        _ => None,
    }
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
    use dns_update::providers::route53::Route53Config;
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
        let api = Api::new(DnsUpdater::new_route53(config).unwrap());
        let server = respond_once(listener).map(Ok::<(), Error>);
        let listing = api.list("example.test", "shop.example.test", Kind::A);
        let error = futures::future::try_join(server, listing).await.unwrap_err();
        assert!(error.to_string().contains("alias records"), "{error}");
    }
}
