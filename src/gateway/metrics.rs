//! The requests of each route.

use std::{
    cmp::Reverse,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use crate::table::Entry;

/// The upper bounds of the histogram's buckets.
const BUCKET_MILLIS: [u32; 8] = [5, 25, 100, 250, 500, 1_000, 2_500, 10_000];
/// Bounds the series of a node, and the status that its daemon sends.
const MAX_ROUTES: usize = 1_000;

/// The totals of one route since it was added to a gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteMetrics {
    /// The job's namespace.
    pub namespace: String,
    /// The job.
    pub job: String,
    /// The route's host.
    pub host: String,
    /// The route's path, followed by what distinguishes it from other routes for that path.
    pub path: String,
    /// The responses with a status of 1xx to 5xx.
    pub responses: [u64; 5],
    /// For some numbers of milliseconds, how many responses began within that time.
    pub within_millis: Vec<(u32, u64)>,
    /// The sum of the times until a response began.
    pub total_micros: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    responses: [AtomicU64; 5],
    buckets: [AtomicU64; BUCKET_MILLIS.len()],
    micros: AtomicU64,
}

impl Counters {
    pub(crate) fn record(&self, status: StatusCode, waited: Duration) {
        let micros = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
        // A backend may send any three digits.
        let class = usize::from(status.as_u16() / 100).clamp(1, self.responses.len());
        self.responses[class - 1].fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
        if let Some(bucket) = BUCKET_MILLIS.iter().position(|millis| micros <= u64::from(*millis) * 1_000) {
            self.buckets[bucket].fetch_add(1, Relaxed);
        }
    }

    fn responses(&self) -> [u64; 5] {
        self.responses.each_ref().map(|count| count.load(Relaxed))
    }
}

/// The metrics of the routes with the most requests. A route without any has none.
pub(crate) fn of_busiest<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<RouteMetrics> {
    let counted = entries.map(|entry| (entry.counters.responses().iter().sum::<u64>(), entry));
    let mut used: Vec<_> = counted.filter(|(total, _)| *total > 0).collect();
    used.sort_by_key(|(total, _)| Reverse(*total));
    used.into_iter().take(MAX_ROUTES).map(|(_, entry)| read(entry)).collect()
}

fn read(Entry { route, counters, .. }: &Entry) -> RouteMetrics {
    // The buckets are read first, so that a concurrent request cannot make them exceed the number of responses.
    let mut within_millis = Vec::new();
    let mut so_far = 0;
    for (millis, count) in BUCKET_MILLIS.into_iter().zip(&counters.buckets) {
        so_far += count.load(Relaxed);
        within_millis.push((millis, so_far));
    }
    let path = if route.path.is_empty() { "/" } else { &route.path };
    RouteMetrics {
        namespace: route.namespace.to_string(),
        job: route.job.clone(),
        host: route.host.clone(),
        path: format!("{path}{}", route.selector().qualifier()),
        responses: counters.responses(),
        within_millis,
        total_micros: counters.micros.load(Relaxed),
    }
}
