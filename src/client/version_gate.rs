//! Keeps a request away from managers that would silently drop some of its fields.

use quorate_model::{ClusterVersion, JobSpec};
use quorate_wire::api::{self, raft_service_client::RaftServiceClient};
use quorate_wire::status::{ApiError, Reason};

use crate::{Client, ClientError, calls::ApiRequest, client::Kind};

impl ApiRequest for api::GetRaftStatusRequest {}

impl Client {
    async fn versions(&self) -> Result<api::GetRaftStatusResponse, ClientError> {
        let request = api::GetRaftStatusRequest::default();
        let call = self.call("get_raft_status", Kind::Ask, request, |channel, request| async move {
            RaftServiceClient::new(channel).get_raft_status(request).await
        });
        Box::pin(call).await
    }

    /// Checks that no manager would skip the request fields of a `feature`.
    pub(crate) async fn require_version(
        &self,
        needs: ClusterVersion,
        feature: &str,
    ) -> Result<(), ClientError> {
        let status = self.versions().await?;
        if status.cluster_version >= needs.0 {
            return Ok(());
        }
        let text = format!("{feature} needs cluster version {}: upgrade every manager", needs.0);
        let error = Box::new(ApiError::new(Reason::ClusterTooOld, text));
        Err(ClientError::Api { error, endpoint: status.meta.unwrap_or_default().manager, request_id: None })
    }

    /// Checks that every manager supports the spec's fields. An older manager cannot: protobuf skips unknown fields.
    ///
    /// If that took a call, returns a client with the rest of the deadline.
    pub(crate) async fn check_support(
        &self,
        spec: Option<&api::JobSpec>,
    ) -> Result<Option<Self>, ClientError> {
        // The managers report a malformed spec.
        let Some(Ok(spec)) = spec.cloned().map(JobSpec::try_from) else { return Ok(None) };
        if spec.required_version() == ClusterVersion::V1 {
            return Ok(None);
        }
        let start = self.clock().monotonic();
        let status = self.versions().await?;
        let managers = status
            .members
            .iter()
            .map(|member| (member.name.as_str(), ClusterVersion(member.follows_version)));
        api::check_managers_support(&spec, ClusterVersion(status.cluster_version), managers).map_err(
            |error| {
                let endpoint = status.meta.clone().unwrap_or_default().manager;
                ClientError::Api { error: Box::new(error), endpoint, request_id: None }
            },
        )?;
        let elapsed = self.clock().monotonic().since(start);
        Ok(Some(self.with_deadline(self.options().deadline.saturating_sub(elapsed))))
    }
}
