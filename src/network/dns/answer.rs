//! Decides the response to one DNS message.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, PTR};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use quorate_proto::agent::MapEndpoint;

use super::zone::Zone;

/// Answers are local and change with every deployment, so clients should not cache them.
const TTL: u32 = 0;
/// The largest UDP response, which fits any MTU.
const MAX_UDP: u16 = 1_232;
/// The size of an address record with a compressed name.
const RECORD_BYTES: usize = 16;

pub(crate) enum Answer {
    Respond(Vec<u8>),
    /// Ask the upstream servers, and send this if none responds.
    Forward(Vec<u8>),
}

/// Returns `None` for anything that is not a query.
pub(crate) fn answer(zone: &Zone, source: IpAddr, bytes: &[u8], tcp: bool) -> Option<Answer> {
    let request =
        Message::from_vec(bytes).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.queries.extend(request.queries.first().cloned());
    if request.edns.is_some() {
        response.edns.insert(Edns::new()).set_max_payload(MAX_UDP);
    }
    let client = if let IpAddr::V4(source) = source { zone.task(source) } else { None };
    let found = match (client, &request.queries[..]) {
        (None, _) => Err(ResponseCode::Refused),
        _ if request.metadata.op_code != OpCode::Query => Err(ResponseCode::NotImp),
        (Some(client), [query]) => lookup(zone, client, query),
        _ => Err(ResponseCode::FormErr),
    };
    match found {
        Ok(Some(mut records)) => {
            // Most clients use the first address.
            let first = usize::from(request.metadata.id) % records.len().max(1);
            records.rotate_left(first);
            response.answers = records;
            response.metadata.authoritative = true;
        }
        Ok(None) => {
            response.metadata.response_code = ResponseCode::ServFail;
            return response.to_vec().ok().map(Answer::Forward);
        }
        Err(code) => response.metadata.response_code = code,
    }
    let limit = if tcp { u16::MAX } else { request.max_payload().min(MAX_UDP) };
    encode(response, limit.into()).map(Answer::Respond)
}

/// Turns the response of [`Answer::Forward`] into one that sends the client to TCP.
pub(crate) fn truncated(failure: &[u8]) -> Option<Vec<u8>> {
    let mut response = Message::from_vec(failure).ok()?;
    response.metadata.response_code = ResponseCode::NoError;
    response.metadata.truncation = true;
    response.to_vec().ok()
}

/// Returns `Ok(None)` for a query to forward.
fn lookup(zone: &Zone, client: &MapEndpoint, query: &Query) -> Result<Option<Vec<Record>>, ResponseCode> {
    let name = query.name.to_ascii().to_ascii_lowercase();
    let data = if let Some(addresses) = zone.resolve(client, name.trim_end_matches('.')) {
        addresses.into_iter().map(|address| RData::A(A(address))).collect()
    } else if let Ok(IpAddr::V4(address)) = query.name.parse_arpa_name().map(|range| range.addr())
        && zone.covers(address)
    {
        let name = zone.reverse(client, address).and_then(|name| Name::from_ascii(name).ok());
        vec![RData::PTR(PTR(name.ok_or(ResponseCode::NXDomain)?))]
    } else {
        return if client.internal { Err(ResponseCode::NXDomain) } else { Ok(None) };
    };
    // Other types get an empty response. musl would take NXDOMAIN for AAAA as the answer for A too.
    let wanted =
        data.into_iter().filter(|data| [data.record_type(), RecordType::ANY].contains(&query.query_type));
    Ok(Some(wanted.map(|data| Record::from_rdata(query.name.clone(), TTL, data)).collect()))
}

/// A truncated response keeps the records that fit, because older versions of musl never retry over TCP.
fn encode(mut response: Message, limit: usize) -> Option<Vec<u8>> {
    let all = response.answers.len();
    response.answers.truncate(limit / RECORD_BYTES);
    loop {
        response.metadata.truncation = response.answers.len() < all;
        let bytes = response.to_vec().ok()?;
        if bytes.len() <= limit || response.answers.pop().is_none() {
            return Some(bytes);
        }
    }
}
