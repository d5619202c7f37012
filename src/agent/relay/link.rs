//! The connection of a relay that copies files.

use std::pin::Pin;
use std::time::Duration;

use quorate_base::pipe::Piece;
use quorate_wire::agent::{CopyProgress, CopyResult, RelayResponse, relay_request, relay_response};
use quorate_wire::status::ApiError;
use tokio::sync::watch;
use tonic::Streaming;

use super::{Ended, Outbound, ended};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The connection to the leader.
pub(super) struct Link<'a> {
    pub(super) outbound: &'a Outbound,
    pub(super) inbound: &'a mut Streaming<RelayResponse>,
    /// Must not be polled again after it has completed.
    pub(super) superseded: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
}

impl Link<'_> {
    /// The next piece of an upload.
    pub(super) async fn receive(&mut self) -> Result<Piece, Ended> {
        let message = tokio::select! {
            message = self.inbound.message() => message,
            () = &mut self.superseded => return Err(Ended::Superseded),
        };
        match message.ok().flatten().and_then(|message| message.body) {
            Some(relay_response::Body::Stdin(bytes)) => Ok(Piece::Data(bytes.into())),
            Some(relay_response::Body::StdinClosed(true)) => Ok(Piece::End),
            _ => Err(Ended::Gone),
        }
    }

    /// Waits until the leader has disconnected or is superseded.
    pub(super) async fn closed(&mut self) -> Ended {
        tokio::select! {
            () = ended(self.inbound) => Ended::Gone,
            () = &mut self.superseded => Ended::Superseded,
        }
    }

    /// Discards what arrives meanwhile, so it is not for use during an upload.
    pub(super) async fn send(&mut self, body: relay_request::Body) -> Result<(), Ended> {
        let outbound = self.outbound;
        tokio::select! {
            sent = outbound.send(body) => Ok(sent?),
            end = self.closed() => Err(end),
        }
    }

    /// Runs `work` and reports its progress, unless the leader leaves first.
    pub(super) async fn attend<T>(
        &mut self,
        progress: &Progress,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, Ended> {
        let outbound = self.outbound;
        tokio::select! {
            result = work => Ok(result?),
            end = self.closed() => Err(end),
            end = progress.report(outbound) => Err(end),
        }
    }

    /// Sends the result, and waits until the leader has read it.
    pub(super) async fn finish(mut self, result: CopyResult) -> Result<(), Ended> {
        self.send(relay_request::Body::Copied(result)).await?;
        self.closed().await;
        Ok(())
    }
}

/// What an order is doing. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Progress(watch::Sender<CopyProgress>);

impl Progress {
    pub(super) fn begin(&self, activity: &str, total_bytes: u64) {
        self.0.send_replace(CopyProgress { activity: activity.to_owned(), copied_bytes: 0, total_bytes });
    }

    pub(super) fn advance(&self, copied_bytes: u64, total_bytes: Option<u64>) {
        self.0.send_modify(|progress| {
            progress.copied_bytes = copied_bytes;
            progress.total_bytes = total_bytes.unwrap_or(progress.total_bytes);
        });
    }

    /// Runs until the leader has disconnected.
    pub(super) async fn report(&self, outbound: &Outbound) -> Ended {
        let mut changes = self.0.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let progress = changes.borrow_and_update().clone();
            if outbound.send(relay_request::Body::Progress(progress)).await.is_err() {
                break;
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        Ended::Gone
    }
}
