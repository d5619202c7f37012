//! Watches. The `hub` turns state updates into changes, and each watch sends a snapshot and then follows them.
//!
//! Responses are raw bytes, so that a change is encoded only once for thousands of watchers.

pub(crate) mod body;
mod follow;
pub(crate) mod hub;
mod message;
mod opening;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::Revision;
use quorate_raft::{Impairment, ReadError};
use quorate_state::access::Grants;
use quorate_telemetry::metrics;
use quorate_wire::{
    api as pb,
    common::{Consistency, timestamp},
    status::{ApiError, Reason},
};
use tokio::sync::{oneshot, watch};

use self::{
    body::WatchStream,
    hub::{Hub, filter::Filter, registry::WatchHandle},
    opening::Opening,
};
use crate::{
    access,
    config::WatchLimits,
    core::Core,
    request::{
        RETRY_AFTER,
        output::Output,
        slots::{Slot, Slots},
    },
};

/// How long a lagging manager may take to reach the start revision.
const LAG_DEADLINE: Duration = Duration::from_secs(2);
/// Limits per message.
const MAX_CHANGES: usize = 500;
const MAX_BYTES: usize = 1 << 20;

/// Serves watches.
#[derive(Clone)]
pub(crate) struct WatchApi {
    core: Core,
    hub: Hub,
    limits: WatchLimits,
    group: TaskGroup,
    open: Slots,
}

impl WatchApi {
    /// The service; `group` ends with the manager.
    pub(crate) fn new(core: Core, hub: Hub, limits: WatchLimits, group: TaskGroup) -> Self {
        Self { core, hub, limits, group, open: Slots::new(limits.open) }
    }

    /// Acquires a permit for one watch.
    fn permit(&self) -> Result<WatchPermit, ApiError> {
        let slot = self.open.acquire(access::caller_key()).map_err(|limit| {
            ApiError::new(Reason::TooManyWatches, limit.describe("watches")).after(Duration::from_secs(1))
        })?;
        let permit = WatchPermit { slot: Some(slot), open: self.open.clone() };
        permit.measure();
        Ok(permit)
    }

    /// Makes sure that this manager has the changes after `cursor`.
    async fn check(&self, cursor: Revision) -> Result<(), ApiError> {
        let oldest = self.hub.oldest();
        if cursor < oldest {
            return Err(compacted(cursor, oldest));
        }
        let mut head = self.hub.head();
        let reached = head.wait_for(|head| *head >= cursor);
        if tokio::time::timeout(self.core.at_most(LAG_DEADLINE), reached).await.is_ok() {
            return Ok(());
        }
        // Does it lag, or is there no such revision?
        let asked = tokio::time::timeout(self.core.at_most(LAG_DEADLINE), self.core.node.read_index()).await;
        let applied = *self.core.node.applied().borrow();
        match asked {
            Ok(Ok(confirmed)) if confirmed < cursor => {
                let text = format!("revision {cursor} is in the future: the latest revision is {confirmed}");
                let error = ApiError::new(Reason::RevisionInFuture, text).with("revision", cursor);
                Err(error.with("applied", confirmed))
            }
            Ok(Ok(_)) => Ok(()),
            Ok(Err(ReadError::NoLeader)) => Err(self.core.no_leader()),
            Ok(Err(_)) | Err(_) => {
                let text = format!("this manager is at revision {applied} and has not caught up to {cursor}");
                let error = ApiError::new(Reason::StaleRead, text).with("manager", &self.core.name);
                Err(error.with("applied", applied).with("wanted", cursor).after(RETRY_AFTER))
            }
        }
    }
}

/// A permit for one watch, which also maintains the open-watches gauge.
struct WatchPermit {
    slot: Option<Slot>,
    open: Slots,
}

impl WatchPermit {
    fn measure(&self) {
        metrics::api_watch_streams(self.open.in_use());
    }
}

impl Drop for WatchPermit {
    fn drop(&mut self) {
        drop(self.slot.take());
        self.measure();
    }
}

fn compacted(cursor: Revision, oldest: Revision) -> ApiError {
    let text =
        format!("revision {cursor} has been compacted; the oldest revision to resume from is {oldest}");
    ApiError::new(Reason::RevisionCompacted, text).with("revision", cursor).with("oldest", oldest)
}

impl WatchApi {
    /// Opens a watch.
    ///
    /// # Errors
    /// An invalid filter, an unavailable revision, no leader, or too many watches.
    pub(crate) async fn watch(&self, request: &pb::WatchRequest) -> Result<WatchStream, ApiError> {
        let filter = Filter::read(request)?;
        let is_stale = request.read.as_ref().is_some_and(|read| read.consistency() == Consistency::Stale);
        let impairment = *self.core.node.impairment().borrow();
        if let Some(end) = End::of(impairment, is_stale) {
            return Err(end.error(&self.core, Revision(request.start_revision)));
        }
        let permit = self.permit()?;
        let snapshot = if request.start_revision == 0 {
            Some(self.core.view(request.read.as_ref()).await?)
        } else {
            self.check(Revision(request.start_revision)).await?;
            None
        };
        let (output, responses) = Output::new(self.limits.stall_timeout);
        let (follow, changes) = oneshot::channel();
        let begins =
            snapshot.as_ref().map_or(Revision(request.start_revision), |state| state.applied().index);
        let open = self.hub.register(begins);
        let watch = Watch {
            core: self.core.clone(),
            handle: open.handle(),
            head: self.hub.head(),
            hub: self.hub.clone(),
            cursor: Revision(request.start_revision),
            filter,
            grants: access::grants(),
            limits: self.limits,
            is_stale,
        };
        let group = self.group.clone();
        self.group.spawn(TaskKind::best_effort("watch").drains(), async move {
            Opening { watch, output }.run(snapshot, follow, &group).await;
            drop((permit, open));
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(WatchStream::Opening(responses, changes))
    }

    /// Opens a watch and decodes its messages, for in-process callers.
    ///
    /// # Errors
    /// As [`Self::watch`].
    #[cfg(quorate_sim)]
    pub(crate) async fn watch_decoded(
        &self,
        request: &pb::WatchRequest,
    ) -> Result<impl futures::Stream<Item = Result<pb::WatchResponse, tonic::Status>> + use<>, ApiError> {
        use {futures::StreamExt as _, prost::Message as _};
        let decoded = |message: Bytes| {
            pb::WatchResponse::decode(message.slice(message::PREFIX..))
                .map_err(|error| tonic::Status::internal(error.to_string()))
        };
        Ok(self.watch(request).await?.map(move |item| item.and_then(decoded)))
    }
}

/// One watch.
struct Watch {
    core: Core,
    hub: Hub,
    head: watch::Receiver<Revision>,
    /// The last revision sent in full. Zero until the snapshot has been sent.
    cursor: Revision,
    /// Publishes the position for the lag metric. During the snapshot it holds the snapshot's revision.
    handle: Arc<WatchHandle>,
    filter: Filter,
    /// What the caller could do when the watch began.
    grants: Grants,
    limits: WatchLimits,
    /// Whether the caller accepts this manager's state without a leader.
    is_stale: bool,
}

/// Why a watch ends.
#[derive(Debug, Clone, Copy)]
enum End {
    TooSlow,
    Compacted(Revision),
    Stopping,
    Lagging,
    Leaderless,
}

impl End {
    /// Why an impaired manager cannot serve a watch. An open watch would say that nothing happens.
    fn of(impairment: Option<Impairment>, is_stale: bool) -> Option<Self> {
        match impairment? {
            Impairment::Lagging => Some(Self::Lagging),
            Impairment::Leaderless if !is_stale => Some(Self::Leaderless),
            Impairment::Leaderless | Impairment::WritesStalled => None,
        }
    }

    /// The error for a watch that has reached `cursor`.
    fn error(self, core: &Core, cursor: Revision) -> ApiError {
        let error = match self {
            Self::TooSlow => {
                let text = match cursor {
                    Revision(0) => {
                        "the snapshot was read too slowly; narrow the filter or read faster".to_owned()
                    }
                    cursor => format!("the watch was read too slowly; resume after revision {cursor}"),
                };
                ApiError::new(Reason::WatchTooSlow, text)
            }
            Self::Compacted(oldest) => compacted(cursor, oldest),
            Self::Stopping => {
                ApiError::new(Reason::ShuttingDown, "this manager is stopping").after(RETRY_AFTER)
            }
            Self::Lagging => {
                let text = "this manager does not apply what the leader commits; resume the watch on another";
                ApiError::new(Reason::StaleRead, text).after(RETRY_AFTER)
            }
            Self::Leaderless => core.no_leader(),
        };
        error.with("revision", cursor).with("manager", &core.name)
    }

    /// The metric label.
    const fn label(self) -> &'static str {
        match self {
            Self::TooSlow => "slow",
            Self::Compacted(_) => "compacted",
            Self::Stopping => "stopping",
            Self::Lagging => "lagging",
            Self::Leaderless => "leaderless",
        }
    }
}

impl Watch {
    fn reach(&mut self, cursor: Revision) {
        self.cursor = cursor;
        self.handle.reach(cursor);
    }

    /// A bookmark at the current position.
    fn bookmark(&self) -> Bytes {
        let view = self.core.node.view();
        let message = pb::WatchResponse {
            revision: self.cursor.0,
            bookmark: true,
            time: Some(timestamp(view.now())),
            meta: Some(self.core.meta(&view)),
            ..pb::WatchResponse::default()
        };
        message::encoded(&message)
    }

    /// The error that ends the stream.
    fn error(&self, end: End) -> ApiError {
        end.error(&self.core, self.cursor)
    }
}
