//! The read path: linearizable, bounded and stale views.

use std::time::Duration;

use quorate_model::{Invalid, Revision};
use quorate_raft::ReadError;
use quorate_state::State;
use quorate_telemetry::metrics;
use quorate_wire::{
    api::parse_session_token,
    common,
    status::{ApiError, Reason},
};

use super::Core;
use crate::request::{RETRY_AFTER, invalid};

/// How long a linearizable read waits for a quorum.
const READ_DEADLINE: Duration = Duration::from_secs(5);
/// How long a bounded read waits for its bounds.
const BOUND_DEADLINE: Duration = Duration::from_secs(2);

impl Core {
    /// Returns a view at the requested consistency level.
    ///
    /// # Errors
    /// [`Reason::NoLeader`] or [`Reason::ReadTimeout`] when no quorum confirms the leader, [`Reason::StaleRead`] when
    /// this manager does not reach the bounds in time, [`Reason::RevisionInFuture`] for a bound that no manager has
    /// reached, and [`Reason::ArgumentInvalid`].
    pub async fn view(&self, options: Option<&common::ReadOptions>) -> Result<State, ApiError> {
        let Some(options) = options else { return self.newest(Revision(0)).await };
        let min_revision = self.required_revision(options)?;
        let staleness = staleness(options)?;
        let bounded = min_revision > Revision(0) || staleness.is_some();
        match common::Consistency::try_from(options.consistency) {
            Ok(common::Consistency::Unspecified | common::Consistency::Linearizable) => {
                self.newest(min_revision).await
            }
            Ok(common::Consistency::Bounded) if !bounded => Err(argument(
                "read.consistency",
                "a bounded read needs a bound: min_revision, max_staleness or session_token",
            )),
            Ok(common::Consistency::Stale) if !bounded => {
                metrics::reads("stale", "ok", 1);
                Ok(self.node.view())
            }
            Ok(common::Consistency::Stale | common::Consistency::Bounded) => {
                let read = self.within(min_revision, staleness).await;
                metrics::reads("bounded", if read.is_ok() { "ok" } else { "failed" }, 1);
                read
            }
            Err(_) => Err(argument(
                "read.consistency",
                &format!("unknown value {}: use linearizable, bounded or stale", options.consistency),
            )),
        }
    }

    /// A linearizable view: it includes every acknowledged write.
    async fn newest(&self, min_revision: Revision) -> Result<State, ApiError> {
        let started = self.clock.monotonic();
        let read = self.linearize().await;
        metrics::raft_read_index_duration(self.clock.monotonic().since(started));
        metrics::reads("linearizable", if read.is_ok() { "ok" } else { "failed" }, 1);
        read?;
        let view = self.node.view();
        let applied = view.applied().index;
        if min_revision <= applied {
            return Ok(view);
        }
        Err(self.in_future(min_revision, applied))
    }

    /// Waits for a view that satisfies both bounds.
    async fn within(&self, min_revision: Revision, staleness: Option<Duration>) -> Result<State, ApiError> {
        if let Some(limit) = staleness {
            let read = self.node.read_within(limit);
            let Ok(Ok(_)) = tokio::time::timeout(self.cluster_wait(BOUND_DEADLINE), read).await else {
                return Err(
                    self.stale("no quorum has confirmed its state within max_staleness", min_revision)
                );
            };
        }
        let arrival = async {
            tokio::select! {
                biased;
                applied = self.node.wait_applied(min_revision) => match applied {
                    Ok(()) => Ok(self.node.view()),
                    Err(error) => Err(ApiError::new(Reason::ShuttingDown, error.to_string())),
                },
                newest = self.before(min_revision) => Err(self.in_future(min_revision, newest)),
            }
        };
        let arrived = tokio::time::timeout(self.cluster_wait(BOUND_DEADLINE), arrival).await;
        arrived.unwrap_or_else(|_| {
            Err(self.stale("the requested revision was not applied in time", min_revision))
        })
    }

    /// Resolves with the latest revision if the cluster has not reached `min_revision`. Otherwise stays pending.
    async fn before(&self, min_revision: Revision) -> Revision {
        match self.node.read_index().await {
            Ok(newest) if newest < min_revision => newest,
            // The revision exists and will be replicated here, or there is no quorum to ask.
            _ => std::future::pending().await,
        }
    }

    fn in_future(&self, wanted: Revision, newest: Revision) -> ApiError {
        let text = format!("revision {wanted} is in the future: the latest revision is {newest}");
        ApiError::new(Reason::RevisionInFuture, text)
            .with("revision", wanted)
            .with("applied", newest)
            .with("manager", self.name.as_str())
    }

    fn stale(&self, why: &str, wanted: Revision) -> ApiError {
        let heard =
            self.last_contact().map_or_else(|| "never".to_owned(), quorate_base::time::format_duration);
        ApiError::new(Reason::StaleRead, format!("this manager's state is too stale: {why}"))
            .with("applied", self.node.view().applied().index)
            .with("wanted", wanted)
            .with("last_contact", heard)
            .with("manager", self.name.as_str())
            .after(RETRY_AFTER)
    }

    /// The minimum revision that the response must reflect.
    fn required_revision(&self, options: &common::ReadOptions) -> Result<Revision, ApiError> {
        let min_revision = Revision(options.min_revision);
        if options.session_token.is_empty() {
            return Ok(min_revision);
        }
        // A rejoining manager cannot validate the token until it knows its cluster ID.
        let cluster = self.node.view().cluster();
        let cluster = cluster
            .ok_or_else(|| self.stale("it has not caught up with its cluster yet", min_revision))?
            .to_string();
        let seen = parse_session_token(&cluster, &options.session_token)?;
        Ok(min_revision.max(seen))
    }

    async fn linearize(&self) -> Result<(), ApiError> {
        let wait = self.cluster_wait(READ_DEADLINE);
        let read = tokio::time::timeout(wait, self.node.read_index()).await;
        // The leader may have stepped down while the read waited for a quorum.
        let is_led = self.node.leadership().borrow().leader.is_some();
        match read {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(ReadError::NoLeader)) => Err(self.no_leader()),
            Ok(Err(ReadError::Timeout)) | Err(_) if !is_led => Err(self.no_leader()),
            Ok(Err(ReadError::Timeout)) => Err(ApiError::new(
                Reason::ReadTimeout,
                "no quorum confirmed the leader in time; a stale read works without one",
            )),
            Ok(Err(error @ ReadError::Stopped)) => {
                Err(ApiError::new(Reason::ShuttingDown, error.to_string()))
            }
            Err(_) => Err(ApiError::new(
                Reason::ReadTimeout,
                format!(
                    "no quorum confirmed the leader within {}; a stale read works without one",
                    quorate_base::time::format_duration(wait)
                ),
            )),
        }
    }
}

/// Parses `max_staleness`.
fn staleness(options: &common::ReadOptions) -> Result<Option<Duration>, ApiError> {
    let Some(limit) = &options.max_staleness else { return Ok(None) };
    match (u64::try_from(limit.seconds), u32::try_from(limit.nanos)) {
        (Ok(seconds), Ok(nanos)) if nanos < 1_000_000_000 => Ok(Some(Duration::new(seconds, nanos))),
        _ => Err(argument("read.max_staleness", "must be a non-negative duration")),
    }
}

fn argument(path: &str, why: &str) -> ApiError {
    invalid(Invalid::new(path, why))
}
