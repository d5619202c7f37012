//! Rate limits, by the generic cell rate algorithm: a client's whole state is the time at which its allowance is full again.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    hash::{BuildHasher as _, RandomState},
    sync::Mutex,
    time::Duration,
};

use hyper::{
    HeaderMap, StatusCode,
    header::{HeaderName, HeaderValue, RETRY_AFTER},
};
use quorate_base::{Clock, Mono, parse_duration, sync::lock};
use quorate_proto::common;

use super::{Stop, Visit};
use crate::{Namespace, Share, client::origin, refusal::Refusal};

const DEFAULT_PERIOD: Duration = Duration::from_secs(1);
const SHARED_ALLOWANCES: usize = 64;
const TOO_MANY: Refusal = Refusal(StatusCode::TOO_MANY_REQUESTS, "the route's rate limit is exceeded");

pub(super) struct RateLimit {
    /// What one request costs.
    interval: Duration,
    /// How far a client may be ahead of its rate.
    tolerance: Duration,
    header: Option<HeaderName>,
    hasher: RandomState,
    clients: Mutex<Clients>,
}

struct Clients {
    /// By the hash of the address or header.
    tracked: BTreeMap<u64, (Mono, Share<Namespace>)>,
    /// For new clients while the namespace has its share of the gateway's memory. Evicting others would reset their limits.
    shared: [Mono; SHARED_ALLOWANCES],
}

impl RateLimit {
    pub(super) fn new(rule: &common::RateLimit) -> Option<Self> {
        let period =
            if rule.period.is_empty() { DEFAULT_PERIOD } else { parse_duration(&rule.period).ok()? };
        let interval = period.checked_div(rule.requests)?;
        let burst = if rule.burst == 0 { rule.requests } else { rule.burst };
        let shared = [Clock::system().monotonic(); SHARED_ALLOWANCES];
        Some(Self {
            interval,
            tolerance: interval.saturating_mul(burst - 1),
            header: (!rule.header.is_empty()).then(|| rule.header.parse()).transpose().ok()?,
            hasher: RandomState::new(),
            clients: Mutex::new(Clients { tracked: BTreeMap::new(), shared }),
        })
    }

    pub(super) fn check(&self, visit: &Visit<'_>, headers: &HeaderMap) -> Result<(), Stop> {
        let key = match &self.header {
            Some(name) => self.hasher.hash_one(headers.get(name)),
            None => self.hasher.hash_one(visit.address.map(origin)),
        };
        let room = &visit.matched.client.shared.rate_limited_clients;
        let Err(wait) = self.spend(key, || room.take(&visit.matched.entry.route.namespace, 1)) else {
            return Ok(());
        };
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        let mut response = Stop::from(TOO_MANY);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        Err(response)
    }

    /// Counts a request, or returns how long the client must wait.
    fn spend(&self, key: u64, take_room: impl FnOnce() -> Option<Share<Namespace>>) -> Result<(), Duration> {
        let now = Clock::system().monotonic();
        let mut clients = lock(&self.clients);
        let Clients { tracked, shared } = &mut *clients;
        let full_at = match tracked.entry(key) {
            Entry::Occupied(known) => &mut known.into_mut().0,
            Entry::Vacant(new) => match take_room() {
                Some(room) => &mut new.insert((now, room)).0,
                None => &mut shared[key as usize % SHARED_ALLOWANCES],
            },
        };
        let ahead = full_at.since(now);
        if ahead > self.tolerance {
            return Err(ahead - self.tolerance);
        }
        *full_at = now.saturating_add(ahead + self.interval);
        Ok(())
    }

    pub(super) fn sweep(&self, now: Mono) {
        lock(&self.clients).tracked.retain(|_, (full_at, _)| !full_at.since(now).is_zero());
    }
}
