//! Commands in containers.

use quorate_wire::api::task_service_client::TaskServiceClient;
use quorate_wire::api::{ExecRequest, ExecResponse, ExecStart, exec_request, exec_response};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::error::Failure;
use crate::open::failed;
use crate::{Client, ClientError};

/// Capacity of the input queue.
const INPUT_CAPACITY: usize = 16;

/// A command that runs in a task's container. Dropping it ends the command.
pub struct Exec {
    say: mpsc::Sender<ExecRequest>,
    receive: Streaming<ExecResponse>,
    endpoint: String,
    /// What a lost connection means.
    if_lost: &'static str,
}

impl Client {
    /// Starts a command in a task's container, at most once. If the outcome is unknown, the call fails without
    /// retrying. The client's deadline applies only to starting the command.
    ///
    /// # Errors
    /// The request was rejected, or no manager responded.
    pub async fn exec(&self, start: ExecStart) -> Result<Exec, ClientError> {
        let call = |channel| {
            let (say, said) = mpsc::channel(INPUT_CAPACITY);
            let first = ExecRequest { body: Some(exec_request::Body::Start(start.clone())) };
            // A fresh channel has room.
            let _full = say.try_send(first);
            let request = self.message(ReceiverStream::new(said));
            async move {
                let response = TaskServiceClient::new(channel).exec(request).await?;
                Ok::<_, Status>((say, response.into_inner()))
            }
        };
        let ((say, receive), endpoint) =
            self.open_once("the command may or may not have been started", call).await?;
        let if_lost =
            if start.main_process { "the container keeps running" } else { "the command was terminated" };
        Ok(Exec { say, receive, endpoint, if_lost })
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
            Err(status) => Err(failed(Failure::of(status), self.endpoint.clone(), self.if_lost)),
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
