//! Remembers that this data directory is a copy of that of another running agent.
//!
//! Only a leader that hears both can tell. At any other time, such as after an election or during the original's reboot,
//! the copy would be admitted in its place, with outdated volumes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_base::durable;

/// The marker, which is a file unless the agent has no data directory.
#[derive(Debug)]
pub(crate) struct CloneMarker {
    file: Option<PathBuf>,
    is_set: AtomicBool,
}

impl CloneMarker {
    pub(crate) fn open(file: Option<PathBuf>) -> Self {
        let is_set = file.as_ref().is_some_and(|file| file.exists());
        Self { file, is_set: AtomicBool::new(is_set) }
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Relaxed)
    }

    /// Sets the marker. If it cannot be stored, it lasts until the agent stops.
    pub(crate) async fn set(&self) {
        self.is_set.store(true, Relaxed);
        let Some(file) = self.file.clone() else { return };
        let text = format!("{}\n", self.explanation());
        let stored = tokio::task::spawn_blocking(move || durable::replace(&file, text.as_bytes())).await;
        if let Ok(Err(error)) = stored {
            tracing::warn!(%error, "cannot record that this data directory is a copy");
        }
    }

    /// What the marker means, and what an operator can do.
    pub(crate) fn explanation(&self) -> String {
        let delete =
            self.file.as_ref().map(|file| format!(", delete {}", file.display())).unwrap_or_default();
        format!(
            "this agent stays out of the cluster, because another one was running with a copy of its data directory. \
             Give it its own name and an empty data directory. To have it replace the other agent instead, stop that \
             one{delete} and restart this one"
        )
    }
}
