//! Checkpoints: copies journaled changes into sled on a background thread.
//!
//! The data is flushed before the position that covers it. After a crash in between, the same frames are
//! replayed again, which gives the same values.

use std::io;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;

use quorate_base::sync::lock;
use quorate_base::tasks::spawn_thread;

use crate::backend::Batch;
use crate::journal::Position;
use crate::overlay::{Layer, Overlay};
use crate::sled_store::{SledReader, SledStore};

/// Bytes written between flushes. sled is crash-safe only with little unflushed data (ADR 0002).
const STEP_BYTES: usize = 1 << 20;
/// Meta key: the last segment that is entirely in sled.
const SETTLED: &[u8] = b"settled";
/// Meta key: a segment and the number of its frames that are in sled. Release 0.1.0 ignores it and replays
/// the whole segment.
const PARTIAL: &[u8] = b"checkpoint";

/// The journal position up to which sled has all changes.
pub(crate) fn position(store: &SledReader) -> io::Result<Position> {
    let settled = store.meta(SETTLED)?.and_then(|value| Some(u64::from_le_bytes(*value.first_chunk()?)));
    let complete = Position::start_of(settled.unwrap_or(0) + 1);
    let partial = store.meta(PARTIAL)?.and_then(|value| {
        let (segment, frames) = value.split_first_chunk()?;
        Some(Position {
            segment: u64::from_le_bytes(*segment),
            frames: u32::from_le_bytes(*frames.first_chunk()?),
        })
    });
    Ok(partial.filter(|partial| partial.segment == complete.segment).unwrap_or(complete))
}

/// Durably writes `layer` to sled, then records that sled has everything up to `end`.
pub(crate) fn write(store: &mut SledStore, layer: &Layer, end: Position) -> io::Result<()> {
    let mut step = Batch::default();
    let mut bytes = 0;
    for (map, is_log) in [(&layer.meta, false), (&layer.log, true)] {
        for (key, value) in map {
            let tree = if is_log { &mut step.log } else { &mut step.meta };
            tree.push((key.clone(), value.clone()));
            bytes += key.len() + value.as_ref().map_or(0, Vec::len);
            if bytes >= STEP_BYTES {
                store.write(std::mem::take(&mut step))?;
                bytes = 0;
            }
        }
    }
    store.write(step)?;
    let (key, value) = match end.frames {
        0 => (SETTLED, (end.segment - 1).to_le_bytes().to_vec()),
        frames => (PARTIAL, [&end.segment.to_le_bytes()[..], &frames.to_le_bytes()].concat()),
    };
    store.write(Batch { meta: vec![(key.to_vec(), Some(value))], log: Vec::new() })
}

/// The thread that performs all writes to sled, one checkpoint at a time.
pub(crate) struct Checkpointer {
    overlay: Arc<Mutex<Overlay>>,
    /// `None` only during drop.
    requests: Option<mpsc::SyncSender<(Arc<Layer>, Position)>>,
    results: mpsc::Receiver<io::Result<()>>,
    running: Option<Position>,
    thread: Option<JoinHandle<()>>,
}

impl Checkpointer {
    /// Starts the thread, which calls `write` for each checkpoint.
    pub(crate) fn spawn(
        overlay: Arc<Mutex<Overlay>>,
        mut write: impl FnMut(&Layer, Position) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Checkpointer> {
        let (requests, queue) = mpsc::sync_channel::<(Arc<Layer>, Position)>(1);
        let (report, results) = mpsc::sync_channel(1);
        let shared = overlay.clone();
        let thread = spawn_thread("quorate-ckpt", move || {
            for (layer, end) in queue {
                let result = write(&layer, end);
                if result.is_ok() {
                    lock(&shared).release_frozen();
                }
                if report.send(result).is_err() {
                    break;
                }
            }
        })?;
        Ok(Checkpointer { overlay, requests: Some(requests), results, running: None, thread: Some(thread) })
    }

    /// The end position of the running checkpoint, if any. Fails if the last one failed. Does not block.
    pub(crate) fn poll(&mut self) -> io::Result<Option<Position>> {
        match self.results.try_recv() {
            Ok(result) => {
                self.running = None;
                result.map(|()| None)
            }
            Err(mpsc::TryRecvError::Empty) => Ok(self.running),
            Err(mpsc::TryRecvError::Disconnected) => Err(stopped()),
        }
    }

    /// Waits for the running checkpoint, if any.
    pub(crate) fn wait(&mut self) -> io::Result<()> {
        match self.running.take() {
            Some(_) => self.results.recv().map_err(|_| stopped())?,
            None => Ok(()),
        }
    }

    /// Waits for the running checkpoint, then starts one of the active layer, which reaches up to `end`.
    pub(crate) fn start(&mut self, end: Position) -> io::Result<()> {
        self.wait()?;
        let layer = lock(&self.overlay).freeze();
        self.requests.as_ref().ok_or_else(stopped)?.send((layer, end)).map_err(|_| stopped())?;
        self.running = Some(end);
        Ok(())
    }
}

fn stopped() -> io::Error {
    io::Error::other("the checkpoint thread has stopped")
}

impl Drop for Checkpointer {
    /// Joins the thread, because sled cannot be reopened until every handle is dropped.
    fn drop(&mut self) {
        self.requests = None;
        // A panic has already been reported by the panic hook.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
