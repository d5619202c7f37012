//! Opens streams that must not be started twice.

use std::time::Duration;

use quorate_wire::api::cluster_service_client::ClusterServiceClient;
use quorate_wire::status::Reason;
use tonic::Status;
use tonic::transport::Channel;

use crate::attempt::Attempts;
use crate::error::Failure;
use crate::floor::Check;
use crate::{Client, ClientError};

/// How long a manager may take to open a stream.
const START_DEADLINE: Duration = Duration::from_secs(15);

impl Client {
    /// Returns what `call` opens, and the manager's address. It tries again only if the call has certainly had
    /// no effect. `if_lost` says what a lost connection means.
    pub(crate) async fn open_once<T, F>(
        &self,
        if_lost: &str,
        call: impl Fn(Channel) -> F,
    ) -> Result<(T, String), ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let clock = self.clock();
        let options = self.options();
        let start = clock.monotonic();
        let deadline = start.saturating_add(options.deadline);
        let mut attempts =
            Attempts::new(self.fork_rng("open"), options.backoff, options.try_limit, start, deadline);
        while let Some(next) = attempts.next(self.set().candidates(true)) {
            clock.sleep_until(next.at).await;
            let candidate = next.candidate;
            let budget = attempts.budget(&candidate.address, clock.monotonic());
            let probed = Box::pin(self.probe(candidate.channel.clone(), budget)).await;
            let limit = deadline.since(clock.monotonic()).min(START_DEADLINE);
            let failure = match probed {
                Ok(()) => match tokio::time::timeout(limit, call(candidate.channel)).await {
                    Ok(Ok(opened)) => return Ok((opened, candidate.address)),
                    Ok(Err(status)) => Failure::of(status),
                    Err(_) => Failure::Lost("request timed out".to_owned()),
                },
                Err(failure) => failure,
            };
            let redirected = self.note(&candidate.address, &failure);
            let had_no_effect = match &failure {
                Failure::NotConnected(_) => true,
                Failure::Api(error) => {
                    matches!(error.reason, Reason::NoLeader | Reason::NotLeader | Reason::ShuttingDown)
                }
                Failure::Lost(_) | Failure::Foreign(_) => false,
            };
            if !had_no_effect {
                return Err(failed(failure, candidate.address, if_lost));
            }
            let now = clock.monotonic();
            attempts.failed(&candidate.address, now, &failure, redirected);
            // An attempt that the deadline cuts short would turn a certain outcome into an unknown one.
            let has_time = deadline.since(now) >= options.deadline / 4;
            if !has_time || self.gives_up(&attempts, start) {
                break;
            }
        }
        Err(ClientError::Unreachable { tries: attempts.into_tries() })
    }

    /// Fails unless the manager responds within `limit`, and is not too old. A connection outlives an unplugged or frozen
    /// manager, and a request that was sent on it could not be repeated.
    async fn probe(&self, channel: Channel, limit: Duration) -> Result<(), Failure> {
        let mut client = ClusterServiceClient::new(channel.clone());
        // A refusal of the listing must not be mistaken for one of the check.
        let listing = Box::pin(async { Ok(client.list_managers(self.members_request()).await) });
        let response =
            tokio::time::timeout(limit, self.above_floor(channel, Check::Alongside, listing)).await;
        let response = response.map_err(|_| Failure::NotConnected("connection timed out".to_owned()))?;
        let response = response.map_err(|status| match Failure::of(status) {
            Failure::Lost(why) => Failure::NotConnected(why),
            failure => failure,
        })?;
        match response.map_err(Failure::of) {
            Ok(response) => {
                for manager in &response.get_ref().managers {
                    self.set().learn(&manager.api_address);
                }
                Ok(())
            }
            Err(Failure::NotConnected(why) | Failure::Lost(why)) => Err(Failure::NotConnected(why)),
            // The call itself will report a refusal.
            Err(Failure::Api(_) | Failure::Foreign(_)) => Ok(()),
        }
    }
}

/// The error of a stream that is not tried again.
pub(crate) fn failed(failure: Failure, endpoint: String, if_lost: &str) -> ClientError {
    match failure {
        Failure::Api(error) => ClientError::Api { error, endpoint, request_id: None },
        Failure::NotConnected(description) | Failure::Lost(description) => {
            let message = format!("{description}: {if_lost}");
            ClientError::Foreign { endpoint, code: tonic::Code::Unavailable, message }
        }
        Failure::Foreign(status) => {
            ClientError::Foreign { endpoint, code: status.code(), message: status.message().to_owned() }
        }
    }
}
