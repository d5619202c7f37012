//! Fills a volume with a directory of this machine, and continues where an interruption has left off.

use std::path::Path;
use std::time::Duration;

use quorate_model::quantity::memory;
use quorate_wire::api::{FileLocation, UploadStart};
use quorate_wire::common::TransferSummary;
use quorate_wire::status::Reason;

use super::{Sink, Source, TransferArgs};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::display::Display;
use crate::cli::wait::is_interruption;

/// How often a transfer that gets no further is begun again.
const MAX_ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns `None` if the volume has files already, which stay as they are.
pub(crate) async fn fill_volume(
    context: &Context,
    volume: FileLocation,
    directory: &Path,
) -> Result<Option<TransferSummary>, Failure> {
    let mut start =
        UploadStart { destination: Some(volume), whole_volume: true, resumable: true, ..Default::default() };
    let mut furthest = 0;
    let mut attempts = 0;
    loop {
        attempts += 1;
        let attempt = async {
            let upload = context.client.upload_files(start.clone()).await?;
            let received = upload.started.received_bytes;
            let mut source = Source::files(&directory.join(".")).await?;
            // The directory has changed since.
            start.start_over = received > 0 && source.skip(received).await? != upload.started.received_sha256;
            if start.start_over {
                return Ok(None);
            }
            if received > furthest {
                furthest = received;
                attempts = 0;
                Display::new(context)
                    .note(context, &format!("continuing after {}", memory(received >> 20 << 20)));
            }
            let unlimited = TransferArgs { limit_rate: None };
            super::run(context, &unlimited, source, Sink::Cluster(Box::new(upload))).await.map(Some)
        };
        let outcome: Result<Option<TransferSummary>, Failure> = Box::pin(attempt).await;
        match outcome {
            Ok(Some(summary)) => return Ok(Some(summary)),
            Ok(None) => {}
            Err(failure) if failure.has_reason(Reason::ResourceExists) => return Ok(None),
            Err(failure) if is_interruption(&failure) && attempts < MAX_ATTEMPTS => {}
            Err(failure) => return Err(failure),
        }
        context.clock.sleep(RETRY_DELAY).await;
    }
}
