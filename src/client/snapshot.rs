//! Backup downloads.

use bytes::Bytes;
use quorate_wire::api::snapshot_service_client::SnapshotServiceClient;
use quorate_wire::api::{SaveSnapshotRequest, SaveSnapshotResponse};
use quorate_wire::common::ResponseMeta;
use tonic::Streaming;

use crate::calls::ApiRequest;
use crate::client::Kind;
use crate::error::broken;
use crate::{Client, ClientError};

impl ApiRequest for SaveSnapshotRequest {}

/// A backup download in progress.
pub struct Saving {
    stream: Streaming<SaveSnapshotResponse>,
    manager: String,
}

impl Client {
    /// Starts downloading a backup. Verify the file afterwards: the end of the stream does not prove that it is
    /// complete.
    ///
    /// # Errors
    /// [`ClientError`] after any applicable retries. The deadline does not apply to the transfer.
    pub async fn save_snapshot(&self, request: SaveSnapshotRequest) -> Result<Saving, ClientError> {
        let stream = self.call("save_snapshot", Kind::Download, request, |channel, request| async move {
            SnapshotServiceClient::new(channel).save_snapshot(request).await
        });
        Ok(Saving { stream: stream.await?, manager: String::new() })
    }
}

impl Saving {
    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// The manager or the connection failed. The download must be restarted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let reply = self.stream.message().await.map_err(|status| broken(self.manager.clone(), status))?;
        let Some(SaveSnapshotResponse { meta, data }) = reply else { return Ok(None) };
        if let Some(ResponseMeta { manager, .. }) = meta {
            self.manager = manager;
        }
        Ok(Some(data))
    }
}
