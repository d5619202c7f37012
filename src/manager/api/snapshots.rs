//! `SnapshotService`: streams backups, each serialized from a view on its own thread.

use std::{
    convert::Infallible,
    io::{self, Write},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_wire::{
    api::{
        self as pb,
        snapshot_service_server::{SnapshotService, SnapshotServiceServer},
    },
    status::{ApiError, Reason},
};
use tokio::sync::{Semaphore, mpsc};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    api::Context,
    core::Core,
    request::output::{Output, ResponseStream},
};

/// Maximum concurrent backups. Each occupies a core.
const MAX_CONCURRENT: usize = 2;
/// The suggested retry delay at that limit.
const BUSY: Duration = Duration::from_secs(5);
/// How long a client may leave pending chunks unread.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Queue capacity in chunks of up to 256 KiB.
const WAITING: usize = 4;

/// Serves backups.
#[derive(Clone)]
pub(super) struct SnapshotApi {
    core: Core,
    group: TaskGroup,
    permit: Arc<Semaphore>,
}

pub(super) fn server(context: &Context<'_>) -> SnapshotServiceServer<SnapshotApi> {
    let api = SnapshotApi {
        core: context.core.clone(),
        group: context.calls.clone(),
        permit: Arc::new(Semaphore::new(MAX_CONCURRENT)),
    };
    SnapshotServiceServer::new(api).accept_compressed(Gzip)
}

#[quorate_service_macro::service]
impl SnapshotService for SnapshotApi {
    type SaveSnapshotStream = ResponseStream<pb::SaveSnapshotResponse>;

    async fn save_snapshot(
        &self,
        request: Request<pb::SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        // Wait until the state satisfies the requested consistency.
        self.core.view(request.into_inner().read.as_ref()).await?;
        let permit = self.permit.clone().try_acquire_owned().map_err(|_| {
            let text = format!("this manager has reached its limit of {MAX_CONCURRENT} concurrent backups");
            ApiError::new(Reason::Overloaded, text).after(BUSY).with("manager", &self.core.name)
        })?;
        let backup = self.core.node.backup();
        let meta = Some(self.core.meta(backup.state()));
        let (pieces, made) = mpsc::channel(WAITING);
        let write = move || {
            let _permit = permit;
            if let Err(error) = backup.write(ChunkWriter(pieces.clone())) {
                // The receiver may already be gone.
                let _ = pieces.blocking_send(Err(error));
            }
            Ok::<_, Infallible>(())
        };
        let started = self.group.spawn_thread(TaskKind::best_effort("backup"), write);
        started.map_err(|error| {
            ApiError::new(Reason::Overloaded, format!("cannot start the backup thread: {error}")).after(BUSY)
        })?;
        let (output, responses) = Output::or_else(STALL_TIMEOUT, stopping);
        self.group.spawn(TaskKind::best_effort("backup stream"), async move {
            send(output, pb::SaveSnapshotResponse { meta, data: Bytes::new() }, made).await;
            Ok::<_, Infallible>(())
        });
        Ok(Response::new(responses))
    }
}

/// Streams the writer's chunks. A disconnected or stalled client stops the writer.
async fn send(
    mut output: Output<pb::SaveSnapshotResponse>,
    first: pb::SaveSnapshotResponse,
    mut made: mpsc::Receiver<io::Result<Bytes>>,
) {
    let mut next = Some(Ok(first));
    while let Some(response) = next {
        let sent = match response {
            Ok(response) => output.send(response).await,
            Err(error) => {
                let text = format!("cannot write the backup: {error}");
                return output.end(Some(ApiError::new(Reason::Internal, text)));
            }
        };
        if sent.is_err() {
            return;
        }
        let piece = made.recv().await;
        next = piece.map(|piece| piece.map(|data| pb::SaveSnapshotResponse { meta: None, data }));
    }
    output.end(None);
}

fn stopping() -> ApiError {
    ApiError::new(Reason::ShuttingDown, "this manager is stopping: save the backup from another one")
}

/// A writer that sends each write as one chunk.
struct ChunkWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
