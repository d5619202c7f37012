//! One DNS request and its response. TCP needs no retransmission, and never truncates.

use std::{io, time::Duration};

use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RData, RecordType},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::Error;

pub(crate) const DNS_PORT: u16 = 53;
const TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) fn absolute(name: &str) -> Result<Name, Error> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.')))
        .map_err(|error| Error(format!("{name} is not a valid DNS name: {error}")))
}

pub(crate) fn question(name: &str, kind: RecordType) -> Result<Message, Error> {
    let mut message = Message::query();
    message.add_query(Query::query(absolute(name)?, kind));
    Ok(message)
}

/// Returns the response of the server at HOST:PORT, and the bytes that its signature covers.
pub(crate) async fn send(server: &str, request: &Message) -> Result<(Message, Vec<u8>), Error> {
    let request = request.to_vec().map_err(Error::of)?;
    let bytes = tokio::time::timeout(TIMEOUT, round_trip(server, &request))
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|error| Error(format!("no response from the DNS server {server} over TCP: {error}")))?;
    let response = Message::from_vec(&bytes)
        .map_err(|error| Error(format!("the DNS server {server} sent a malformed response: {error}")))?;
    Ok((response, bytes))
}

async fn round_trip(server: &str, request: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[length.to_be_bytes().as_slice(), request].concat()).await?;
    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

/// The values of exactly the name and type that were asked for, as text.
pub(crate) fn values(response: &Message) -> Vec<String> {
    let Some(query) = response.queries.first() else { return Vec::new() };
    let answers = response.answers.iter();
    let matching = answers.filter(|one| one.name == *query.name() && one.record_type() == query.query_type());
    let texts = matching.map(|record| match &record.data {
        RData::TXT(text) => text.txt_data.iter().map(|part| String::from_utf8_lossy(part)).collect(),
        other => other.to_string(),
    });
    texts.collect()
}
