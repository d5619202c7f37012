//! Uses a watch to trigger refreshes. Callers re-read the state instead of applying changes.

use quorate_client::{Client, Watch, WatchEvent};
use quorate_wire::api::WatchRequest;

/// Notifies the caller when to refresh.
pub(crate) struct Feed {
    /// `None` after the watch has failed; callers then poll.
    watch: Option<Watch>,
    revision: u64,
    leader: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FeedEvent {
    /// Something changed. Reads older than [`Feed::revision`] are outdated.
    Change,
    /// The leader changed. Contains a message for the user.
    Leader(String),
    /// The watch failed.
    Lost,
}

impl Feed {
    /// Creates a feed, which connects on the first call to [`Feed::next`].
    pub(crate) fn new(client: &Client, request: WatchRequest) -> Self {
        Self { watch: Some(client.watch(request)), revision: 0, leader: String::new() }
    }

    /// The newest revision that is known to have changed something.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether the watch is still active.
    pub(crate) fn is_active(&self) -> bool {
        self.watch.is_some()
    }

    /// Waits for the next event, forever if the watch has failed. Cancel-safe.
    pub(crate) async fn next(&mut self) -> FeedEvent {
        let Some(watch) = &mut self.watch else { return std::future::pending().await };
        loop {
            match watch.next().await {
                Ok(WatchEvent::Snapshot { revision, .. } | WatchEvent::Changes { revision, .. }) => {
                    self.revision = self.revision.max(revision);
                    return FeedEvent::Change;
                }
                Ok(WatchEvent::Restarted { .. }) => return FeedEvent::Change,
                Ok(WatchEvent::Bookmark { meta, .. } | WatchEvent::Moved { meta, .. }) => {
                    if let Some(words) = leader_change(&mut self.leader, &meta.leader) {
                        return FeedEvent::Leader(words);
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "watch failed; falling back to polling");
                    self.watch = None;
                    return FeedEvent::Lost;
                }
            }
        }
    }

    /// Records the leader and returns a message if it changed.
    pub(crate) fn leads(&mut self, leader: &str) -> Option<String> {
        leader_change(&mut self.leader, leader)
    }
}

/// Remembers the leader, and describes a change from a `known` one.
pub(crate) fn leader_change(known: &mut String, leader: &str) -> Option<String> {
    if leader.is_empty() || known == leader {
        return None;
    }
    let before = std::mem::replace(known, leader.to_owned());
    (!before.is_empty()).then(|| format!("leader {before} → {leader}, continuing"))
}
