//! The relay that copies files into and out of tasks and volumes.
//!
//! A thread works on the files and owns their [`Tree`]. It ends by itself once its pipe is closed.

mod resume;
mod tree;

use std::io::Write as _;
use std::path::Path;

use quorate_archive::{ErrorKind, Summary};
use quorate_base::pipe::{self, Piece};
use quorate_wire::agent::transfer_order::Place;
use quorate_wire::agent::{TransferKind, TransferOpened, TransferOrder, relay_request};
use quorate_wire::common::TransferSummary;
use quorate_wire::status::{ApiError, Reason};
use tokio::task::{JoinHandle, spawn_blocking};

pub(super) use self::resume::Suspended;
use self::tree::Tree;
use super::link::Link;
use super::{Ended, MAX_TRANSFERS, Relays};
use crate::volumes::headroom::WithHeadroom;
use crate::volumes::import;

impl Relays {
    pub(super) async fn transfer(&self, order: TransferOrder, mut link: Link<'_>) -> Result<(), Ended> {
        let _permit = self.transfer_permits.try_acquire().map_err(|_| {
            let text = format!("this agent is at its limit of {MAX_TRANSFERS} concurrent file transfers");
            ApiError::new(Reason::Overloaded, text)
        })?;
        let copied = match (order.kind(), &order.place) {
            (TransferKind::Import, Some(place @ Place::Volume(name))) => {
                let copied = if order.resumable {
                    Box::pin(self.import_resumably(&order, name, &mut link)).await
                } else {
                    self.suspended_imports.discard(name).await;
                    self.copy(&order, place, &mut link).await
                };
                self.volumes()?.after_import(name).await;
                copied
            }
            (TransferKind::Download | TransferKind::Upload, Some(place)) => {
                self.copy(&order, place, &mut link).await
            }
            _ => Err(ApiError::new(
                Reason::Unsupported,
                "this agent does not support the transfer: upgrade it",
            )
            .into()),
        };
        let Summary { entries, bytes, warnings } = copied?;
        link.send(relay_request::Body::Transferred(TransferSummary { entries, size_bytes: bytes, warnings }))
            .await?;
        // A client with a rate limit may need longer for the last messages than other relays wait.
        link.closed().await;
        Ok(())
    }

    async fn copy(
        &self,
        order: &TransferOrder,
        place: &Place,
        link: &mut Link<'_>,
    ) -> Result<Summary, Ended> {
        let tree = Box::pin(self.open_tree(place, order.kind() == TransferKind::Import)).await?;
        let is_export =
            order.kind() == TransferKind::Download && matches!(&*order.path, "" | "." | "/" | "/.");
        if tree.single_file.is_some() && !is_export {
            let text = "the volume is a single file: export it, or use quorate cp on a task that mounts it";
            return Err(ApiError::new(Reason::WrongState, text).into());
        }
        let path = tree.path.clone();
        let opened = TransferOpened { compose_project: tree.compose_project.clone(), ..Default::default() };
        link.outbound.send(relay_request::Body::Opened(opened)).await?;
        let copied = match order.kind() {
            TransferKind::Download => download(tree, order.path.clone(), link).await,
            _ => upload(tree, order.clone(), link).await,
        };
        // The end of the container is also the better explanation of a failure.
        if matches!(copied, Ok(_) | Err(Ended::Failed(_))) {
            Box::pin(self.confirm(place, &path)).await?;
        }
        copied
    }
}

async fn download(tree: Tree, path: String, link: &mut Link<'_>) -> Result<Summary, Ended> {
    let (mut writer, mut chunks) = pipe::writer();
    let packing = spawn_blocking(move || {
        let path = tree.single_file.as_deref().unwrap_or(Path::new(&path));
        let packed = quorate_archive::pack(&tree.root, path, &mut writer);
        // Moves the whole tree into this closure, with its claim on the volume.
        drop(tree);
        // This fails only if nobody waits for the result.
        let _gone = writer.flush();
        packed
    });
    while let Some(chunk) = chunks.recv().await {
        link.send(relay_request::Body::Stdout(chunk.into())).await?;
    }
    result_of(packing).await
}

async fn upload(tree: Tree, order: TransferOrder, link: &mut Link<'_>) -> Result<Summary, Ended> {
    // Until it sends data the leader may still refuse the upload, which must then leave no trace.
    let mut piece = link.receive().await?;
    let (sender, reader) = pipe::reader();
    let unpacking = spawn_blocking(move || {
        let mut archive = WithHeadroom::new(reader, tree.shared_disk());
        if order.kind() == TransferKind::Import {
            return import::run(&tree.path, &mut archive);
        }
        let owner = order.owner.map(|owner| (owner.uid, owner.gid));
        quorate_archive::unpack(&tree.root, Path::new(&order.path), owner, &mut archive)
    });
    let feeding = async move {
        loop {
            let is_last = matches!(piece, Piece::End);
            let has_failed = sender.send(piece).await.is_err();
            if is_last || has_failed {
                return Ok::<(), Ended>(());
            }
            piece = tokio::select! {
                piece = link.receive() => piece?,
                () = sender.closed() => return Ok(()),
            };
        }
    };
    let fed = feeding.await;
    // Awaited in any case, so that the volume is cleaned up and released before its state is reported.
    let unpacked = result_of(unpacking).await;
    fed.and(unpacked)
}

async fn result_of(thread: JoinHandle<Result<Summary, quorate_archive::Error>>) -> Result<Summary, Ended> {
    let result = thread.await.map_err(|error| ApiError::new(Reason::Internal, error.to_string()))?;
    result.map_err(|error| {
        let reason = match error.kind {
            ErrorKind::NotFound => Reason::FileNotFound,
            ErrorKind::InvalidArchive => Reason::ArchiveInvalid,
            _ => Reason::TransferFailed,
        };
        ApiError::new(reason, error.message).into()
    })
}
