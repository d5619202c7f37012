//! Connects an exec relay to the main process of a running container.

use std::time::Duration;

use futures::future::maybe_done;
use quorate_runtime::streams::{Attach, Exec, ExecInput, failed};
use quorate_runtime::{Observed, Runtime, Work};
use quorate_wire::agent::ExecOrder;
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;

/// How long after the end of the output the runtime may take to report the exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the exit code of the process, or `None` if the caller has left it running.
pub(super) async fn attach(
    runtime: &dyn Runtime,
    work: &Work,
    exec: Exec<'_>,
) -> Result<Option<i32>, ApiError> {
    let Exec { unit, order, input: from_caller, output, .. } = exec;
    let not_running = |what: &str| {
        ApiError::new(
            Reason::TaskNotRunning,
            format!("container {} of task {} {what}", unit.container, unit.task),
        )
    };
    // The engine would wait silently for the next start.
    let Observed::Running { .. } = runtime.inspect(unit).await.map_err(|fault| failed(&fault))? else {
        return Err(not_running("is not running"));
    };
    let (to_process, input) = mpsc::channel(1);
    // Waiting begins now, because a restart would overwrite the exit code before a slow caller has all the output.
    let mut exit = std::pin::pin!(maybe_done(runtime.wait(unit)));
    let watch_exit = async {
        exit.as_mut().await;
        std::future::pending().await
    };
    let streamed = tokio::select! {
        streamed = runtime.attach(Attach { work, input, output: output.clone() }) => streamed,
        () = forward(runtime, work, &order, from_caller, &to_process) => return Ok(None),
        // Forwarding blocks if the process does not read.
        () = output.closed() => return Ok(None),
        never = watch_exit => never,
    };
    let _late = tokio::time::timeout(EXIT_TIMEOUT, exit.as_mut()).await;
    match (exit.take_output(), streamed) {
        (Some(Ok(Observed::Exited(exit))), _) if exit.code.is_some() => Ok(exit.code),
        (_, Err(fault)) => Err(failed(&fault)),
        (_, Ok(())) => Err(not_running("has ended with an unknown exit code")),
    }
}

/// Runs until the caller disconnects.
async fn forward(
    runtime: &dyn Runtime,
    work: &Work,
    order: &ExecOrder,
    mut from_caller: mpsc::Receiver<ExecInput>,
    to_process: &mpsc::Sender<ExecInput>,
) {
    if let (true, Ok(rows @ 1..), Ok(columns @ 1..)) =
        (order.tty, u16::try_from(order.rows), u16::try_from(order.columns))
    {
        let _ended = to_process.send(ExecInput::Resize(rows, columns)).await;
    }
    while let Some(received) = from_caller.recv().await {
        match received {
            ExecInput::Signal(signal) => {
                let _ended = runtime.signal(&work.unit, signal).await;
            }
            // The input stays open for the next caller. The engine would end the output instead.
            ExecInput::StdinClosed => {}
            ExecInput::Stdin(_) | ExecInput::Resize(..) => {
                let _ended = to_process.send(received).await;
            }
        }
    }
}
