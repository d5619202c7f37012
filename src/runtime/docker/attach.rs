//! Connects to the standard streams of a container's main process.

use std::collections::HashMap;
use std::time::Duration;

use bollard::Docker;
use bollard::container::{AttachContainerResults, LogOutput};
use bollard::errors::Error;
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, EventsOptionsBuilder, ResizeContainerTTYOptionsBuilder,
};
use futures::StreamExt as _;
use quorate_base::Clock;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::DockerRuntime;
use super::exec::{EXIT_POLL, is_reset, read_ahead::read_ahead};
use super::fault::{Operation, is_status};
use crate::fault::Fault;
use crate::streams::{Attach, ExecInput, ExecOutput};
use crate::timeout::within;

/// Only a running container has a terminal to resize, and the engine does not announce its start here.
const RESIZE_RETRY: Duration = Duration::from_millis(10);
const MAX_RESIZE_ATTEMPTS: u32 = 1000;
/// The output can end just before the engine reports the exit.
const MAX_EXIT_POLLS: u32 = 8;

impl DockerRuntime {
    pub(super) async fn attach_main(&self, attach: Attach<'_>) -> Result<(), Fault> {
        let engine = self.engine().await?;
        let name = self.names.of(&attach.work.unit);
        let mut streaming = std::pin::pin!(self.stream_main(&engine, attach));
        tokio::select! {
            // First, so that it reaches the engine before the output does, and is noticed before a clean end.
            biased;
            () = until_engine_stops(&engine, &name) => {}
            result = &mut streaming => return result,
        }
        streaming.await?;
        Err(Fault::unavailable("the engine has restarted, and may have cut off the output"))
    }

    async fn stream_main(&self, engine: &Docker, attach: Attach<'_>) -> Result<(), Fault> {
        let Attach { work, input, output } = attach;
        let name = self.names.of(&work.unit);
        let has_input = work.spec.options.engine.as_ref().is_some_and(|engine| engine.stdin_open);
        let options =
            AttachContainerOptionsBuilder::new().stream(true).stdin(has_input).stdout(true).stderr(true);
        let attached = engine.attach_container(&name, Some(options.build())).await;
        let AttachContainerResults { output: stream, input: stdin } =
            attached.map_err(|error| Operation::Inspect.fault(&error))?;
        let _gone = output.send(ExecOutput::Started).await;

        let container = Container { engine, clock: &self.clock, name: &name, has_tty: work.spec.options.tty };
        let (sink, buffered) = mpsc::channel(1);
        let exits = futures::stream::repeat(()).then(|()| container.maybe_exited());
        let copying =
            async { tokio::join!(read_ahead(stream, exits, sink), forward_output(buffered, &output)).1 };
        let copied = tokio::select! {
            copied = copying => copied,
            () = container.forward_input(input, stdin) => return Ok(()),
        };
        match copied {
            Err(error) if !(has_input && is_reset(&error)) => Err(Operation::Inspect.fault(&error)),
            _ => container.confirm_exit().await,
        }
    }
}

/// Holds a connection that only the engine's end closes.
///
/// The output cannot show that end. With socket activation the next call waits for the new engine, which may report
/// an ordinary exit.
async fn until_engine_stops(engine: &Docker, container: &str) {
    let filters = HashMap::from([("container", vec![container]), ("event", vec!["destroy"])]);
    let mut events = engine.events(Some(EventsOptionsBuilder::new().filters(&filters).build()));
    loop {
        match events.next().await {
            Some(Ok(_)) => {}
            // A proxy in front of the engine may forbid events.
            Some(Err(Error::DockerResponseServerError { .. })) => std::future::pending().await,
            Some(Err(_)) | None => return,
        }
    }
}

struct Container<'a> {
    engine: &'a Docker,
    clock: &'a Clock,
    name: &'a str,
    has_tty: bool,
}

impl Container<'_> {
    /// Waits until the engine no longer confirms that the container runs. It blocks the call while it handles the exit.
    async fn maybe_exited(&self) {
        loop {
            self.clock.sleep(EXIT_POLL).await;
            let inspected =
                within(self.clock, EXIT_POLL, self.engine.inspect_container(self.name, None)).await;
            let state = inspected.and_then(Result::ok).and_then(|container| container.state);
            if state.and_then(|state| state.running) != Some(true) {
                return;
            }
        }
    }

    /// An engine that restarts with live-restore ends the output in the same way as an exit does.
    async fn confirm_exit(&self) -> Result<(), Fault> {
        for _ in 0..MAX_EXIT_POLLS {
            let state = match self.engine.inspect_container(self.name, None).await {
                Ok(container) => container.state,
                Err(error) if is_status(&error, 404) => None,
                Err(error) => return Err(Operation::Inspect.fault(&error)),
            };
            if state.and_then(|state| state.running) != Some(true) {
                return Ok(());
            }
            self.clock.sleep(EXIT_POLL).await;
        }
        Err(Fault::unavailable("the engine has closed the output of a running container"))
    }

    /// Runs until the caller drops its sender.
    async fn forward_input(&self, mut input: mpsc::Receiver<ExecInput>, stdin: impl AsyncWrite) {
        let mut stdin = std::pin::pin!(stdin);
        while let Some(received) = input.recv().await {
            match received {
                ExecInput::Stdin(bytes) => {
                    // A program may close its input and keep running.
                    let _ = stdin.write_all(&bytes).await;
                    let _ = stdin.flush().await;
                }
                // With a terminal, the engine would close the output instead.
                ExecInput::StdinClosed if !self.has_tty => drop(stdin.shutdown().await),
                ExecInput::Resize(rows, columns) if self.has_tty => self.resize(rows, columns).await,
                ExecInput::StdinClosed | ExecInput::Resize(..) | ExecInput::Signal(_) => {}
            }
        }
    }

    async fn resize(&self, rows: u16, columns: u16) {
        let size = ResizeContainerTTYOptionsBuilder::new().h(rows.into()).w(columns.into()).build();
        for _ in 0..MAX_RESIZE_ATTEMPTS {
            if self.engine.resize_container_tty(self.name, size.clone()).await.is_ok() {
                return;
            }
            self.clock.sleep(RESIZE_RETRY).await;
        }
    }
}

async fn forward_output(
    mut buffered: mpsc::Receiver<Result<LogOutput, Error>>,
    output: &mpsc::Sender<ExecOutput>,
) -> Result<(), Error> {
    while let Some(received) = buffered.recv().await {
        let piece = match received? {
            LogOutput::StdErr { message } => ExecOutput::Stderr(message),
            LogOutput::StdOut { message } | LogOutput::Console { message } => ExecOutput::Stdout(message),
            LogOutput::StdIn { .. } => continue,
        };
        if output.send(piece).await.is_err() {
            break;
        }
    }
    Ok(())
}
