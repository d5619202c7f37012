//! Connects the nodes' streams to the task that publishes the map for one term.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{
    sync::lock,
    tasks::{TaskGroup, TaskKind, compute},
};
use quorate_model::NodeId;
use quorate_wire::agent::{MapMessage, NetworkApplied, NetworkHello};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinError,
};

use super::{
    frontier::Frontier,
    publisher::{Acknowledgement, Publisher, Request},
};

/// The minimum time between two updates. A single change is sent at once.
const INTERVAL: Duration = Duration::from_millis(10);
/// The same while networking is off, when only the settings can change the map.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// Each message lengthens the interval by several times its cost, which bounds the map's share of the leader.
const INTERVAL_PER_MESSAGE: Duration = Duration::from_micros(200);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// How many messages a stream may lag behind. Then it is ended, and its agent resumes on a new one.
const BACKLOG: usize = 256;

/// The streams' access to the network map.
#[derive(Default)]
pub(crate) struct Feed {
    requests: Mutex<Vec<Request>>,
    /// Asks for a round although the state has not changed.
    wake: Notify,
    /// Computed only while it has receivers.
    frontier: watch::Sender<Option<Arc<Frontier>>>,
}

impl Feed {
    /// Follows the state until the term's group ends.
    pub(crate) fn start(node: &quorate_raft::Node, group: &TaskGroup) -> Arc<Self> {
        let feed = Arc::new(Self::default());
        group.spawn(TaskKind::critical("network map"), Box::pin(feed.clone().publish(node.clone())));
        feed
    }

    /// Rounds run off the async workers, because one can be as large as the map.
    async fn publish(self: Arc<Self>, node: quorate_raft::Node) -> Result<(), JoinError> {
        let mut applied = node.applied();
        let view = node.view();
        let mut publisher = compute(move || Box::new(Publisher::new(view))).await?;
        loop {
            tokio::select! {
                biased;
                changed = applied.changed() => if changed.is_err() { return Ok(()) },
                () = self.wake.notified() => {}
            }
            let requests = std::mem::take(&mut *lock(&self.requests));
            // After the requests, so that it is no older than the state that their hellos were checked against.
            let view = node.view();
            let interval = if view.network_settings().is_enabled() { INTERVAL } else { IDLE_INTERVAL };
            let feed = self.clone();
            let round = move || {
                let sent = publisher.publish(view, requests);
                feed.frontier.send_replace(feed.has_waiters().then(|| Arc::new(publisher.frontier())));
                (publisher, sent)
            };
            let sent;
            (publisher, sent) = compute(round).await?;
            let share = INTERVAL_PER_MESSAGE.saturating_mul(u32::try_from(sent).unwrap_or(u32::MAX));
            tokio::time::sleep(interval.saturating_add(share).min(MAX_INTERVAL)).await;
        }
    }

    /// Starts a node's messages, and ends those of its earlier stream.
    pub(super) fn subscribe(self: &Arc<Self>, node: NodeId, hello: NetworkHello) -> Subscription {
        let (sender, messages) = mpsc::channel(BACKLOG);
        let applied = Acknowledgement::default();
        lock(&self.requests).push(Request { node, hello, messages: sender, applied: applied.clone() });
        self.wake.notify_one();
        Subscription { feed: self.clone(), messages, applied }
    }

    /// Changes soon, and then whenever a withdrawal may have completed.
    pub(super) fn frontier(&self) -> watch::Receiver<Option<Arc<Frontier>>> {
        let frontier = self.frontier.subscribe();
        self.wake.notify_one();
        frontier
    }

    fn has_waiters(&self) -> bool {
        self.frontier.receiver_count() > 0
    }

    fn wake_for_waiters(&self) {
        if self.has_waiters() {
            self.wake.notify_one();
        }
    }
}

/// One stream's messages and acknowledgements.
pub(super) struct Subscription {
    feed: Arc<Feed>,
    messages: mpsc::Receiver<MapMessage>,
    applied: Acknowledgement,
}

impl Subscription {
    /// Returns `None` if the stream lags too far, or the node has a newer one. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<MapMessage> {
        self.messages.recv().await
    }

    pub(super) fn acknowledge(&self, applied: NetworkApplied) {
        *lock(&self.applied) = Some(applied);
        self.feed.wake_for_waiters();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.messages.close();
        self.feed.wake_for_waiters();
    }
}
