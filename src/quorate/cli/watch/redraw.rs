//! Redraws a list on the terminal when it changes (`-w`).

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use quorate_wire::api::WatchRequest;

use super::feed::{Feed, FeedEvent};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::{print_raw, say};
use crate::cli::wait::interruptible;
use crate::render::style::dumb;

/// A terminal is redrawn at most this often.
const MIN_REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// Delay after a failed read, in addition to the client's own retries.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of distinct errors shown below one frame.
const MAX_REASONS: usize = 5;
/// Exit codes of transient errors: an expired page token or an unavailable cluster.
const TRANSIENT: [u8; 2] = [exit::CONFLICT, exit::UNAVAILABLE];

/// When to redraw.
pub(crate) struct Refresh {
    /// The changes that trigger a redraw, if any.
    pub(crate) watch: Option<WatchRequest>,
    /// Maximum time between redraws.
    pub(crate) tick: Duration,
}

/// Whether the output is a table on a terminal that can be redrawn.
pub(crate) fn redraws(context: &Context) -> bool {
    !context.json() && !context.names_only() && io::stdout().is_terminal() && !dumb()
}

/// Clears the screen.
pub(crate) fn clear() -> Result<(), Failure> {
    print_raw("\x1b[H\x1b[2J\x1b[1A")
}

/// Prints a status message to standard error.
pub(crate) fn note(context: &Context, text: &str) {
    if !context.global.quiet {
        say(&context.global.style().dim(text));
    }
}

/// Whether the same read may work later.
pub(crate) fn is_transient(failure: &Failure) -> bool {
    TRANSIENT.contains(&failure.exit)
}

/// Redraws until Ctrl-C. After the first frame, transient errors are shown below the last result and retried.
pub(crate) async fn redraw(
    context: &Context,
    refresh: Refresh,
    draw: impl AsyncFnMut() -> Result<(), Failure>,
) -> Result<(), Failure> {
    interruptible(Box::pin(draw_on(context, refresh, draw))).await
}

async fn draw_on(
    context: &Context,
    refresh: Refresh,
    mut draw: impl AsyncFnMut() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut feed: Option<Feed> = None;
    let mut began = false;
    let mut reported = BTreeSet::new();
    loop {
        // Re-establish a failed watch.
        if !feed.as_ref().is_some_and(Feed::is_active) {
            feed = refresh.watch.clone().map(|request| Feed::new(&context.client, request));
        }
        let shown = draw().await;
        let drawn = context.clock.monotonic();
        let mut until = drawn.saturating_add(refresh.tick);
        match shown {
            Ok(()) => (began, reported) = (true, BTreeSet::new()),
            Err(failure) if began && is_transient(&failure) => {
                // Later attempts may report a more specific error.
                if reported.len() < MAX_REASONS && reported.insert(failure.message().to_owned()) {
                    note(context, &format!("{}; showing the last result, retrying", failure.message()));
                }
                until = drawn.saturating_add(RETRY_DELAY);
            }
            Err(failure) => return Err(failure),
        }
        while context.clock.monotonic() < until {
            let left = until.since(context.clock.monotonic());
            let heard = async {
                match &mut feed {
                    Some(feed) => feed.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                heard = heard => if heard == FeedEvent::Change {
                    until = until.min(drawn.saturating_add(MIN_REDRAW_INTERVAL));
                },
                () = context.clock.sleep(left) => {}
            }
        }
    }
}
