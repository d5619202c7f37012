//! Imports that outlast their connection. The extraction waits for the rest of its archive, which a later relay brings.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_archive::Summary;
use quorate_base::pipe::{self, Piece};
use quorate_base::sync::lock;
use quorate_base::{Mono, TaskKind};
use quorate_pki::Checksum;
use quorate_wire::agent::transfer_order::Place;
use quorate_wire::agent::{TransferOpened, TransferOrder, relay_request};
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};

use super::result_of;
use crate::relay::link::Link;
use crate::relay::{Ended, Relays};
use crate::volumes::headroom::WithHeadroom;
use crate::volumes::{import, is_filled};

/// How long an interrupted import keeps its volume.
const MAX_SUSPENSION: Duration = Duration::from_secs(600);

/// An extraction that has had a part of its archive.
#[derive(Debug)]
struct Import {
    pieces: mpsc::Sender<Piece>,
    extraction: JoinHandle<Result<Summary, quorate_archive::Error>>,
    received_bytes: u64,
    checksum: Checksum,
}

impl Import {
    /// Passes pieces on until the archive ends or the extraction fails.
    async fn feed(&mut self, link: &mut Link<'_>) -> Result<(), Ended> {
        loop {
            let piece = tokio::select! {
                piece = link.receive() => piece?,
                () = self.pieces.closed() => return Ok(()),
            };
            let is_last = matches!(piece, Piece::End);
            if let Piece::Data(bytes) = &piece {
                self.received_bytes += bytes.len() as u64;
                self.checksum.update(bytes);
            }
            if self.pieces.send(piece).await.is_err() || is_last {
                return Ok(());
            }
        }
    }

    /// Waits until its files are removed and its volume is free.
    async fn discard(self) {
        drop(self.pieces);
        let _incomplete = self.extraction.await;
    }
}

/// The interrupted imports, by the engine's name of their volume, each with the time of its interruption.
#[derive(Debug, Default)]
pub(in crate::relay) struct Suspended(Mutex<BTreeMap<String, (Import, Mono)>>);

impl Suspended {
    fn take(&self, volume: &str) -> Option<Import> {
        lock(&self.0).remove(volume).map(|(import, _)| import)
    }

    pub(super) async fn discard(&self, volume: &str) {
        if let Some(import) = self.take(volume) {
            import.discard().await;
        }
    }
}

impl Relays {
    pub(super) async fn import_resumably(
        &self,
        order: &TransferOrder,
        volume: &str,
        link: &mut Link<'_>,
    ) -> Result<Summary, Ended> {
        if order.start_over {
            self.suspended_imports.discard(volume).await;
        }
        let mut import = match self.suspended_imports.take(volume) {
            Some(import) => import,
            None => match Box::pin(self.begin_import(volume)).await {
                Ok(import) => import,
                // The relay that had the volume may have noticed only now that its connection is gone.
                Err(error) => self.suspended_imports.take(volume).ok_or(error)?,
            },
        };
        let opened = TransferOpened {
            received_bytes: import.received_bytes,
            received_sha256: import.checksum.hex(),
            ..TransferOpened::default()
        };
        let fed = match link.outbound.send(relay_request::Body::Opened(opened)).await {
            Ok(()) => import.feed(link).await,
            Err(gone) => Err(gone.into()),
        };
        if let Err(end) = fed {
            self.suspend(volume, import);
            return Err(end);
        }
        drop(import.pieces);
        result_of(import.extraction).await
    }

    async fn begin_import(&self, volume: &str) -> Result<Import, ApiError> {
        let tree = self.open_tree(&Place::Volume(volume.to_owned()), true).await.map_err(|error| {
            if is_filled(&error) { ApiError::new(Reason::ResourceExists, error.message) } else { error }
        })?;
        let (pieces, reader) = pipe::reader();
        let extraction = spawn_blocking(move || {
            let imported = import::run(&tree.path, &mut WithHeadroom::new(reader, tree.shared_disk()));
            // Moves the whole tree into this closure, with its claim on the volume.
            drop(tree);
            imported
        });
        Ok(Import { pieces, extraction, received_bytes: 0, checksum: Checksum::default() })
    }

    fn suspend(&self, volume: &str, import: Import) {
        let since = self.core.clock.monotonic();
        lock(&self.suspended_imports.0).insert(volume.to_owned(), (import, since));
        let core = Arc::clone(&self.core);
        let suspended = Arc::clone(&self.suspended_imports);
        let volume = volume.to_owned();
        self.tasks.spawn(TaskKind::best_effort("suspended import"), async move {
            core.clock.sleep(MAX_SUSPENSION).await;
            let is_still_waiting = lock(&suspended.0).get(&volume).is_some_and(|(_, other)| *other == since);
            if let Some(volumes) = core.volumes.as_ref().filter(|_| is_still_waiting) {
                suspended.discard(&volume).await;
                volumes.after_import(&volume).await;
            }
            Ok::<(), Infallible>(())
        });
    }
}
