//! What the requests of one client connection share.

use std::{
    net::{IpAddr, Ipv6Addr},
    ops::Deref,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use hyper::header::HeaderValue;
use tokio::sync::OwnedSemaphorePermit;

use crate::{Namespace, Share, Shared, workers::Worker};

pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) worker: Arc<Worker>,
    pub(crate) ip: IpAddr,
    /// The same as text.
    pub(crate) address: HeaderValue,
    pub(crate) tls: bool,
    /// Whether it is a trusted proxy.
    pub(crate) trusted: bool,
    started: AtomicU64,
    finished: AtomicU64,
    /// Whether a request line follows the last request, rather than the rest of its body or an HTTP/2 frame.
    pub(crate) expects_line: AtomicBool,
    /// The first port that a request named, kept to spare later ones an allocation.
    pub(crate) named_port: OnceLock<HeaderValue>,
    /// Whose share of the gateway it uses. A trusted proxy speaks for many users, and has no limit of its own.
    origin: Option<IpAddr>,
    /// Released before the permit, so that the connection that waits for the permit finds it free.
    _share: Option<Share<IpAddr>>,
    _permit: OwnedSemaphorePermit,
}

impl Client {
    /// Returns `None` if the address has its share of the connections.
    pub(crate) fn admit(
        shared: Arc<Shared>,
        worker: Arc<Worker>,
        ip: IpAddr,
        tls: bool,
        permit: OwnedSemaphorePermit,
    ) -> Option<Self> {
        let ip = ip.to_canonical();
        let trusted = shared.config.trusted_proxies.iter().any(|range| range.contains(&ip));
        let origin = (!trusted).then(|| origin(ip));
        let share = match &origin {
            Some(origin) => Some(shared.connections_by_address.take(origin, 1)?),
            None => None,
        };
        let address = ip.to_string().try_into().unwrap_or(HeaderValue::from_static("unknown"));
        Some(Self {
            shared,
            worker,
            ip,
            address,
            tls,
            trusted,
            started: 0.into(),
            finished: 0.into(),
            expects_line: true.into(),
            named_port: OnceLock::new(),
            origin,
            _share: share,
            _permit: permit,
        })
    }

    pub(crate) fn begin_request(self: &Arc<Self>) -> Active {
        self.started.fetch_add(1, Relaxed);
        Active { client: self.clone(), shares: None }
    }

    pub(crate) fn has_requested(&self) -> bool {
        self.started.load(Relaxed) > 0
    }

    /// The number of requests so far, if the next data begins another HTTP/1 request.
    pub(crate) fn requests_if_all_ended(&self) -> Option<u64> {
        let finished = self.finished.load(Relaxed);
        (self.started.load(Relaxed) == finished && self.expects_line.load(Relaxed)).then_some(finished)
    }

    /// Waits for a whole period without a request in flight. Sampling spares each request a timer.
    pub(crate) async fn idle(&self) {
        loop {
            let finished = self.finished.load(Relaxed);
            tokio::time::sleep(self.shared.config.limits.idle).await;
            if self.started.load(Relaxed) == finished {
                return;
            }
        }
    }
}

/// An IPv6 host can use any address of its /64.
pub(crate) fn origin(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

/// Who has its share of the requests in flight.
pub(crate) enum Exhausted {
    Address,
    Namespace,
}

/// A request's part of the shares of its address and namespace.
pub(crate) struct RequestShares {
    _address: Option<Share<IpAddr>>,
    _namespace: Share<Namespace>,
}

/// The client of a request in flight.
pub(crate) struct Active {
    client: Arc<Client>,
    /// Set once the request has a route.
    pub(crate) shares: Option<RequestShares>,
}

impl Active {
    pub(crate) fn connection(&self) -> Arc<Client> {
        self.client.clone()
    }

    pub(crate) fn take_shares(&self, namespace: &Namespace) -> Result<RequestShares, Exhausted> {
        let by_address = |origin| self.shared.requests_by_address.take(&origin, 1).ok_or(Exhausted::Address);
        Ok(RequestShares {
            _address: self.origin.map(by_address).transpose()?,
            _namespace: self.shared.requests_by_namespace.take(namespace, 1).ok_or(Exhausted::Namespace)?,
        })
    }
}

impl Deref for Active {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        self.client.finished.fetch_add(1, Relaxed);
    }
}
