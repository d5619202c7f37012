//! What the requests of one client connection share.

use std::{
    net::IpAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use hyper::header::HeaderValue;
use tokio::sync::OwnedSemaphorePermit;

use crate::Shared;

pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: HeaderValue,
    pub(crate) tls: bool,
    /// Whether it is a trusted proxy.
    pub(crate) trusted: bool,
    started: AtomicU64,
    finished: AtomicU64,
    _permit: OwnedSemaphorePermit,
}

impl Client {
    pub(crate) fn new(shared: Arc<Shared>, address: IpAddr, tls: bool, permit: OwnedSemaphorePermit) -> Self {
        let address = address.to_canonical();
        let trusted = shared.config.trusted_proxies.iter().any(|range| range.contains(&address));
        let address = address.to_string().try_into().unwrap_or(HeaderValue::from_static("unknown"));
        Self { shared, address, tls, trusted, started: 0.into(), finished: 0.into(), _permit: permit }
    }

    pub(crate) fn begin_request(self: &Arc<Self>) -> Active {
        self.started.fetch_add(1, Relaxed);
        Active(self.clone())
    }

    pub(crate) fn has_requested(&self) -> bool {
        self.started.load(Relaxed) > 0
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

/// The client of a request in flight.
pub(crate) struct Active(Arc<Client>);

impl Deref for Active {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, Relaxed);
    }
}
