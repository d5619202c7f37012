//! What `compose backup` and `compose restore` have in common: the wait for their transfers, and the verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::{Client, ClientError};
use quorate_wire::api::{ListVolumeTransfersRequest, OmittedData};
use quorate_wire::common::{VolumeTransfer, VolumeTransferPhase as Phase};

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::volume::transfers::end_of;
use crate::render::stack::backup::{omission, outcome};

/// Outlasts the time for which the managers wait for a target, so that their error arrives.
const TARGET_DEADLINE: Duration = Duration::from_secs(30);

/// How often a command lets another backup go first.
const MAX_AWAITED_BACKUPS: usize = 16;

/// A client for the calls that read a backup target.
pub(super) fn patient_client(context: &Context) -> Client {
    context.client.with_deadline(context.global.timeout.unwrap_or(TARGET_DEADLINE))
}

/// Repeats a call that is refused because a backup is in progress, once that has ended. A schedule can start one at any time.
pub(super) async fn between_backups<T>(
    context: &Context,
    namespace: &str,
    call: impl AsyncFn() -> Result<T, ClientError>,
) -> Result<Result<T, ClientError>, Failure> {
    for _ in 0..MAX_AWAITED_BACKUPS {
        let result = call().await;
        let refusal = result.as_ref().err().and_then(ClientError::api);
        let Some(id) = refusal.and_then(|error| error.metadata.get("backup").cloned()) else {
            return Ok(result);
        };
        let request =
            ListVolumeTransfersRequest { namespace: namespace.to_owned(), id, ..Default::default() };
        if let Some(backup) = context.client.list_volume_transfers(request).await?.transfers.pop() {
            let waited = Box::pin(end_of(context, backup)).await;
            waited.map_err(|failure| {
                failure.detail("that backup was already running, and this command has changed nothing")
            })?;
        }
    }
    Ok(call().await)
}

/// Replaces each transfer with its last state. They run side by side, so the order does not matter.
pub(super) async fn await_all(context: &Context, transfers: &mut [VolumeTransfer]) -> Result<(), Failure> {
    if transfers.is_empty() {
        let message = "this request was already served, and its transfers are no longer listed";
        return Err(Failure::new(exit::ERROR, message));
    }
    for transfer in transfers {
        *transfer = Box::pin(end_of(context, transfer.clone())).await?;
    }
    Ok(())
}

/// Fails if a transfer has failed, or if data is left out that should be covered. `subject` is such as "the backup of stack
/// default/shop".
pub(super) fn verdict(
    subject: &str,
    transfers: &[VolumeTransfer],
    omitted: &[OmittedData],
    paths: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    let failed = transfers.iter().filter(|transfer| transfer.phase() == Phase::Failed);
    let mut causes: Vec<String> = failed.map(|transfer| outcome(transfer, paths)).collect();
    let has_failed_entirely = !transfers.is_empty() && causes.len() == transfers.len();
    causes.extend(omitted.iter().filter(|data| data.failed).map(omission));
    if causes.is_empty() {
        return Ok(());
    }
    let state = if has_failed_entirely { "has failed" } else { "is incomplete" };
    let failure = Failure::new(exit::ERROR, format!("{subject} {state}"));
    Err(causes.into_iter().fold(failure, Failure::detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_or_missing_data_fails_the_command() {
        let transfer = |phase: Phase| VolumeTransfer { phase: phase.into(), ..Default::default() };
        let judge = |phases: &[Phase], failed: bool| {
            let transfers: Vec<_> = phases.iter().copied().map(transfer).collect();
            let omitted = [OmittedData { failed, ..Default::default() }];
            verdict("it", &transfers, &omitted, &BTreeMap::new())
                .err()
                .map(|error| error.message().to_owned())
        };
        assert_eq!(judge(&[Phase::Succeeded, Phase::Copying], false), None);
        assert_eq!(judge(&[Phase::Succeeded], true).unwrap(), "it is incomplete");
        assert_eq!(judge(&[Phase::Succeeded, Phase::Failed], false).unwrap(), "it is incomplete");
        assert_eq!(judge(&[Phase::Failed], false).unwrap(), "it has failed");
    }
}
