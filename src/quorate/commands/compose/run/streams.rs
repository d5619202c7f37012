//! Connects this process's streams and signals to a one-off task.

use std::cell::Cell;
use std::future::pending;

use futures::future::select_all;
use prost::bytes::Bytes;
use quorate_client::{Attach, AttachControl, AttachEnd, AttachEvent, ClientError};
use quorate_compose::OneOff;
use quorate_wire::api::TerminalSize;
use quorate_wire::common::AttachSize;
use quorate_wire::status::Reason;
use tokio::signal::unix::{Signal, SignalKind};
use tokio::sync::{Notify, mpsc};

use super::submit::Submitted;
use super::waiting;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::has_reason;
use crate::commands::task::exec::terminal::{self, Raw};
use crate::render::words::printable;

/// Capacity of each queue.
const QUEUE: usize = 4;
/// As with Docker, this many interrupts end the client even if the command ignores them.
const MAX_INTERRUPTS: u32 = 3;

/// The signals that are passed on to the command.
pub(super) struct Signals(Vec<(&'static str, SignalKind, Signal)>);

impl Signals {
    pub(super) fn listen() -> Result<Self, Failure> {
        let kinds = [
            ("SIGINT", SignalKind::interrupt()),
            ("SIGTERM", SignalKind::terminate()),
            ("SIGHUP", SignalKind::hangup()),
            ("SIGQUIT", SignalKind::quit()),
            ("SIGUSR1", SignalKind::user_defined1()),
            ("SIGUSR2", SignalKind::user_defined2()),
        ];
        let listening = kinds.into_iter().map(|(name, kind)| Ok((name, kind, terminal::signals(kind)?)));
        listening.collect::<Result<_, _>>().map(Self)
    }

    /// The name of the next signal, and the failure of a process that it has ended.
    pub(super) async fn next(&mut self) -> (&'static str, Failure) {
        let receiving = self.0.iter_mut().map(|(name, kind, signal)| {
            Box::pin(async move {
                signal.recv().await;
                (
                    *name,
                    Failure::silent(
                        u8::try_from(i32::from(exit::SIGNAL_BASE) + kind.as_raw_value())
                            .unwrap_or(exit::ERROR),
                    ),
                )
            })
        });
        select_all(receiving).await.0
    }
}

struct Connection<'a> {
    context: &'a Context,
    one_off: &'a OneOff,
    has_started: Cell<bool>,
    started: Notify,
}

/// Runs until the command has ended. Returns whether it has started, and its result.
pub(super) async fn connect(
    context: &Context,
    submitted: &Submitted,
    one_off: &OneOff,
    signals: &mut Signals,
) -> (bool, Result<(), Failure>) {
    let connection = Connection { context, one_off, has_started: Cell::new(false), started: Notify::new() };
    let ended = connection.run(submitted, signals).await;
    (connection.has_started.get(), ended)
}

impl Connection<'_> {
    async fn run(&self, submitted: &Submitted, signals: &mut Signals) -> Result<(), Failure> {
        let (input, stdin) = mpsc::channel(QUEUE);
        let (control, controls) = mpsc::channel(QUEUE);
        let (events, received) = mpsc::channel(QUEUE);
        let attach = Attach {
            namespace: submitted.job.namespace.clone(),
            job: submitted.job.name.clone(),
            stdin,
            controls,
            events,
            patience: self.context.wait_timeout(),
        };
        let attached = async { Ok::<_, Failure>(self.context.client.attach(attach).await) };
        let start_and_input = async {
            tokio::select! {
                biased;
                () = self.started.notified() => {}
                Err(failure) = waiting::until_started(self.context, submitted) => return failure,
            }
            self.forward_input(input).await
        };
        let ended = tokio::select! {
            // Input and signals come first, so that a flood of output cannot delay them.
            biased;
            failure = start_and_input => return Err(failure),
            failure = self.forward_signals(signals, &control) => return Err(failure),
            ended = async { tokio::try_join!(attached, self.print(received)) } => ended?.0,
        };
        self.conclude(ended, &submitted.job.name)
    }

    fn conclude(&self, ended: Result<AttachEnd, ClientError>, job: &str) -> Result<(), Failure> {
        match ended {
            Ok(AttachEnd { exit_code, is_complete: true }) => terminal::exit_with(exit_code),
            Ok(AttachEnd { exit_code, is_complete: false }) => {
                let exit = u8::try_from(exit_code).unwrap_or(exit::ERROR).max(exit::ERROR);
                let text = format!(
                    "the command exited with {exit_code}, but some of its input or output may have been lost"
                );
                let failure = Failure::new(exit, text)
                    .detail("its agent or engine has restarted, or this client was cut off");
                Err(if self.one_off.remove {
                    failure
                } else {
                    failure.hint(format!("quorate logs {job}    show its output"))
                })
            }
            Err(error) if !self.has_started.get() && has_reason(&error, Reason::TaskNotRunning) => {
                Err(waiting::not_started(&error.to_string()))
            }
            Err(error) if has_reason(&error, Reason::PermissionDenied) => Err(Failure::from(error)
                .first_hint("quorate compose run --detach    needs no permission to exec")),
            Err(error) => Err(error.into()),
        }
    }

    /// Prints the events until the client has finished.
    async fn print(&self, mut events: mpsc::Receiver<AttachEvent>) -> Result<(), Failure> {
        let (output, printed) = terminal::printer()?;
        let mut raw = None;
        while let Some(event) = events.recv().await {
            let part = match event {
                AttachEvent::Started => {
                    self.has_started.set(true);
                    self.started.notify_one();
                    raw = self.one_off.tty.then(Raw::enter).transpose()?;
                    continue;
                }
                AttachEvent::Stdout(bytes) => (false, bytes.into()),
                AttachEvent::Stderr(bytes) => (true, bytes.into()),
                AttachEvent::Interrupted(_) if self.context.global.quiet => continue,
                AttachEvent::Interrupted(why) => {
                    let line_end = if raw.is_some() { "\r\n" } else { "\n" };
                    (
                        true,
                        format!("warning: reconnecting to the command: {}{line_end}", printable(&why))
                            .into_bytes(),
                    )
                }
            };
            if output.send(part).await.is_err() {
                // The output thread reports the cause below.
                break;
            }
        }
        drop(output);
        printed.await.unwrap_or(Ok(()))
    }

    /// Forwards standard input. Returns a read error, which must not pass for the end of the input.
    async fn forward_input(&self, input: mpsc::Sender<Bytes>) -> Failure {
        if self.one_off.stdin {
            let mut typed = match terminal::read_stdin() {
                Ok(typed) => typed,
                Err(failure) => return failure,
            };
            while let Some(read) = typed.recv().await {
                let bytes = match read {
                    Ok(bytes) => bytes,
                    Err(error) => {
                        return Failure::new(exit::ERROR, format!("cannot read standard input: {error}"));
                    }
                };
                if input.send(bytes.into()).await.is_err() {
                    // The command has ended.
                    break;
                }
            }
        }
        drop(input);
        pending().await
    }

    /// Forwards signals and terminal sizes. Returns when a signal is to end this client instead.
    async fn forward_signals(&self, signals: &mut Signals, control: &mpsc::Sender<AttachControl>) -> Failure {
        let mut resized = match terminal::signals(SignalKind::window_change()) {
            Ok(resized) => resized,
            Err(failure) => return failure,
        };
        let size = || {
            let TerminalSize { rows, columns } = terminal::window();
            AttachControl::Resize(AttachSize { rows, columns })
        };
        let mut next = self.one_off.tty.then(size);
        let mut interrupts = 0;
        loop {
            // The queue is full only while the command cannot be reached, and an interrupt must still count then.
            let _unreachable = next.map(|request| control.try_send(request));
            next = tokio::select! {
                _ = resized.recv(), if self.one_off.tty => Some(size()),
                (name, failure) = signals.next() => {
                    interrupts += u32::from(matches!(name, "SIGINT" | "SIGTERM"));
                    if !self.has_started.get() || interrupts >= MAX_INTERRUPTS {
                        return failure;
                    }
                    Some(AttachControl::Signal(name.to_owned()))
                }
            };
        }
    }
}
