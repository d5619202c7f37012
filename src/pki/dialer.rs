//! Opens connections in any security mode.

use std::{
    error::Error,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use hyper_util::rt::TokioIo;
use rustls::CertificateError;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::Service;

use crate::{
    Tls,
    proxy::{Proxy, first_success},
    resolve, resolver,
    silence::{SilenceLimited, limit_unsent_bytes},
};

/// A byte stream, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A validated address with the credentials to connect to it.
#[derive(Clone, Debug)]
pub struct Dialer {
    pub(crate) endpoint: Box<Endpoint>,
    pub(crate) tls: Option<Tls>,
    /// Set by [`crate::Security::leader_dialer`]: the proxy, if any, of each path in order of preference.
    pub(crate) paths: Option<Arc<[Option<Proxy>]>>,
    /// Whether an address of this machine's manager leads straight to its listener.
    pub(crate) uses_local_route: bool,
    pub(crate) silence_limit: Option<Duration>,
}

impl Dialer {
    /// Changes the transport settings.
    #[must_use]
    pub fn tune(self, change: impl FnOnce(Endpoint) -> Endpoint) -> Self {
        Self { endpoint: Box::new(change(*self.endpoint)), ..self }
    }

    /// Dials the address even if this machine's manager advertises it, to learn who else has it.
    #[must_use]
    pub fn without_local_route(self) -> Self {
        Self { uses_local_route: false, ..self }
    }

    /// Presents this end's certificate, but accepts any server. Send nothing confidential, and ignore the response.
    #[must_use]
    pub fn unverified(self) -> Self {
        Self { tls: self.tls.as_ref().map(Tls::trusting_anyone), ..self }
    }

    /// A channel that connects at its first call, and again after each failure.
    pub fn connect_lazy(&self) -> Channel {
        match self.connector() {
            Some((endpoint, connector)) => endpoint.connect_with_connector_lazy(connector),
            None => crate::open(&self.endpoint),
        }
    }

    /// Like [`Self::connect_lazy`], but connects immediately.
    ///
    /// # Errors
    /// The connection or the handshake failed or timed out.
    pub async fn connect(&self) -> Result<Channel, tonic::transport::Error> {
        match self.connector() {
            Some((endpoint, connector)) => Box::pin(endpoint.connect_with_connector(connector)).await,
            None => crate::connect(&self.endpoint).await,
        }
    }

    /// Opens a byte stream. The caller sets the deadline.
    ///
    /// # Errors
    /// The connection or the handshake failed.
    pub async fn stream(&self) -> io::Result<Box<dyn Io>> {
        let Some(paths) = &self.paths else { return self.stream_over(None).await };
        let attempts: Vec<_> = paths.iter().map(|proxy| self.stream_over(proxy.as_ref())).collect();
        first_success(attempts).await
    }

    async fn stream_over(&self, proxy: Option<&Proxy>) -> io::Result<Box<dyn Io>> {
        let transport = self.transport(proxy).await?;
        let Some(tls) = &self.tls else { return Ok(transport) };
        let (config, name) = tls.client_config(self.host())?;
        match TlsConnector::from(Arc::new(config)).connect(name, transport).await {
            Ok(stream) => Ok(Box::new(stream)),
            // A plaintext server responds with something else or hangs up.
            Err(error)
                if tls.permissive
                    && matches!(cause(&error), None | Some(rustls::Error::InvalidMessage(_))) =>
            {
                self.transport(proxy).await
            }
            Err(error) => Err(match cause(&error) {
                Some(cause) => io::Error::new(error.kind(), HandshakeError(describe(cause))),
                None => error,
            }),
        }
    }

    fn host(&self) -> &str {
        self.endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']'])
    }

    async fn transport(&self, proxy: Option<&Proxy>) -> io::Result<Box<dyn Io>> {
        match proxy {
            Some(proxy) => Ok(Box::new(Box::pin(proxy.connect()).await?)),
            #[cfg(quorate_sim)]
            None => {
                let tcp = turmoil::net::TcpStream::connect(self.address().as_str()).await?;
                Ok(Box::new(SilenceLimited::new(tcp, self.silence_limit)))
            }
            #[cfg(not(quorate_sim))]
            None => Ok(Box::new(SilenceLimited::new(self.tcp().await?, self.silence_limit))),
        }
    }

    /// `HOST:PORT`.
    fn address(&self) -> String {
        let uri = self.endpoint.uri();
        format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or_default())
    }

    /// Opens a bare TCP connection, for bytes that their sender has secured. The caller sets the deadline.
    ///
    /// # Errors
    /// The connection failed.
    pub async fn tcp(&self) -> io::Result<TcpStream> {
        let tcp = match self.local_tcp().await {
            Some(tcp) => tcp,
            None => TcpStream::connect(resolve(&self.address()).await?.as_slice()).await?,
        };
        tcp.set_nodelay(true)?;
        if self.silence_limit.is_some() {
            limit_unsent_bytes(&tcp);
        }
        Ok(tcp)
    }

    /// Connects to this machine's manager, if the address is its own. Once it has stopped, another may have the address.
    async fn local_tcp(&self) -> Option<TcpStream> {
        TcpStream::connect(self.local_address()?).await.ok()
    }

    fn local_address(&self) -> Option<SocketAddr> {
        let tls = self.tls.as_ref().filter(|_| self.uses_local_route)?;
        tls.local_address(self.endpoint.uri().authority()?.as_str())
    }

    /// Waits until the host's name has addresses, if a connection needs them. A first lookup can take longer than a
    /// connection may.
    async fn look_up_host(&self) -> io::Result<()> {
        let has_other_way = self.paths.is_some() || self.local_address().is_some();
        if has_other_way || cfg!(quorate_sim) {
            return Ok(());
        }
        resolver::await_first_lookup(self.host()).await
    }

    /// `None` if tonic's own connector will do.
    fn connector(&self) -> Option<(Box<Endpoint>, Connector)> {
        let is_plain = self.tls.is_none() && self.paths.is_none() && self.silence_limit.is_none();
        if is_plain && self.host().parse::<IpAddr>().is_ok() {
            return None;
        }
        // The connector applies the timeout. tonic's would not be a `ConnectError`, which shows that nothing was sent.
        let endpoint = Endpoint::clone(&self.endpoint).connect_timeout(Duration::MAX);
        Some((Box::new(endpoint), Connector(self.clone())))
    }
}

struct Connector(Dialer);

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Io>>;
    type Error = io::Error;
    type Future = futures::future::BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<io::Result<()>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.0.clone();
        let limit = dialer.endpoint.get_connect_timeout().unwrap_or(Duration::MAX);
        Box::pin(async move {
            dialer.look_up_host().await?;
            let late = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
            tokio::time::timeout(limit, dialer.stream()).await.map_err(late)?.map(TokioIo::new)
        })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct HandshakeError(String);

fn cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn describe(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the server's certificate is not signed by the trusted CA; check that the address and the CA certificate \
             belong to the same cluster".to_owned()
        }
        rustls::Error::InvalidCertificate(why) => format!("the server's certificate is not valid: {why}"),
        rustls::Error::InvalidMessage(_) => "the server does not use TLS; check the address and its security mode".to_owned(),
        other => format!("the TLS handshake failed: {other}"),
    }
}

/// Describes the failed TLS handshake behind `error`, if there is one.
pub fn tls_failure(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(failure) = error.downcast_ref::<HandshakeError>() {
        return Some(failure.0.clone());
    }
    // `io::Error::source` skips the error that it wraps.
    match error.downcast_ref::<io::Error>() {
        Some(error) => tls_failure(error.get_ref()?),
        None => tls_failure(error.source()?),
    }
}
