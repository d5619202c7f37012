//! Resets an HTTP/2 stream whose client takes no data.
//!
//! Flow control lets a client stall one stream on a healthy connection, so the socket's timeout does not notice it. A stream
//! that waits for its backend, such as an idle event stream, is not stalled.

use std::{cell::Cell, future::poll_fn, pin::pin, time::Duration};

use quorate_base::{Clock, Mono};

use crate::tasks::Tasks;

#[derive(Clone, Copy)]
enum Awaited {
    /// The route's timeout applies.
    Response,
    Backend,
    Client {
        since: Mono,
    },
}

tokio::task_local! {
    /// Set only in the tasks of HTTP/2 streams.
    static WAITING: Cell<Awaited>;
}

/// Notes that the current stream has something to send.
pub(crate) fn wait_for_client() {
    let _http1 =
        WAITING.try_with(|waiting| waiting.set(Awaited::Client { since: Clock::system().monotonic() }));
}

/// Notes that the current stream asked for data, and there was none.
pub(crate) fn wait_for_backend() {
    let _http1 = WAITING.try_with(|waiting| waiting.set(Awaited::Backend));
}

/// Runs the streams of a client connection.
#[derive(Clone)]
pub(crate) struct Streams {
    pub(crate) tasks: Tasks,
    pub(crate) limit: Duration,
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, stream: F) {
        let watched = watch(Box::pin(stream), self.limit);
        self.tasks.spawn(WAITING.scope(Cell::new(Awaited::Response), watched));
    }
}

/// Dropping the stream's future resets it, and releases its backend connection.
async fn watch(stream: impl Future, limit: Duration) {
    let mut stream = pin!(stream);
    let send = poll_fn(|cx| {
        // The client may have closed its window meanwhile, in which case the body is not asked again.
        if matches!(WAITING.with(Cell::get), Awaited::Backend) {
            wait_for_client();
        }
        stream.as_mut().poll(cx).map(drop)
    });
    tokio::select! {
        biased;
        () = send => {}
        () = stalled(limit) => {}
    }
}

async fn stalled(limit: Duration) {
    let mut left = limit;
    while !left.is_zero() {
        tokio::time::sleep(left).await;
        left = match WAITING.with(Cell::get) {
            Awaited::Client { since } => limit.saturating_sub(Clock::system().monotonic().since(since)),
            Awaited::Response | Awaited::Backend => limit,
        };
    }
}
