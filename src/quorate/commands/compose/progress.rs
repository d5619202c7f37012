//! Polls the cluster until something has happened to a stack.

use std::time::Duration;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::poll;
pub(super) use crate::cli::wait::poll::POLL;

pub(super) const HINT: &str = "quorate compose ps    check progress";
pub(super) const CANCEL_HINT: &str = "quorate compose cancel    call it off";

/// [`poll::until`], with the hint that suits every stack.
pub(super) async fn until<T>(
    context: &Context,
    limit: Option<Duration>,
    what: &str,
    check: impl AsyncFnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    poll::until(context, limit, what, HINT, check).await
}
