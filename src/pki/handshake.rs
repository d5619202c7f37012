//! The server side of the TLS handshake.

use std::{io, sync::Arc, time::Duration};

use tokio::{io::AsyncWriteExt as _, net::TcpStream};
use tokio_rustls::LazyConfigAcceptor;

use crate::{
    Certificate, Profile, Tls,
    connection::{Accepted, Slot},
    preface::PrefaceTimeout,
};

/// How long a client may take to complete the handshake.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;
const TLS_REQUIRED: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    This port requires TLS. Use https:// and the cluster's CA certificate.\n";

/// Completes the handshake that the mode and the port require, if any.
pub(crate) async fn accept(
    tcp: TcpStream,
    slot: Slot,
    tls: Option<Tls>,
    profile: Profile,
) -> io::Result<Accepted> {
    match tls {
        None => Ok(slot.plaintext(PrefaceTimeout::new(tcp))),
        Some(tls) => tokio::time::timeout(TIMEOUT, Box::pin(negotiate(tcp, slot, tls, profile))).await?,
    }
}

async fn negotiate(mut tcp: TcpStream, slot: Slot, tls: Tls, profile: Profile) -> io::Result<Accepted> {
    let mut first = [0];
    if tcp.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if first != [HANDSHAKE_RECORD] {
        if tls.permissive {
            return Ok(slot.plaintext(PrefaceTimeout::new(tcp)));
        }
        tcp.write_all(TLS_REQUIRED).await?;
        tcp.shutdown().await?;
        // Closing with unread input would reset the connection and discard the response.
        tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await?;
        return Err(io::Error::other("the client does not use TLS"));
    }
    let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp).await?;
    let config = tls.server_config(profile, start.client_hello().server_name())?;
    let stream = start.into_stream(Arc::new(config)).await?;
    let certificate = stream.get_ref().1.peer_certificates().map(Certificate::from_chain).transpose();
    Ok(slot.encrypted(PrefaceTimeout::new(stream), certificate.map_err(io::Error::other)?))
}
