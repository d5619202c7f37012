//! TLS connections to backends.

mod verifier;

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper::Version;
use quorate_pki::site::provider;
use quorate_proto::common::BackendTls;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{TlsConnector, client::TlsStream};

use self::verifier::Verifier;
use crate::socket::BackendStream;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Which certificates a route accepts. Routes share connections only if they agree on it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Trust {
    server_name: String,
    skip_verify: bool,
    ca: String,
}

impl From<BackendTls> for Trust {
    fn from(BackendTls { ca, server_name, skip_verify }: BackendTls) -> Self {
        Self { server_name, skip_verify, ca }
    }
}

/// Makes the handshakes with one backend, and keeps its sessions for resumption.
#[derive(Debug)]
pub(crate) struct Connector {
    name: ServerName<'static>,
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
}

impl Connector {
    pub(crate) fn new(trust: &Trust) -> io::Result<Self> {
        let name = ServerName::try_from(trust.server_name.clone()).map_err(io::Error::other)?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier::new(trust)?))
            .with_no_client_auth();
        let offering = |protocol: &[u8]| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(config)
        };
        Ok(Self { name, http1: offering(b"http/1.1"), http2: offering(b"h2") })
    }

    /// Fails with `InvalidData` if the backend speaks no TLS, or has the wrong certificate.
    pub(crate) async fn connect(&self, stream: BackendStream, version: Version) -> io::Result<Encrypted> {
        let config = if version == Version::HTTP_2 { &self.http2 } else { &self.http1 };
        let handshake = Box::pin(TlsConnector::from(config.clone()).connect(self.name.clone(), stream));
        Ok(Encrypted(Box::new(tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??)))
    }
}

/// A connection that may end without `close_notify`, as those of many servers do. HTTP itself notices when a body with a
/// length or chunks is cut short.
pub(crate) struct Encrypted(Box<TlsStream<BackendStream>>);

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.0).poll_read(cx, buffer) {
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            polled => polled,
        }
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
