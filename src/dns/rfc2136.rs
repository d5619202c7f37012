//! Dynamic updates (RFC 2136), signed with a TSIG key (RFC 8945). A change is one atomic message.

use std::net::{IpAddr, SocketAddr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hickory_proto::{
    op::{Message, OpCode, ResponseCode, UpdateMessage as _},
    rr::{
        self, DNSClass, RData, RecordType, TSigner,
        rdata::{
            TXT,
            tsig::{TsigAlgorithm, TsigError},
        },
    },
};
use quorate_base::Clock;
use tokio::sync::Semaphore;

use crate::{
    Error,
    credentials::Credentials,
    exchange::{self, DNS_PORT, absolute, question},
    record::{Change, Kind, Record, Value},
};

/// How far the server's clock may be from ours.
const FUDGE_SECONDS: u16 = 300;
/// Servers have short listen queues, and a dropped connection attempt costs a second.
const MAX_CONNECTIONS: usize = 8;

/// The server that takes a zone's updates.
pub(crate) struct Primary {
    /// HOST:PORT
    pub(crate) address: String,
    signer: TSigner,
    connections: Semaphore,
}

impl Primary {
    pub(crate) fn new(credentials: &Credentials) -> Result<Self, Error> {
        let address = with_port(&credentials.get("RFC2136_NAMESERVER")?)
            .ok_or_else(|| Error::of("RFC2136_NAMESERVER must be HOST or HOST:PORT"))?;
        let name = absolute(&credentials.get("RFC2136_TSIG_KEY")?.to_ascii_lowercase())
            .map_err(|_| Error::of("RFC2136_TSIG_KEY must be the name of the key"))?;
        let secret = STANDARD
            .decode(credentials.get("RFC2136_TSIG_SECRET")?)
            .map_err(|_| Error::of("RFC2136_TSIG_SECRET must be the key's secret in base64"))?;
        let algorithm = credentials.optional("RFC2136_TSIG_ALGORITHM")?.unwrap_or_default();
        let algorithm = match algorithm.to_ascii_lowercase().trim_end_matches('.') {
            "" | "hmac-sha256" => TsigAlgorithm::HmacSha256,
            "hmac-sha384" => TsigAlgorithm::HmacSha384,
            "hmac-sha512" => TsigAlgorithm::HmacSha512,
            _ => {
                return Err(Error::of(
                    "RFC2136_TSIG_ALGORITHM must be hmac-sha256, hmac-sha384 or hmac-sha512",
                ));
            }
        };
        let signer = TSigner::new(secret, algorithm, name, FUDGE_SECONDS).map_err(Error::of)?;
        Ok(Self { address, signer, connections: Semaphore::new(MAX_CONNECTIONS) })
    }

    /// The values that a name resolves to, which may come from a wildcard.
    pub(crate) async fn list(&self, name: &str, kind: Kind) -> Result<Vec<String>, Error> {
        let kind = match kind {
            Kind::A => RecordType::A,
            Kind::Aaaa => RecordType::AAAA,
            Kind::Cname => RecordType::CNAME,
            Kind::Txt => RecordType::TXT,
        };
        self.query(name, kind).await
    }

    /// Queries are signed too, because a server may choose its view of the zone by the key.
    pub(crate) async fn query(&self, name: &str, kind: RecordType) -> Result<Vec<String>, Error> {
        let response = self.send(question(name, kind)?, ResponseCode::NXDomain).await?;
        if !response.metadata.authoritative {
            return Err(self.error(&format!("is not authoritative for {name}")));
        }
        Ok(exchange::values(&response))
    }

    /// Whether a name has records of its own. Unlike a query, a prerequisite does not match wildcards.
    pub(crate) async fn is_in_use(&self, origin: &str, name: &str) -> Result<bool, Error> {
        let mut message = update(origin)?;
        message.add_pre_requisite(absent(name, RecordType::ANY)?);
        let response = self.send(message, ResponseCode::YXDomain).await?;
        Ok(response.metadata.response_code == ResponseCode::YXDomain)
    }

    pub(crate) async fn apply(&self, origin: &str, change: &Change, ttl: u32) -> Result<(), Error> {
        let mut message = update(origin)?;
        if let Some(host) = &change.claims {
            for kind in [RecordType::A, RecordType::AAAA, RecordType::CNAME] {
                message.add_pre_requisite(absent(host, kind)?);
            }
        }
        // Knot ignores the TTL of a value that it has already. No query sees the zone between two parts of a message.
        for record in &change.add {
            message.add_update(removal(record)?);
        }
        for record in &change.add {
            message.add_update(encode(record, ttl)?);
        }
        for record in &change.remove {
            message.add_update(removal(record)?);
        }
        self.send(message, ResponseCode::NoError).await.map(drop)
    }

    /// Fails unless the response is signed, and reports success or the `tolerated` code.
    async fn send(&self, mut request: Message, tolerated: ResponseCode) -> Result<Message, Error> {
        let _permit = self.connections.acquire().await.map_err(Error::of)?;
        let now_seconds = Clock::system().now().as_millis() / 1_000;
        let verifier = request.finalize(&self.signer, now_seconds).map_err(Error::of)?;
        let (response, bytes) = exchange::send(&self.address, &request).await?;
        if ![ResponseCode::NoError, tolerated].contains(&response.metadata.response_code) {
            return Err(self.error(&refusal(&response)));
        }
        let is_authentic = verifier.is_some_and(|mut verifier| verifier.verify(&bytes).is_ok());
        if !is_authentic {
            return Err(self.error("did not sign its response with the key"));
        }
        Ok(response)
    }

    fn error(&self, what: &str) -> Error {
        Error(format!("the DNS server {} {what}", self.address))
    }
}

fn refusal(response: &Message) -> String {
    let key_error = response.signature.as_ref().and_then(|signature| signature.data.error);
    let text = match (key_error, response.metadata.response_code) {
        (Some(TsigError::BadSig), _) => "refused the key (BADSIG): check RFC2136_TSIG_SECRET",
        (Some(TsigError::BadKey), _) => {
            "refused the key (BADKEY): check its name and algorithm, and that it may update the zone"
        }
        (Some(TsigError::BadTime), _) => "refused the time of the request (BADTIME): check both clocks",
        (_, ResponseCode::NotAuth | ResponseCode::NotZone | ResponseCode::Refused) => {
            "refused the request: check that it has the zone, and that the key may update it"
        }
        (_, ResponseCode::YXRRSet) => "has just received someone else's records of that name",
        (_, code) => return format!("responded with an error: {code}"),
    };
    text.to_owned()
}

fn with_port(server: &str) -> Option<String> {
    if let Ok(address) = server.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(SocketAddr::new(address, DNS_PORT).to_string());
    }
    if server.parse::<SocketAddr>().is_ok() {
        return Some(server.to_owned());
    }
    let (host, port) = match server.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (server, DNS_PORT),
    };
    (!host.is_empty() && absolute(host).is_ok()).then(|| format!("{host}:{port}"))
}

fn update(origin: &str) -> Result<Message, Error> {
    let mut message = question(origin, RecordType::SOA)?;
    message.metadata.op_code = OpCode::Update;
    Ok(message)
}

/// The prerequisite that a name has no record of a type.
fn absent(name: &str, kind: RecordType) -> Result<rr::Record, Error> {
    let mut record = rr::Record::update0(absolute(name)?, 0, kind);
    record.dns_class = DNSClass::NONE;
    Ok(record)
}

fn removal(record: &Record) -> Result<rr::Record, Error> {
    let mut encoded = encode(record, 0)?;
    encoded.dns_class = DNSClass::NONE;
    Ok(encoded)
}

fn encode(record: &Record, ttl: u32) -> Result<rr::Record, Error> {
    let data = match &record.value {
        Value::Address(IpAddr::V4(address)) => RData::A((*address).into()),
        Value::Address(IpAddr::V6(address)) => RData::AAAA((*address).into()),
        Value::Text(text) => RData::TXT(TXT::try_from(text.clone()).map_err(Error::of)?),
    };
    Ok(rr::Record::from_rdata(absolute(&record.name)?, ttl, data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_a_host_with_an_optional_port() {
        for (text, expected) in [
            ("192.0.2.1", Some("192.0.2.1:53")),
            ("2001:db8::1", Some("[2001:db8::1]:53")),
            ("[2001:db8::1]:5353", Some("[2001:db8::1]:5353")),
            ("ns.test", Some("ns.test:53")),
            ("ns.test:65536", None),
            ("udp://ns.test", None),
        ] {
            assert_eq!(with_port(text).as_deref(), expected, "{text}");
        }
    }
}
