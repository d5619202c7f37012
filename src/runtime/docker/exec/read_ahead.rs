//! Buffers the end of an exec's output.
//!
//! Two seconds after a command exits, the engine discards the output that it could not pass on, and still reports
//! success. Backpressure from a slow caller must therefore stop when the command exits.

use std::collections::VecDeque;

use bollard::container::LogOutput;
use futures::{Stream, StreamExt as _};
use tokio::sync::mpsc;

/// More than the engine and its pipes hold.
const ENGINE_BYTES: usize = 4 << 20;
/// Bounds the buffer if a slow engine is repeatedly mistaken for an exit.
const MAX_BYTES: usize = 32 << 20;

/// Moves `stream` to `sink`. `exits` yields whenever the command may have exited.
pub(in crate::docker) async fn read_ahead<E>(
    mut stream: impl Stream<Item = Result<LogOutput, E>> + Unpin,
    exits: impl Stream<Item = ()>,
    sink: mpsc::Sender<Result<LogOutput, E>>,
) {
    let size = |item: &Result<LogOutput, E>| item.as_ref().map_or(0, |output| output.as_ref().len());
    let mut exits = std::pin::pin!(exits);
    let mut queue = VecDeque::new();
    let mut bytes = 0;
    let mut allowance = 0_usize;
    let mut open = true;
    while open || !queue.is_empty() {
        tokio::select! {
            permit = sink.reserve(), if !queue.is_empty() => {
                let (Ok(permit), Some(item)) = (permit, queue.pop_front()) else { return };
                bytes -= size(&item);
                permit.send(item);
            }
            item = stream.next(), if open && (queue.is_empty() || (allowance > 0 && bytes < MAX_BYTES)) => {
                open = matches!(item, Some(Ok(_)));
                let added = item.as_ref().map_or(0, size);
                bytes += added;
                allowance = allowance.saturating_sub(added);
                queue.extend(item);
            }
            Some(()) = exits.next(), if open && !queue.is_empty() => allowance = ENGINE_BYTES,
        }
    }
}
