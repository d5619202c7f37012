//! Commands in containers.

use std::time::Duration;

use quorate_wire::api::task_service_client::TaskServiceClient;
use quorate_wire::api::{ExecRequest, ExecResponse, ExecStart, exec_request, exec_response};
use quorate_wire::status::Reason;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::error::{Failure, Try};
use crate::{Client, ClientError};

/// Capacity of the input queue.
const INPUT_CAPACITY: usize = 16;
/// How long a manager may take to start a command.
const START_DEADLINE: Duration = Duration::from_secs(15);

/// A command that runs in a task's container. Dropping it ends the command.
pub struct Exec {
    say: mpsc::Sender<ExecRequest>,
    receive: Streaming<ExecResponse>,
    endpoint: String,
}

impl Client {
    /// Starts a command in a task's container, at most once. If the outcome is unknown, the call fails without
    /// retrying. The client's deadline applies only to starting the command.
    ///
    /// # Errors
    /// The request was rejected, or no manager responded.
    pub async fn exec(&self, start: ExecStart) -> Result<Exec, ClientError> {
        let deadline = self.clock().monotonic().saturating_add(self.options().deadline);
        let mut tries = Vec::new();
        let mut candidates = self.set().candidates(true);
        candidates.sort_by_key(|one| (one.rank.not_leader, one.rank.cooling, one.rank.latency));
        for candidate in candidates {
            let limit = deadline.since(self.clock().monotonic()).min(START_DEADLINE);
            if limit.is_zero() {
                break;
            }
            let (say, said) = mpsc::channel(INPUT_CAPACITY);
            let first = ExecRequest { body: Some(exec_request::Body::Start(start.clone())) };
            // A fresh channel has room.
            let _full = say.try_send(first);
            let mut client = TaskServiceClient::new(candidate.channel);
            let call = client.exec(self.message(ReceiverStream::new(said)));
            let failure = match tokio::time::timeout(limit, call).await {
                Ok(Ok(receive)) => {
                    let endpoint = candidate.address;
                    return Ok(Exec { say, receive: receive.into_inner(), endpoint });
                }
                Ok(Err(status)) => Failure::of(status),
                Err(_) => Failure::Lost("request timed out".to_owned()),
            };
            let elsewhere = match &failure {
                Failure::NotConnected(_) => true,
                Failure::Api(error) => {
                    matches!(error.reason, Reason::NoLeader | Reason::NotLeader | Reason::ShuttingDown)
                }
                Failure::Lost(_) | Failure::Foreign(_) => false,
            };
            if !elsewhere {
                return Err(failed(failure, candidate.address));
            }
            tries.push(Try { endpoint: candidate.address, times: 1, failure: failure.description() });
        }
        Err(ClientError::Unreachable { tries })
    }
}

fn failed(failure: Failure, endpoint: String) -> ClientError {
    match failure {
        Failure::Api(error) => ClientError::Api { error, endpoint, request_id: None },
        Failure::NotConnected(description) | Failure::Lost(description) => {
            let message = format!("{description}: the command may or may not have been started");
            ClientError::Foreign { endpoint, code: tonic::Code::Unavailable, message }
        }
        Failure::Foreign(status) => {
            ClientError::Foreign { endpoint, code: status.code(), message: status.message().to_owned() }
        }
    }
}

impl Exec {
    /// Returns an input handle that can be used concurrently with [`Exec::next`].
    #[must_use]
    pub fn input(&self) -> Input {
        Input(self.say.clone())
    }

    /// Returns the next output message, or `None` after the exit code. Cancel safe.
    ///
    /// # Errors
    /// The connection or the command was lost, which terminates the command.
    pub async fn next(&mut self) -> Result<Option<exec_response::Body>, ClientError> {
        match self.receive.message().await {
            Ok(message) => Ok(message.and_then(|message| message.body)),
            Err(status) => Err(match Failure::of(status) {
                Failure::NotConnected(description) | Failure::Lost(description) => ClientError::Foreign {
                    endpoint: self.endpoint.clone(),
                    code: tonic::Code::Unavailable,
                    message: format!("{description}: the command was terminated"),
                },
                other => failed(other, self.endpoint.clone()),
            }),
        }
    }
}

/// A handle for sending input to a command.
#[derive(Clone)]
pub struct Input(mpsc::Sender<ExecRequest>);

impl Input {
    /// Sends input. Returns `false` if the command has ended.
    pub async fn say(&self, body: exec_request::Body) -> bool {
        self.0.send(ExecRequest { body: Some(body) }).await.is_ok()
    }
}
