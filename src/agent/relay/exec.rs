//! The exec relay.

use quorate_model::TaskEventKind;
use quorate_runtime::streams::{Exec, ExecInput, ExecOutput};
use quorate_wire::agent::{ExecOrder, RelayResponse, RelayStarted, relay_request, relay_response};
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;

use super::{Ended, Outbound, Relays, main_process, signal};

/// Queue capacity in each direction.
const QUEUE: usize = 4;

/// What a relay is connected to.
#[derive(Clone, Copy)]
pub(super) enum Process {
    /// The order's command.
    Command,
    /// The main process of the container, which outlives the relay.
    Main,
}

impl Relays {
    /// Runs a command. If the manager disconnects or is superseded, terminates the command and waits for it.
    pub(super) async fn exec(
        &self,
        process: Process,
        order: ExecOrder,
        outbound: &Outbound,
        inbound: &mut Streaming<RelayResponse>,
        superseded: impl Future<Output = ()>,
    ) -> Result<(), Ended> {
        let (work, runtime) = self.task(order.task_id, &order.container)?;
        let (sender, input) = mpsc::channel(QUEUE);
        let (output, received) = mpsc::channel(QUEUE);
        let exec = Exec { unit: &work.unit, spec: &work.spec, order, input, output };
        let (hang_up, hung_up) = oneshot::channel::<()>();
        let sending = async {
            // Dropping the receiver notifies the runtime that the caller has disconnected.
            let mut received = received;
            tokio::select! {
                () = forward_output(&mut received, outbound) => {}
                _ = hung_up => {}
            }
        };
        let mut end = None;
        let listening = async {
            end = Some(tokio::select! {
                () = forward_input(inbound, sender) => Ended::Gone,
                // Detects a disconnect even while input forwarding is blocked.
                () = outbound.gone() => Ended::Gone,
                () = superseded => Ended::Superseded,
            });
            drop(hang_up);
            std::future::pending::<()>().await;
        };
        let running = async {
            match process {
                Process::Command => runtime.exec(exec).await.map(Some),
                Process::Main => Box::pin(main_process::attach(&*runtime, &work, exec)).await,
            }
        };
        let code = tokio::select! {
            (code, ()) = async { tokio::join!(running, sending) } => code,
            () = listening => return Err(Ended::Gone),
        };
        match end {
            Some(end) => {
                if let Err(error) = code {
                    // The caller has disconnected, so record the error as a task event.
                    self.worker.record_event(work.unit.task, TaskEventKind::Fault, None, &error.message);
                }
                Err(end)
            }
            None => Ok(outbound.send(relay_request::Body::ExitCode(code?.ok_or(Ended::Gone)?)).await?),
        }
    }
}

/// Forwards output until it closes or the manager disconnects.
async fn forward_output(received: &mut mpsc::Receiver<ExecOutput>, outbound: &Outbound) {
    while let Some(received) = received.recv().await {
        let body = match received {
            ExecOutput::Started => relay_request::Body::Started(RelayStarted {}),
            ExecOutput::Stdout(bytes) => relay_request::Body::Stdout(bytes),
            ExecOutput::Stderr(bytes) => relay_request::Body::Stderr(bytes),
        };
        if outbound.send(body).await.is_err() {
            return;
        }
    }
}

/// Forwards input until the caller disconnects.
async fn forward_input(inbound: &mut Streaming<RelayResponse>, sender: mpsc::Sender<ExecInput>) {
    loop {
        let body = match inbound.message().await {
            Ok(Some(message)) => message.body,
            Ok(None) | Err(_) => return,
        };
        let input = match body {
            Some(relay_response::Body::Stdin(bytes)) => ExecInput::Stdin(bytes),
            Some(relay_response::Body::StdinClosed(_)) => ExecInput::StdinClosed,
            Some(relay_response::Body::Resize(size)) => {
                let cells = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
                ExecInput::Resize(cells(size.rows), cells(size.columns))
            }
            Some(relay_response::Body::Signal(name)) => match signal(&name) {
                Ok(signal) => ExecInput::Signal(signal),
                Err(_) => continue,
            },
            Some(_) | None => continue,
        };
        // The runtime stops reading when the command exits. The caller still waits for the output and the exit code.
        let _exited = sender.send(input).await;
    }
}
