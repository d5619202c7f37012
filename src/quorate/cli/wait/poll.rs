//! Polls the cluster until something has happened.

use std::time::Duration;

use quorate_base::format_duration;

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;

pub(crate) const POLL: Duration = Duration::from_millis(200);
/// A wait without a limit may last for hours, so it slows down to this interval.
const SLOWEST_POLL: Duration = Duration::from_secs(1);
/// The interval is this fraction of the time waited so far.
const SLOWDOWN: u32 = 20;

/// Repeats `check` until it has a result. Managers that are out of reach, as during an election, do not end the wait.
/// `what` continues "waited 5m for ", and `hint` follows that error.
pub(crate) async fn until<T>(
    context: &Context,
    limit: Option<Duration>,
    what: &str,
    hint: &str,
    mut check: impl AsyncFnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let began = context.clock.monotonic();
    loop {
        let outage = match check().await {
            Ok(Some(result)) => return Ok(result),
            Ok(None) => None,
            Err(failure) if failure.exit == exit::UNAVAILABLE => Some(failure),
            Err(failure) => return Err(failure),
        };
        let waited = context.clock.monotonic().since(began);
        if let Some(limit) = limit.filter(|limit| waited >= *limit) {
            let late =
                Failure::new(exit::UNAVAILABLE, format!("waited {} for {what}", format_duration(limit)));
            return Err(outage.unwrap_or_else(|| late.hint(hint)));
        }
        context.clock.sleep((waited / SLOWDOWN).clamp(POLL, SLOWEST_POLL)).await;
    }
}
