//! The request cache, which makes retries idempotent.
//!
//! Rejections are cached too: a delayed first attempt must not take effect after its retry was rejected.
//!
//! The cache is bounded by age and count. It is part of the snapshot, so it survives leader changes and restarts.

use std::{sync::Arc, time::Duration};

use quorate_base::{id::RequestId, time::Timestamp};
use quorate_model::Revision;

use crate::{Actor, Receipt, Rejection, Request, State, feature::Feature};

/// How long an outcome is cached.
pub const MAX_AGE: Duration = Duration::from_secs(3600);
/// How long a retry is still recognised after the leader's clock has jumped ahead.
pub const RETRY_WINDOW: Duration = Duration::from_secs(600);
/// The maximum number of cached outcomes.
pub const MAX_COUNT: usize = 100_000;

/// A request id, scoped to its principal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKey {
    /// Principal.
    pub actor: Actor,
    /// The caller's id.
    pub id: RequestId,
}

/// A completed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestRecord {
    /// The principal and request id.
    pub key: RequestKey,
    /// Order of arrival, for eviction.
    pub order: u64,
    /// Hash of the command.
    pub fingerprint: u64,
    /// The revision at which it was applied.
    pub revision: Revision,
    /// The replicated time at which it was applied.
    pub at: Timestamp,
    /// The outcome.
    pub answer: Result<Receipt, Rejection>,
}

impl State {
    /// The cached outcome of an earlier attempt.
    #[must_use]
    pub fn replay(&self, actor: &Actor, request: &Request) -> Option<Result<Arc<RequestRecord>, Rejection>> {
        let key = RequestKey { actor: actor.clone(), id: request.id.clone() };
        let record = self.requests.get(&key)?;
        Some(if record.fingerprint == request.fingerprint {
            Ok(record.clone())
        } else {
            Err(Rejection::RequestReused { id: request.id.clone() })
        })
    }

    /// Caches an outcome and evicts entries beyond the age and count limits.
    pub(crate) fn remember(
        &mut self,
        actor: &Actor,
        request: &Request,
        revision: Revision,
        answer: &Result<Receipt, Rejection>,
    ) {
        if answer.as_ref().is_err_and(|refusal| !refusal.is_remembered()) {
            return;
        }
        let order = self.meta.next_request;
        self.meta.next_request += 1;
        self.put_request(RequestRecord {
            key: RequestKey { actor: actor.clone(), id: request.id.clone() },
            order,
            fingerprint: request.fingerprint,
            revision,
            at: self.meta.now,
            answer: answer.clone(),
        });
        while let Some(oldest) = self.oldest_request() {
            let is_full = self.requests.len() > MAX_COUNT;
            if !is_full && !self.has_expired(&oldest) {
                break;
            }
            self.drop_request(&oldest);
        }
    }

    /// Whether an outcome is too old to be kept.
    ///
    /// Its age alone does not tell: when the leader's clock jumps ahead, the outcome of a moment ago looks old while its retry
    /// is on the way. So a request must have followed it by more than [`RETRY_WINDOW`], and be that old itself. One jump can
    /// stretch only one of these two intervals.
    fn has_expired(&self, record: &RequestRecord) -> bool {
        let now = self.meta.now;
        let is_old = now > self.after_running(record.at, MAX_AGE);
        // Entries of earlier versions went by age alone, and a replay must evict the same outcomes.
        if !is_old || !self.has(Feature::Caps) {
            return is_old;
        }
        self.first_request_well_after(record).is_some_and(|later| now.since(later.at) > RETRY_WINDOW)
    }

    /// The first request that followed `record` by more than [`RETRY_WINDOW`].
    fn first_request_well_after(&self, record: &RequestRecord) -> Option<&RequestRecord> {
        // A binary search: a rewind moves these times too, so the order of arrival is also that of time.
        let mut low = record.order;
        let mut high = self.meta.next_request;
        while low < high {
            let middle = low.midpoint(high);
            let is_well_after =
                self.request_from(middle).is_none_or(|other| other.at.since(record.at) > RETRY_WINDOW);
            if is_well_after {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        self.request_from(low)
    }

    /// The first request that arrived at position `order` or later.
    fn request_from(&self, order: u64) -> Option<&RequestRecord> {
        let (_, key) = self.request_order.get_next(&order)?;
        self.requests.get(key).map(Arc::as_ref)
    }

    pub(crate) fn put_request(&mut self, record: RequestRecord) {
        self.request_order.insert(record.order, record.key.clone());
        self.requests.insert(record.key.clone(), Arc::new(record));
    }

    fn oldest_request(&self) -> Option<Arc<RequestRecord>> {
        let (_, key) = self.request_order.get_min()?;
        self.requests.get(key).cloned()
    }

    fn drop_request(&mut self, record: &RequestRecord) {
        self.request_order.remove(&record.order);
        self.requests.remove(&record.key);
    }
}
