//! Reads the PROXY protocol header with which a TCP balancer names its client.

use std::{io, net::IpAddr};

use proxy_header::{ParseConfig, ProxyHeader};
use tokio::{io::AsyncReadExt as _, net::TcpStream};

/// No header is shorter: `PROXY UNKNOWN\r\n`.
const MIN_BYTES: usize = 15;
const V1_PREFIX: &[u8] = b"PROXY ";
const V1_MAX_BYTES: usize = 107;
const V2_PREFIX: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// Consumes the header and nothing after it. Returns `None` for the balancer's own connections, such as health checks.
pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let mut header = Vec::new();
    read_more(stream, &mut header, MIN_BYTES).await?;
    if header.starts_with(V2_PREFIX) {
        // The fixed part ends with the length of the rest, in two bytes.
        read_more(stream, &mut header, 1).await?;
        let length = header.last_chunk().map_or(0, |length| u16::from_be_bytes(*length));
        read_more(stream, &mut header, length.into()).await?;
    } else if header.starts_with(V1_PREFIX) {
        read_line(stream, &mut header).await?;
    }
    let (parsed, _) = ProxyHeader::parse(&header, ParseConfig::default()).map_err(io::Error::other)?;
    Ok(parsed.proxied_address().map(|proxied| proxied.source.ip()))
}

async fn read_line(stream: &mut TcpStream, header: &mut Vec<u8>) -> io::Result<()> {
    while !header.ends_with(b"\n") && header.len() < V1_MAX_BYTES {
        let mut ahead = [0; V1_MAX_BYTES];
        let available = stream.peek(&mut ahead).await?;
        let line_end = ahead.iter().position(|byte| *byte == b'\n').map(|index| index + 1);
        // At the end of the stream, reading one byte gives the error.
        read_more(stream, header, line_end.unwrap_or(available).max(1)).await?;
    }
    Ok(())
}

async fn read_more(stream: &mut TcpStream, header: &mut Vec<u8>, count: usize) -> io::Result<()> {
    let start = header.len();
    header.resize(start + count, 0);
    stream.read_exact(&mut header[start..]).await.map(drop)
}
