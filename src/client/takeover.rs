//! The steps with which a stack replaces a project of Docker Compose. The client's deadline applies only to beginning one.

use quorate_wire::api::stack_service_client::StackServiceClient;
use quorate_wire::api::{TakeOverStackRequest, TakeOverStackResponse};

use crate::transfer::Responses;
use crate::{Client, ClientError};

/// The reports of a step. The node goes on with the step if this is dropped.
pub struct TakeoverReports(Responses<TakeOverStackResponse>);

impl Client {
    /// Begins a step of a takeover. Repeating one does no harm.
    ///
    /// # Errors
    /// The request was rejected, or no manager responded.
    pub async fn take_over_stack(
        &self,
        request: TakeOverStackRequest,
    ) -> Result<TakeoverReports, ClientError> {
        let call = |channel| {
            let request = self.message(request.clone());
            async move { StackServiceClient::new(channel).take_over_stack(request).await }
        };
        let (response, endpoint) = self.open_once("the step may have begun", call).await?;
        Ok(TakeoverReports(Responses { stream: response.into_inner(), endpoint }))
    }
}

impl TakeoverReports {
    /// Returns the next report. There is none after the one that is `done`. Cancel safe.
    ///
    /// # Errors
    /// The step was refused, or the connection was lost.
    pub async fn next(&mut self) -> Result<TakeOverStackResponse, ClientError> {
        self.0.next().await
    }
}
