//! Moves data between a console and its container.

use quorate_base::Clock;
use quorate_runtime::streams::{Attach, ExecInput, ExecOutput};
use quorate_runtime::{Fault, Runtime, Work};
use tokio::sync::{mpsc, oneshot};

use super::{Console, Origin};

/// Queue capacity in each direction.
const QUEUE: usize = 4;

/// Runs until the container's output ends or the task is removed. `report` gets whether attaching has succeeded.
pub(super) async fn run(
    console: &Console,
    runtime: &dyn Runtime,
    work: &Work,
    clock: &Clock,
    report: oneshot::Sender<Result<(), Fault>>,
) {
    let (sender, input) = mpsc::channel(QUEUE);
    let (output, mut received) = mpsc::channel(QUEUE);
    let mut report = Some(report);
    console.change(|streams| streams.connections += 1);
    let storing = async {
        while let Some(piece) = received.recv().await {
            let (origin, bytes) = match piece {
                ExecOutput::Stdout(bytes) => (Origin::Stdout, bytes),
                ExecOutput::Stderr(bytes) => (Origin::Stderr, bytes),
                ExecOutput::Started => {
                    console.change(|streams| streams.was_connected = true);
                    let _gone = report.take().map(|report| report.send(Ok(())));
                    continue;
                }
            };
            console.make_room(clock).await;
            console.change(|streams| streams.output.push(origin, bytes));
        }
    };
    let result = tokio::select! {
        (result, ()) = async { tokio::join!(runtime.attach(Attach { work, input, output }), storing) } => result,
        () = feed(console, &sender) => Ok(()),
    };
    let is_cut_short = result.is_err() && report.is_none();
    console.change(|streams| {
        streams.connections -= 1;
        streams.is_incomplete |= is_cut_short;
    });
    if let (Some(report), Err(fault)) = (report, result) {
        let _gone = report.send(Err(fault));
    }
}

/// Passes input and terminal sizes to the container until the task is removed.
async fn feed(console: &Console, sender: &mpsc::Sender<ExecInput>) {
    let feeding = async {
        let mut changes = console.subscribe();
        let mut size = None;
        let mut is_closed = false;
        loop {
            let mut passed = None;
            let next = {
                let streams = changes.borrow_and_update();
                let offset = streams.input.start();
                if streams.size != size {
                    size = streams.size;
                    size.map(|(rows, columns)| ExecInput::Resize(rows, columns))
                } else if let Some(((), bytes)) = streams.input.get(offset) {
                    passed = Some(offset + bytes.len() as u64);
                    Some(ExecInput::Stdin(bytes))
                } else if streams.is_input_closed && !is_closed {
                    is_closed = true;
                    Some(ExecInput::StdinClosed)
                } else {
                    None
                }
            };
            match next {
                // The runtime stops reading when the container exits, while its output may still be stored.
                Some(input) => drop(sender.send(input).await),
                None => drop(changes.changed().await),
            }
            if let Some(offset) = passed {
                console.change(|streams| streams.input.acknowledge(offset));
            }
        }
    };
    tokio::select! {
        () = feeding => {}
        () = console.until(|streams| streams.is_removed) => {}
    }
}
