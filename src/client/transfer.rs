//! Tar archives to and from tasks and volumes. The client's deadline applies only to reaching a manager.

use bytes::Bytes;
use futures::future::{Either, select};
use quorate_wire::api::transfer_service_client::TransferServiceClient;
use quorate_wire::api::{
    DownloadFilesRequest, DownloadFilesResponse, FileLocation, TransferStarted, UploadFilesRequest,
    UploadFilesResponse, UploadStart, download_files_response as download, upload_files_request,
    upload_files_response as upload,
};
use quorate_wire::common::TransferSummary;
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::error::Failure;
use crate::open::failed;
use crate::{Client, ClientError};

/// Capacity of an upload's queue.
const QUEUE_CAPACITY: usize = 4;
const NOT_STARTED: &str = "nothing was copied";

/// An archive that is being received. Dropping it ends the transfer.
pub struct Download {
    /// Where the files are.
    pub started: TransferStarted,
    responses: Responses<DownloadFilesResponse>,
}

/// A step of a [`Download`].
#[derive(Debug)]
pub enum Downloaded {
    /// The next part of the archive.
    Data(Bytes),
    /// The archive is complete.
    Done(TransferSummary),
}

/// An archive that is being sent. Dropping it without [`Upload::finish`] abandons the transfer.
pub struct Upload {
    /// Where the files go.
    pub started: TransferStarted,
    requests: mpsc::Sender<UploadFilesRequest>,
    responses: Responses<UploadFilesResponse>,
}

pub(crate) struct Responses<T> {
    pub(crate) stream: Streaming<T>,
    pub(crate) endpoint: String,
}

impl<T> Responses<T> {
    pub(crate) async fn next(&mut self) -> Result<T, ClientError> {
        match self.stream.message().await {
            Ok(Some(message)) => Ok(message),
            Ok(None) => Err(self.interrupted("the stream ended early")),
            Err(status) if ApiError::is_ours(&status) => {
                Err(failed(Failure::of(status), self.endpoint.clone(), ""))
            }
            Err(status) => {
                Err(self.interrupted(&format!("lost the connection to the manager ({})", status.message())))
            }
        }
    }

    fn interrupted(&self, why: &str) -> ClientError {
        let error =
            ApiError::new(Reason::TransferInterrupted, format!("the transfer was interrupted: {why}"));
        ClientError::Api { error: Box::new(error), endpoint: self.endpoint.clone(), request_id: None }
    }

    fn out_of_order(&self) -> ClientError {
        self.interrupted("the manager sent an unexpected message")
    }
}

impl Client {
    /// Starts to read a file or a directory.
    ///
    /// # Errors
    /// The request was rejected, or no manager responded.
    pub async fn download_files(&self, source: FileLocation) -> Result<Download, ClientError> {
        let call = |channel| {
            let request = self.message(DownloadFilesRequest { source: Some(source.clone()) });
            async move { TransferServiceClient::new(channel).download_files(request).await }
        };
        let (response, endpoint) = self.open_once(NOT_STARTED, call).await?;
        let mut responses = Responses { stream: response.into_inner(), endpoint };
        match responses.next().await?.body {
            Some(download::Body::Started(started)) => Ok(Download { started, responses }),
            _ => Err(responses.out_of_order()),
        }
    }

    /// Starts to send an archive.
    ///
    /// # Errors
    /// The request was rejected, or no manager responded.
    pub async fn upload_files(&self, start: UploadStart) -> Result<Upload, ClientError> {
        let call = |channel| {
            let (requests, queued) = mpsc::channel(QUEUE_CAPACITY);
            let first = UploadFilesRequest { body: Some(upload_files_request::Body::Start(start.clone())) };
            // A fresh channel has room.
            let _full = requests.try_send(first);
            let request = self.message(ReceiverStream::new(queued));
            async move {
                let response = TransferServiceClient::new(channel).upload_files(request).await?;
                Ok::<_, Status>((requests, response.into_inner()))
            }
        };
        let ((requests, stream), endpoint) = self.open_once(NOT_STARTED, call).await?;
        let mut responses = Responses { stream, endpoint };
        match responses.next().await?.body {
            Some(upload::Body::Started(started)) => Ok(Upload { started, requests, responses }),
            _ => Err(responses.out_of_order()),
        }
    }
}

impl Download {
    /// Returns the next step. There is none after [`Downloaded::Done`]. Cancel safe.
    ///
    /// # Errors
    /// The transfer has failed, and the data so far must not be used.
    pub async fn next(&mut self) -> Result<Downloaded, ClientError> {
        match self.responses.next().await?.body {
            Some(download::Body::Data(data)) => Ok(Downloaded::Data(data)),
            Some(download::Body::Done(summary)) => Ok(Downloaded::Done(summary)),
            _ => Err(self.responses.out_of_order()),
        }
    }
}

impl Upload {
    /// Sends the next part of the archive.
    ///
    /// # Errors
    /// The transfer has failed.
    pub async fn send(&mut self, data: Bytes) -> Result<(), ClientError> {
        self.queue(upload_files_request::Body::Data(data)).await
    }

    /// Waits until the transfer fails, for use while there is nothing to send. Cancel safe.
    pub async fn failure(&mut self) -> ClientError {
        self.responses.next().await.err().unwrap_or_else(|| self.responses.out_of_order())
    }

    /// Declares the archive complete, and waits until the files are on the node's disk.
    ///
    /// # Errors
    /// The transfer has failed. After a lost connection, the node may still have completed it.
    pub async fn finish(mut self) -> Result<TransferSummary, ClientError> {
        self.queue(upload_files_request::Body::End(true)).await?;
        match self.responses.next().await?.body {
            Some(upload::Body::Done(summary)) => Ok(summary),
            _ => Err(self.responses.out_of_order()),
        }
    }

    /// A manager that has failed the transfer stops reading, so this listens while it waits for room.
    async fn queue(&mut self, body: upload_files_request::Body) -> Result<(), ClientError> {
        let requests = self.requests.clone();
        let sending = std::pin::pin!(requests.send(UploadFilesRequest { body: Some(body) }));
        let failure = std::pin::pin!(self.failure());
        match select(failure, sending).await {
            Either::Left((error, _)) => Err(error),
            Either::Right((Ok(()), _)) => Ok(()),
            Either::Right((Err(_), failure)) => Err(failure.await),
        }
    }
}
