//! The relay between a client and the console of a one-off task.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::{TaskId, TaskState, TaskStatus};
use quorate_runtime::{Runtime, Work};
use quorate_wire::agent::{AttachOrder, RelayResponse, relay_request, relay_response};
use quorate_wire::common::{AttachOutput, attach_input, attach_output::Body};
use quorate_wire::status::{ApiError, Reason};
use tonic::Streaming;

use super::{Ended, Outbound, Relays, signal};
use crate::task::console::{Client, Origin, Streams};

/// How often the ledger is read while a start or an exit is awaited. It announces no changes.
const STATUS_POLL: Duration = Duration::from_millis(20);

/// What a client has been sent.
#[derive(Default)]
struct Sent {
    started: bool,
    incomplete: bool,
    input_acknowledged: u64,
    output: u64,
}

impl Relays {
    /// Serves a client until the task has ended. The task is not affected if the relay ends earlier.
    pub(super) async fn attach(
        &self,
        order: AttachOrder,
        outbound: &Outbound,
        inbound: &mut Streaming<RelayResponse>,
    ) -> Result<(), Ended> {
        let (work, runtime) = self.task(order.task_id, "")?;
        let reached = order.offsets.unwrap_or_default();
        let client = self.core.consoles.admit(work.unit.task, reached);
        if client.offsets.output != reached.output {
            client.console.change(|streams| streams.is_incomplete = true);
        }
        send(outbound, Body::Opened(client.offsets)).await?;
        tokio::select! {
            sent = self.send_output(&client, &work, &runtime, outbound) => sent,
            () = self.receive_input(&client, &work, &*runtime, inbound) => Err(Ended::Gone),
            () = outbound.gone() => Err(Ended::Gone),
        }
    }

    async fn send_output(
        &self,
        client: &Client,
        work: &Work,
        runtime: &Arc<dyn Runtime>,
        outbound: &Outbound,
    ) -> Result<(), Ended> {
        let task = work.unit.task;
        let mut changes = client.console.subscribe();
        let mut sent = Sent { output: client.offsets.output, ..Sent::default() };
        loop {
            // Before the streams, so that an exit is never reported ahead of the output that preceded it.
            let status = self.status_of(task)?;
            let is_unobserved = {
                let streams = changes.borrow();
                has_run(&status) && !streams.was_connected && !streams.is_incomplete
            };
            if is_unobserved {
                // An earlier agent has started the container.
                client.console.change(|streams| streams.is_incomplete = true);
                if !status.state.is_terminal() {
                    let _reported_as_incomplete =
                        self.core.consoles.connect(Arc::clone(runtime), work.clone()).await;
                }
            }
            let (next, is_watched) = {
                let streams = changes.borrow_and_update();
                if streams.client != client.number {
                    let text = format!("another client has attached to task {task}");
                    return Err(ApiError::new(Reason::WrongState, text).into());
                }
                // The end of the container's output announces its exit.
                let is_watched = sent.started && streams.connections > 0 && !streams.is_incomplete;
                (sent.next(&streams, &status, task)?, is_watched)
            };
            match next {
                Some(last @ Body::ExitCode(_)) => return send(outbound, last).await,
                Some(body) => send(outbound, body).await?,
                None => tokio::select! {
                    _ = changes.changed() => {}
                    () = self.core.clock.sleep(if is_watched { STATUS_POLL * 50 } else { STATUS_POLL }) => {}
                },
            }
        }
    }

    fn status_of(&self, task: TaskId) -> Result<TaskStatus, ApiError> {
        let status = self.core.ledger.read().tasks.get(&task).map(|entry| entry.record.status.clone());
        status.ok_or_else(|| ApiError::new(Reason::TaskNotFound, format!("task {task} was removed")))
    }

    /// Runs until the manager disconnects.
    async fn receive_input(
        &self,
        client: &Client,
        work: &Work,
        runtime: &dyn Runtime,
        inbound: &mut Streaming<RelayResponse>,
    ) {
        let cells = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
        // What a replaced client sends late would be taken for its successor's.
        let change = |change: &dyn Fn(&mut Streams)| {
            client.console.change(|streams| {
                if streams.client == client.number {
                    change(streams);
                }
            });
        };
        while let Ok(Some(message)) = inbound.message().await {
            let Some(relay_response::Body::Attach(input)) = message.body else { continue };
            match input.body {
                Some(attach_input::Body::Stdin(bytes)) => {
                    // Only a client that ignores the window waits here.
                    client.console.until(|streams| !streams.input.is_full()).await;
                    change(&|streams| streams.input.push((), bytes.clone()));
                }
                Some(attach_input::Body::StdinClosed(_)) => change(&|streams| streams.is_input_closed = true),
                Some(attach_input::Body::Resize(size)) => {
                    change(&|streams| streams.size = Some((cells(size.rows), cells(size.columns))));
                }
                Some(attach_input::Body::Acknowledged(offset)) => {
                    change(&|streams| streams.output.acknowledge(offset))
                }
                Some(attach_input::Body::Signal(name)) => {
                    if let Ok(signal) = signal(&name) {
                        let _has_exited = runtime.signal(&work.unit, signal).await;
                    }
                }
                None => {}
            }
        }
    }
}

impl Sent {
    /// The next message, if one is due.
    fn next(
        &mut self,
        streams: &Streams,
        status: &TaskStatus,
        task: TaskId,
    ) -> Result<Option<Body>, ApiError> {
        if !self.started && (has_run(status) || streams.output.end() > 0) {
            self.started = true;
            return Ok(Some(Body::Started(true)));
        }
        if !self.incomplete && streams.is_incomplete {
            self.incomplete = true;
            return Ok(Some(Body::Incomplete(true)));
        }
        if self.input_acknowledged < streams.input.start() {
            self.input_acknowledged = streams.input.start();
            return Ok(Some(Body::Acknowledged(self.input_acknowledged)));
        }
        // A client may acknowledge more than it was sent.
        self.output = self.output.max(streams.output.start());
        if let Some((origin, bytes)) = streams.output.get(self.output) {
            self.output += bytes.len() as u64;
            return Ok(Some(if origin == Origin::Stderr {
                Body::Stderr(bytes)
            } else {
                Body::Stdout(bytes)
            }));
        }
        if !status.state.is_terminal() {
            return Ok(None);
        }
        let Some(code) = status.exit_code else {
            let text = format!("task {task} has ended without an exit code: {}", status.reason);
            return Err(ApiError::new(Reason::TaskNotRunning, text));
        };
        // A connection that was made after the exit never closes.
        let has_all_output = streams.connections == 0 || streams.is_incomplete;
        if !has_all_output {
            return Ok(None);
        }
        // A program may exit with 0 when it is stopped, as by a drain, although its work is not done.
        if code == 0 && status.state != TaskState::Complete {
            let text =
                format!("the command exited with 0, but task {task} did not complete: {}", status.reason);
            return Err(ApiError::new(Reason::TaskNotRunning, text));
        }
        Ok(Some(Body::ExitCode(code)))
    }
}

fn has_run(status: &TaskStatus) -> bool {
    status.state == TaskState::Running || status.exit_code.is_some()
}

async fn send(outbound: &Outbound, body: Body) -> Result<(), Ended> {
    Ok(outbound.send(relay_request::Body::Attach(AttachOutput { body: Some(body) })).await?)
}

#[cfg(test)]
mod tests {
    use quorate_base::Timestamp;

    use super::*;

    fn due(sent: &mut Sent, streams: &Streams, status: &TaskStatus) -> Vec<Body> {
        let mut all = Vec::new();
        while let Some(body) = sent.next(streams, status, TaskId(7)).unwrap() {
            let is_last = matches!(body, Body::ExitCode(_));
            all.push(body);
            if is_last {
                break;
            }
        }
        all
    }

    #[test]
    fn the_exit_code_follows_all_output() {
        let failed =
            TaskStatus { exit_code: Some(3), ..TaskStatus::by_manager(TaskState::Failed, Timestamp::EPOCH) };
        let mut sent = Sent::default();
        let mut streams = Streams::default();
        streams.connections = 1;
        streams.output.push(Origin::Stdout, "early".into());
        assert_eq!(due(&mut sent, &streams, &failed), [Body::Started(true), Body::Stdout("early".into())]);

        streams.output.push(Origin::Stderr, "late".into());
        streams.connections = 0;
        assert_eq!(due(&mut sent, &streams, &failed), [Body::Stderr("late".into()), Body::ExitCode(3)]);
    }

    #[test]
    fn only_a_completed_task_reports_success() {
        let last = |state| {
            let status = TaskStatus { exit_code: Some(0), ..TaskStatus::by_manager(state, Timestamp::EPOCH) };
            let mut sent = Sent { started: true, ..Sent::default() };
            sent.next(&Streams::default(), &status, TaskId(7)).map_err(|error| error.reason)
        };
        assert_eq!(last(TaskState::Complete), Ok(Some(Body::ExitCode(0))));
        assert_eq!(last(TaskState::Shutdown), Err(Reason::TaskNotRunning));
        assert_eq!(last(TaskState::Failed), Err(Reason::TaskNotRunning));
    }

    #[test]
    fn a_task_that_could_not_start_is_an_error() {
        let rejected =
            TaskStatus::by_manager(TaskState::Rejected, Timestamp::EPOCH).with_reason("no such image");
        let error = Sent::default().next(&Streams::default(), &rejected, TaskId(7)).unwrap_err();
        assert_eq!(error.message, "task t7 has ended without an exit code: no such image");
    }
}
