//! Admits clients' large writes one at a time. The log is replicated in order, so each holds up all later writes for as
//! long as it needs to cross the links between the managers.

use std::time::Duration;

use quorate_state::Envelope;
use quorate_telemetry::metrics;

use super::{Committed, Proposer, WriteError, result_of};
use crate::access;

/// A smaller write crosses any link that a cluster can work on within seconds.
pub(super) const MIN_BYTES: usize = 256 << 10;
/// How much longer such a write may take: it waits for its turn, tests the links, and crosses them.
pub(super) const EXTRA_WAIT: Duration = Duration::from_secs(30);

impl Proposer {
    pub(super) async fn send_large(&self, envelope: Envelope, bytes: usize) -> Result<Committed, WriteError> {
        let turn = self.shared.large_write.clone().acquire_owned().await.map_err(|_| WriteError::Stopped)?;
        // A client that lost patience has waited here for its own earlier attempt, which must not be sent again.
        let earlier =
            envelope.request.as_ref().and_then(|request| self.node.view().replay(&envelope.actor, request));
        if let Some(record) = earlier.transpose()? {
            access::already_audited();
            metrics::api_idempotent_replays(1);
            return Ok(Committed { revision: record.revision, receipt: record.answer.clone()? });
        }
        if self.node.is_too_slow_for(bytes).await {
            return Err(WriteError::TooLargeForLinks { bytes });
        }
        result_of(self.enqueue(None, envelope, bytes, Some(turn))?).await
    }
}
