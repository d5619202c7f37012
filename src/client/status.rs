//! Queries sent to every manager individually. They work without a leader and reveal disagreement.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use futures::future::join_all;
use quorate_wire::api;
use quorate_wire::api::cluster_service_client::ClusterServiceClient;
use quorate_wire::api::raft_service_client::RaftServiceClient;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::error::Failure;
use crate::set::Candidate;
use crate::{Client, Try};

/// The result of querying one manager.
#[derive(Clone, Debug)]
pub struct ManagerResponse<A> {
    /// The endpoint that was queried.
    pub endpoint: String,
    /// The response, or the failure.
    pub answer: Result<A, Try>,
}

/// One manager's view of the cluster.
pub type ManagerAnswer = ManagerResponse<api::GetClusterStatusResponse>;

impl Client {
    /// Gets the cluster status from every known or newly discovered manager, concurrently and with one attempt
    /// each. Results are in discovery order and include failures.
    pub async fn cluster_status_each(&self) -> Vec<ManagerAnswer> {
        let ask = |channel, request| async move {
            ClusterServiceClient::new(channel).get_cluster_status(request).await
        };
        let discover = |answer: &api::GetClusterStatusResponse| {
            answer.managers.iter().map(|manager| manager.api_address.clone()).collect()
        };
        self.each(self.try_limit(), api::GetClusterStatusRequest {}, ask, discover).await
    }

    /// Like [`Client::cluster_status_each`], for the Raft status.
    pub async fn raft_status_each(&self) -> Vec<ManagerResponse<api::GetRaftStatusResponse>> {
        let ask =
            |channel, request| async move { RaftServiceClient::new(channel).get_raft_status(request).await };
        let discover = |answer: &api::GetRaftStatusResponse| {
            answer.members.iter().map(|member| member.api_address.clone()).collect()
        };
        self.each(self.try_limit(), api::GetRaftStatusRequest {}, ask, discover).await
    }

    /// Gets the state digests of every known manager. Each waits, up to the deadline, for its digest of `revision`;
    /// 0 means its current state.
    pub async fn state_digests_each(
        &self,
        revision: u64,
    ) -> Vec<ManagerResponse<api::ListStateDigestsResponse>> {
        let ask = |channel, request| async move {
            RaftServiceClient::new(channel).list_state_digests(request).await
        };
        let request = api::ListStateDigestsRequest { revision };
        self.each(self.options().deadline, request, ask, |_| Vec::new()).await
    }

    /// The timeout for one attempt.
    fn try_limit(&self) -> Duration {
        self.options().try_limit.min(self.options().deadline)
    }

    /// Queries every known manager, and those that `discover` finds in the responses.
    async fn each<Q: Clone, A, F>(
        &self,
        limit: Duration,
        body: Q,
        ask: impl Fn(Channel, Request<Q>) -> F,
        discover: impl Fn(&A) -> Vec<String>,
    ) -> Vec<ManagerResponse<A>>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let body = &body;
        let ask = &ask;
        let one = |Candidate { address, channel, .. }: Candidate| async move {
            let mut request = self.message(body.clone());
            request.set_timeout(limit);
            let failure = match tokio::time::timeout(limit, ask(channel, request)).await {
                Ok(Ok(response)) => {
                    return ManagerResponse { endpoint: address, answer: Ok(response.into_inner()) };
                }
                Ok(Err(status)) => Failure::of(status),
                Err(_) => Failure::Lost("request timed out".to_owned()),
            };
            let failed = Try { endpoint: address.clone(), times: 1, failure: failure.description() };
            ManagerResponse { endpoint: address, answer: Err(failed) }
        };
        let mut responses = Vec::new();
        let mut asked = BTreeSet::new();
        loop {
            let mut fresh = self.set().candidates(false);
            fresh.retain(|candidate| asked.insert(candidate.address.clone()));
            if fresh.is_empty() {
                return responses;
            }
            for answer in join_all(fresh.into_iter().map(&one)).await {
                let addresses = answer.answer.as_ref().map(&discover).unwrap_or_default();
                addresses.iter().for_each(|address| self.set().learn(address));
                responses.push(answer);
            }
        }
    }
}
