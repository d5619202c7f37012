//! What this node has confirmed to others. It is on disk before a confirmation is sent, so it binds the node after a reboot.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use quorate_base::{Clock, Timestamp};
use serde::{Deserialize, Serialize};

use super::store::read_json;
use super::{Store, boot_id, uptime};
use crate::daemon::files;

pub(super) const FILE: &str = "confirmations";
/// A promise is over in seconds, but its time tells a later promotion how many writes it loses.
const KEPT_FOR: Duration = Duration::from_hours(30 * 24);

/// The last promise for each slot.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Promises(BTreeMap<String, Promise>);

#[derive(Debug, Serialize, Deserialize)]
struct Promise {
    /// The node that asked.
    node: u32,
    /// For how long this node starts no task of the slot.
    span: Duration,
    boot: String,
    uptime: Duration,
    time_ms: u64,
}

impl Promise {
    /// The time that has certainly passed since it was made.
    fn min_age(&self) -> Duration {
        let now = uptime().unwrap_or_default();
        if self.boot == boot_id() {
            return now.saturating_sub(self.uptime);
        }
        // A container's uptime may be that of its host, and so predate its boot.
        self.age_by_wall_clock().map_or(now, |age| age.min(now))
    }

    /// The best estimate of that time.
    fn age(&self) -> Duration {
        self.age_by_wall_clock().filter(|_| self.boot != boot_id()).unwrap_or_else(|| self.min_age())
    }

    /// `None` if the clock was set back.
    fn age_by_wall_clock(&self) -> Option<Duration> {
        let now = Clock::system().now();
        let made = Timestamp::from_millis(self.time_ms);
        (now >= made).then(|| now.since(made))
    }
}

impl Promises {
    /// Reads them. A damaged file has none: it would otherwise block every fenced task for good.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn load(store: &Store) -> io::Result<Self> {
        read_json(&store.daemon_dir.join(FILE)).or_else(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Ok(Self::default()),
            _ => Err(error),
        })
    }

    /// How much longer no task of this slot may start here.
    #[must_use]
    pub fn remaining(&self, slot: &str) -> Duration {
        self.0.get(slot).map_or(Duration::ZERO, |promise| promise.span.saturating_sub(promise.min_age()))
    }

    /// How long ago each node last got one.
    #[must_use]
    pub fn ages(&self) -> BTreeMap<u32, Duration> {
        let mut ages = BTreeMap::new();
        for promise in self.0.values() {
            let age = ages.entry(promise.node).or_insert(Duration::MAX);
            *age = promise.age().min(*age);
        }
        ages
    }

    pub(super) fn make(&mut self, slot: &str, node: u32, span: Duration, now: Duration) {
        let promise = Promise {
            node,
            span: span.max(self.remaining(slot)),
            boot: boot_id().to_owned(),
            uptime: now,
            time_ms: Clock::system().now().as_millis(),
        };
        self.0.insert(slot.to_owned(), promise);
    }

    /// Blocks until they are durable.
    pub(super) fn save(mut self, store: &Store) -> io::Result<()> {
        self.0.retain(|_, promise| promise.min_age() < KEPT_FOR);
        files::replace(&store.daemon_dir.join(FILE), &serde_json::to_vec(&self)?).map_err(io::Error::other)
    }
}
