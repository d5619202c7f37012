//! Outgoing connections.

use std::io;
use std::net::{IpAddr, SocketAddr};

use thiserror::Error;
use tonic::transport::{Channel, Endpoint};

use crate::{Dialer, Profile, Security, resolver};

/// Why an address cannot be dialled.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EndpointError {
    /// Not a host and a port.
    #[error(
        "the {profile} address {address:?} is invalid: {reason}; use HOST:PORT or http://HOST:PORT, such as \
         127.0.0.1:7420"
    )]
    Invalid {
        /// The trust zone.
        profile: Profile,
        /// As given.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The address requires TLS, which is not enabled.
    #[error(
        "the {profile} address {address:?} requires TLS, but the security mode is {security}; use \
         http://HOST:PORT"
    )]
    TlsUnavailable {
        /// The trust zone.
        profile: Profile,
        /// As given.
        address: String,
        /// The process's setting.
        security: Security,
    },
    /// Unprotected traffic would leave the machine.
    #[error(
        "refusing to connect to the {profile} address {address:?}: the traffic would cross the network as \
         plain text without authentication; use a loopback address such as 127.0.0.1 or, on a trusted \
         network, set security to plaintext-anywhere"
    )]
    Unprotected {
        /// The trust zone.
        profile: Profile,
        /// As given.
        address: String,
    },
}

impl Security {
    /// Builds a plaintext endpoint. [`Self::dialer`] works in every mode.
    ///
    /// # Errors
    /// As [`Self::dialer`], and always under TLS, which a bare endpoint would bypass.
    pub fn endpoint(&self, profile: Profile, address: &str) -> Result<Endpoint, EndpointError> {
        if self.tls().is_some() {
            let reason = "TLS connections need Security::dialer".to_owned();
            return Err(EndpointError::Invalid { profile, address: address.to_owned(), reason });
        }
        Ok(*self.dialer(profile, address)?.endpoint)
    }

    /// Prepares connections to `HOST:PORT` or a URL. Under TLS, an `http://` URL is dialled with TLS too. The caller
    /// sets per-call deadlines.
    ///
    /// # Errors
    /// [`EndpointError`] if the address is invalid or not allowed by the security mode.
    pub fn dialer(&self, profile: Profile, address: &str) -> Result<Dialer, EndpointError> {
        let invalid =
            |reason: String| EndpointError::Invalid { profile, address: address.to_owned(), reason };
        let scheme = if self.tls().is_some() { "https" } else { "http" };
        let uri = if address.contains("://") { address.to_owned() } else { format!("{scheme}://{address}") };
        let endpoint = Endpoint::from_shared(uri).map_err(|_| invalid("not a valid URL".to_owned()))?;
        let uri = endpoint.uri();
        match uri.scheme_str() {
            Some("http") => {}
            Some("https") if self.tls().is_some() => {}
            Some("https") => {
                let security = self.clone();
                return Err(EndpointError::TlsUnavailable { profile, address: address.to_owned(), security });
            }
            other => return Err(invalid(format!("unknown scheme {:?}", other.unwrap_or_default()))),
        }
        let host =
            uri.host().filter(|host| !host.is_empty()).ok_or_else(|| invalid("missing host".to_owned()))?;
        if uri.port_u16().is_none_or(|port| port == 0) {
            return Err(invalid("missing port".to_owned()));
        }
        if uri.path() != "/" || uri.query().is_some() {
            return Err(invalid("a path is not allowed".to_owned()));
        }
        if !self.allows_host(host) {
            return Err(EndpointError::Unprotected { profile, address: address.to_owned() });
        }
        let endpoint = Box::new(tune(endpoint, profile));
        let silence_limit = profile.tuning().silence_limit;
        Ok(Dialer { endpoint, tls: self.tls().cloned(), paths: None, uses_local_route: true, silence_limit })
    }

    /// Whether the mode allows traffic with `host`. A name other than `localhost` may resolve to anywhere.
    fn allows_host(&self, host: &str) -> bool {
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        match bare.parse::<IpAddr>() {
            Ok(ip) => self.allows(ip),
            Err(_) => *self != Self::PlaintextLoopback || host.eq_ignore_ascii_case("localhost"),
        }
    }
}

/// A channel that connects at its first call, and again after each failure.
pub fn open(endpoint: &Endpoint) -> Channel {
    #[cfg(quorate_sim)]
    return endpoint.connect_with_connector_lazy(crate::sim::connector());
    #[cfg(not(quorate_sim))]
    endpoint.connect_lazy()
}

/// Like [`open`], but connects immediately.
///
/// # Errors
/// The connection failed or timed out.
pub async fn connect(endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
    #[cfg(quorate_sim)]
    return endpoint.connect_with_connector(crate::sim::connector()).await;
    #[cfg(not(quorate_sim))]
    endpoint.connect().await
}

/// Opens and closes a TCP connection to `HOST:PORT`.
///
/// # Errors
/// The OS error. `ConnectionRefused` means that nothing is listening.
pub async fn knock(address: &str) -> io::Result<()> {
    #[cfg(quorate_sim)]
    return turmoil::net::TcpStream::connect(address).await.map(drop);
    #[cfg(not(quorate_sim))]
    tokio::net::TcpStream::connect(resolve(address).await?.as_slice()).await.map(drop)
}

/// The socket addresses of `HOST:PORT`, or its last known ones if the name server is slow or fails.
///
/// # Errors
/// The address is invalid, or its name has never resolved.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not HOST:PORT"));
    let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse().map_err(|_| invalid())?;
    let found = resolver::resolve(host.trim_matches(['[', ']'])).await?;
    Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

fn tune(endpoint: Endpoint, profile: Profile) -> Endpoint {
    let tuning = profile.tuning();
    endpoint
        .connect_timeout(tuning.connect_timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(tuning.ping_interval)
        .keep_alive_timeout(tuning.ping_timeout)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(tuning.stream_window)
        .initial_connection_window_size(tuning.connection_window)
}
