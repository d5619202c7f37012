//! Keeps copies of volumes equal to them, with [`quorate_archive::mirror`].
//!
//! The two ends exchange, for each tree in turn:
//!
//! | From | What |
//! |---|---|
//! | receiver | the digest of what it has |
//! | sender | whether it needs the manifest, and how many bytes it has |
//! | receiver | the manifests that are needed |
//! | sender | any number of passes, each a patch, and then the commit |
//! | receiver | the digest of what it has read back |

mod cache;
mod receiver;
mod sender;
mod trees;

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;
use quorate_wire::status::{ApiError, Reason};

pub(super) use self::cache::{Manifests, Purpose};
pub(crate) use self::receiver::Receiver;
pub(crate) use self::sender::Sender;
pub(super) use self::trees::{Trees, require_room};

const PASS: u8 = 1;
const COMMIT: u8 = 2;

// The flags with which the sender responds to each digest.
const WANTS_MANIFEST: u8 = 1;
/// Always set. A receiver of 0.5.0 requires it.
const COMPACT: u8 = 2;

pub(crate) fn failure(cause: impl Display) -> ApiError {
    ApiError::new(Reason::TransferFailed, cause.to_string())
}

/// The streams to the other end.
pub(crate) struct Peer {
    pub(crate) input: Box<dyn Read + Send>,
    pub(crate) output: Box<dyn Write + Send>,
}

impl Peer {
    fn read<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH], ApiError> {
        let mut bytes = [0; LENGTH];
        self.input.read_exact(&mut bytes).map_err(failure)?;
        Ok(bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), ApiError> {
        self.output.write_all(bytes).map_err(failure)
    }

    fn flush(&mut self) -> Result<(), ApiError> {
        self.output.flush().map_err(failure)
    }
}

impl Drop for Peer {
    /// The output flushes as it is dropped, which blocks. After a failure, that would happen in an async task, and panic.
    fn drop(&mut self) {
        let output = std::mem::replace(&mut self.output, Box::new(io::sink()));
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || drop(output));
        }
    }
}

/// Blocking work calls this often, and ends when it fails.
pub(crate) type Check<'a> = &'a dyn Fn() -> io::Result<()>;

/// State that threads work on, one after the other. Dropping it interrupts the one that is running.
pub(crate) struct Shared<T> {
    state: Arc<Mutex<T>>,
    is_dropped: Arc<AtomicBool>,
}

impl<T: Send + 'static> Shared<T> {
    pub(crate) fn new(state: T) -> Self {
        Self { state: Arc::new(Mutex::new(state)), is_dropped: Arc::default() }
    }

    pub(crate) async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce(&mut T, Check<'_>) -> Result<R, ApiError> + Send + 'static,
    ) -> Result<R, ApiError> {
        let state = Arc::clone(&self.state);
        let is_dropped = Arc::clone(&self.is_dropped);
        let check =
            move || if is_dropped.load(Relaxed) { Err(io::Error::other("interrupted")) } else { Ok(()) };
        tokio::task::spawn_blocking(move || work(&mut lock(&state), &check)).await.map_err(failure)?
    }
}

impl<T> Drop for Shared<T> {
    fn drop(&mut self) {
        self.is_dropped.store(true, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_peer_with_unsent_bytes_can_be_dropped_in_a_task() {
        let (output, mut chunks) = quorate_base::pipe::writer();
        let mut peer = Peer { input: Box::new(io::empty()), output: Box::new(output) };
        peer.write(&[PASS]).unwrap();
        drop(peer);
        assert_eq!(chunks.recv().await, Some(vec![PASS]));
    }
}
