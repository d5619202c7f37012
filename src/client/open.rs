//! Opens streams that must not be started twice.

use std::time::Duration;

use quorate_wire::status::Reason;
use tonic::Status;
use tonic::transport::Channel;

use crate::error::{Failure, Try};
use crate::{Client, ClientError};

/// How long a manager may take to open a stream.
const START_DEADLINE: Duration = Duration::from_secs(15);

impl Client {
    /// Returns what `call` opens, and the manager's address. It tries another manager only if the call has certainly had
    /// no effect. `if_lost` says what a lost connection means.
    pub(crate) async fn open_once<T, F>(
        &self,
        if_lost: &str,
        call: impl Fn(Channel) -> F,
    ) -> Result<(T, String), ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let deadline = self.clock().monotonic().saturating_add(self.options().deadline);
        let mut tries = Vec::new();
        let mut candidates = self.set().candidates(true);
        candidates.sort_by_key(|one| (one.rank.not_leader, one.rank.cooling, one.rank.latency));
        for candidate in candidates {
            let limit = deadline.since(self.clock().monotonic()).min(START_DEADLINE);
            if limit.is_zero() {
                break;
            }
            let failure = match tokio::time::timeout(limit, call(candidate.channel)).await {
                Ok(Ok(opened)) => return Ok((opened, candidate.address)),
                Ok(Err(status)) => Failure::of(status),
                Err(_) => Failure::Lost("request timed out".to_owned()),
            };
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
            tries.push(Try { endpoint: candidate.address, times: 1, failure: failure.description() });
        }
        Err(ClientError::Unreachable { tries })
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
