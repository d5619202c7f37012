//! Keeps the agent serving at a shutdown of its machine, until the standby copies have the last changes.

use std::time::Duration;

use quorate_runtime::within;
use quorate_wire::agent::{ReportShutdownRequest, ReportShutdownResponse};
use tracing::{info, warn};

use super::Agent;

/// The longest wait for copies that are in progress.
pub(super) const LIMIT: Duration = Duration::from_secs(10 * 60);
/// The longest wait for a response. This outlasts an election and the search for its winner.
const SILENCE: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);

impl Agent {
    /// Has the leader update the standby copies of the node's volumes, after [`Agent::stop_tasks`]. Gives up without a leader.
    pub async fn send_last_changes(&self) {
        if let Some(volumes) = self.core.volumes.as_ref().filter(|volumes| !volumes.is_empty()) {
            self.await_copies().await;
            volumes.unmount_disks().await;
        }
    }

    async fn await_copies(&self) {
        let why = match within(&self.core.clock, LIMIT, self.until_settled()).await {
            Some(Some(ReportShutdownResponse { unsent: 0, .. })) => return,
            Some(Some(_)) => "a copy cannot be updated; see quorate volume ls",
            Some(None) => "no leader responds",
            None => "copying takes too long",
        };
        warn!(why, "standby copies of this node's volumes may lack the last changes");
    }

    /// The first response with nothing pending. `None` if the leader falls silent.
    async fn until_settled(&self) -> Option<ReportShutdownResponse> {
        let mut pending = 0;
        loop {
            let response = within(&self.core.clock, SILENCE, self.report_shutdown()).await?;
            if response.pending == 0 {
                return Some(response);
            }
            if response.pending != pending {
                pending = response.pending;
                info!(volumes = pending, "sending the last changes to the standby copies");
            }
            self.core.clock.sleep(POLL).await;
        }
    }

    /// Retries until a leader responds.
    async fn report_shutdown(&self) -> ReportShutdownResponse {
        loop {
            let request = ReportShutdownRequest {
                node: self.storage.node.clone(),
                agent_id: self.storage.agent_id.clone(),
                incarnation: self.identity.incarnation,
            };
            match self
                .storage
                .call(|mut rpc| Box::pin(async move { rpc.report_shutdown(request).await }))
                .await
            {
                Ok(response) => return response,
                Err(status) => tracing::debug!(error = status.message(), "cannot report the shutdown"),
            }
            self.core.clock.sleep(POLL).await;
        }
    }
}
