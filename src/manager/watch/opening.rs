//! The first phase of a watch: a snapshot, or a bookmark when resuming.

use bytes::Bytes;
use prost::Message as _;
use quorate_base::tasks::TaskGroup;
use quorate_model::Revision;
use quorate_state::State;
use quorate_telemetry::metrics;
use quorate_wire::api::{self as pb, change};
use tokio::sync::oneshot;

use super::{End, MAX_BYTES, MAX_CHANGES, Watch, follow::ChangeStream, message};
use crate::{
    request::output::{Disconnected, Output},
    watch::hub::{filter::Filter, object_view::ObjectView},
};

/// Objects examined between yields to the runtime.
const YIELD_INTERVAL: usize = 2000;

/// A watch in its first phase.
pub(super) struct Opening {
    pub(super) watch: Watch,
    pub(super) output: Output<Bytes>,
}

impl Opening {
    /// Sends the snapshot, hands the watch to the connection, then supervises it until it ends.
    pub(super) async fn run(
        mut self,
        snapshot: Option<State>,
        follow: oneshot::Sender<ChangeStream>,
        group: &TaskGroup,
    ) {
        let begun = tokio::select! {
            begun = self.open(snapshot) => begun.map_err(|gone| match gone {
                Disconnected::Closed => None,
                Disconnected::TooSlow => Some(End::TooSlow),
            }),
            () = group.cancelled() => Err(Some(End::Stopping)),
        };
        match begun {
            Ok(()) => {
                let (change_stream, guard) = ChangeStream::new(self.watch);
                self.output.end(None);
                drop(self.output);
                // An error means that the client left.
                let _left = follow.send(change_stream);
                guard.run(group).await;
            }
            Err(None) => {}
            Err(Some(end)) => {
                metrics::api_watches_cut(end.label(), 1);
                self.output.end(Some(self.watch.error(end)));
            }
        }
    }

    async fn open(&mut self, snapshot: Option<State>) -> Result<(), Disconnected> {
        let Some(state) = snapshot else { return self.output.offer(self.watch.bookmark()).await };
        let sent = tokio::time::timeout(self.watch.limits.snapshot, self.begin(state)).await;
        sent.unwrap_or(Err(Disconnected::TooSlow))
    }

    /// Sends the snapshot and the bookmark that ends it.
    ///
    /// While a large snapshot is being read, later changes may be evicted from the ring. The snapshot is then
    /// extended with the difference to a newer view. For a client that keeps up, each difference is smaller than
    /// the last.
    async fn begin(&mut self, state: State) -> Result<(), Disconnected> {
        let mut previous = None;
        let mut state = state;
        loop {
            self.send_objects(previous.as_ref(), &state).await?;
            // Drain first, so that there is no delay between the check below and reading the ring.
            self.output.read().await?;
            let reached = state.applied().index;
            if self.watch.hub.oldest() <= reached {
                self.watch.reach(reached);
                return self.output.offer(self.watch.bookmark()).await;
            }
            previous = Some(std::mem::replace(&mut state, self.watch.core.node.view()));
        }
    }

    /// Sends the matching objects of `state`, or only those that differ from `previous`.
    pub(super) async fn send_objects(
        &mut self,
        previous: Option<&State>,
        state: &State,
    ) -> Result<(), Disconnected> {
        let Self { watch, output } = self;
        let mut part = Part { message: part(state.applied().index), bytes: 0, looked_at: 0 };
        part.message.meta = Some(watch.core.meta(state));
        let previous = previous.map(ObjectView::of);
        let now = ObjectView::of(state);
        let matches = |filter: &Filter, state: &ObjectView<'_>, object: &_| {
            state.tags(object).is_some_and(|tags| filter.matches(&tags))
        };
        for old in previous.iter().flat_map(|previous| previous.objects(&watch.filter)) {
            part.maybe_yield().await;
            let stays = || now.find(&old).is_some_and(|object| matches(&watch.filter, &now, &object));
            if previous.as_ref().is_some_and(|previous| matches(&watch.filter, previous, &old)) && !stays() {
                // An object that merely stopped matching is sent in its current form.
                let object = match now.find(&old) {
                    Some(object) => now.object(&object, &watch.grants),
                    None => previous.as_ref().and_then(|previous| previous.object(&old, &watch.grants)),
                };
                part.add(output, pb::ChangeKind::Deleted, object).await?;
            }
        }
        for object in now.objects(&watch.filter) {
            part.maybe_yield().await;
            let known = |previous: &ObjectView<'_>| {
                let old = previous.find(&object);
                old.is_some_and(|old| matches(&watch.filter, previous, &old))
                    && now.is_as_in(previous, &object)
            };
            if matches(&watch.filter, &now, &object) && !previous.as_ref().is_some_and(known) {
                part.add(output, pb::ChangeKind::Present, now.object(&object, &watch.grants)).await?;
            }
        }
        if !part.message.changes.is_empty() {
            output.offer(message::encoded(&part.message)).await?;
        }
        Ok(())
    }
}

/// A snapshot message being assembled.
struct Part {
    message: pb::WatchResponse,
    bytes: usize,
    looked_at: usize,
}

impl Part {
    /// Yields periodically, so that a selective filter does not block a worker for a whole scan.
    async fn maybe_yield(&mut self) {
        self.looked_at += 1;
        if self.looked_at.is_multiple_of(YIELD_INTERVAL) {
            tokio::task::yield_now().await;
        }
    }

    /// Adds an object and sends the message if it is full.
    async fn add(
        &mut self,
        output: &mut Output<Bytes>,
        kind: pb::ChangeKind,
        object: Option<change::Object>,
    ) -> Result<(), Disconnected> {
        let change = pb::Change { kind: kind.into(), object };
        self.bytes += change.encoded_len();
        self.message.changes.push(change);
        if self.message.changes.len() < MAX_CHANGES && self.bytes < MAX_BYTES {
            return Ok(());
        }
        let next = part(Revision(self.message.revision));
        self.bytes = 0;
        output.offer(message::encoded(&std::mem::replace(&mut self.message, next))).await
    }
}

fn part(revision: Revision) -> pb::WatchResponse {
    pb::WatchResponse { revision: revision.0, partial: true, snapshot: true, ..pb::WatchResponse::default() }
}
