//! The agent's persistent state: cluster ID, newest fence, manager addresses and tasks.
//!
//! The state lives in memory. One writer replaces the file with a snapshot, and concurrent changes go into the
//! next one (group commit). A disk failure stops no task: the writer retries and the agent's status shows the
//! error.

mod file;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Backoff, Clock, Rng, durable};
use quorate_model::control::ContainerControl;
use quorate_model::{Epoch, Name, TaskId};
use quorate_wire::agent::{AssignedTask, Fence, StatePosition};
use tokio::sync::watch;

use crate::task::step::Record;
use crate::task::step::group::Members;

pub(crate) use file::Damaged;

/// Backoff between failed writes.
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(500), Duration::from_secs(30));

/// A task in the ledger.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TaskEntry {
    /// The assignment. Its workload is always set.
    pub(crate) assigned: AssignedTask,
    /// The cluster epoch in its container's name.
    pub(crate) epoch: Epoch,
    /// Its local state.
    pub(crate) record: Record,
    /// The state of each container, if it has several.
    pub(crate) members: Members,
}

impl TaskEntry {
    /// The record of one container.
    pub(crate) fn record_of(&self, container: &Name) -> &Record {
        self.members.records.get(container).unwrap_or(&self.record)
    }

    /// What users have asked of one container.
    pub(crate) fn control_of(&self, container: &Name) -> ContainerControl {
        self.assigned.control.of(container.as_str()).cloned().unwrap_or_default()
    }

    pub(crate) fn record_mut(&mut self, container: &Name) -> &mut Record {
        self.members.records.get_mut(container).unwrap_or(&mut self.record)
    }
}

/// The persisted state.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Contents {
    /// The cluster; empty before the first session.
    pub(crate) cluster: Arc<str>,
    /// The newest accepted fence.
    pub(crate) fence: Fence,
    /// The newest state that a leader has shown.
    pub(crate) position: Option<StatePosition>,
    /// Agent addresses of the managers, from the last leader.
    pub(crate) managers: Vec<String>,
    /// The tasks.
    pub(crate) tasks: BTreeMap<TaskId, TaskEntry>,
}

/// The contents and their write progress.
#[derive(Debug)]
pub(crate) struct Ledger {
    file: Option<PathBuf>,
    contents: Mutex<Contents>,
    /// Changes so far.
    changed: watch::Sender<u64>,
    /// The number of changes on disk, and the last write error.
    written: watch::Sender<Written>,
}

#[derive(Debug, Clone, Default)]
struct Written {
    changes: u64,
    write_error: Option<String>,
}

/// A change's number, for [`Ledger::durable`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Change(u64);

impl Ledger {
    /// A ledger without a file.
    pub(crate) fn in_memory() -> Self {
        Self::new(None, Contents::default())
    }

    /// Loads `file`. If it is damaged, returns an empty ledger and the error.
    pub(crate) fn open(file: PathBuf) -> (Self, Option<Damaged>) {
        match file::read(&file) {
            Ok(contents) => (Self::new(Some(file), contents), None),
            Err(damaged) => (Self::new(Some(file), Contents::default()), Some(damaged)),
        }
    }

    fn new(file: Option<PathBuf>, contents: Contents) -> Self {
        Self {
            file,
            contents: Mutex::new(contents),
            changed: watch::Sender::new(0),
            written: watch::Sender::new(Written::default()),
        }
    }

    /// Locks the contents. Hold the guard briefly.
    pub(crate) fn read(&self) -> MutexGuard<'_, Contents> {
        lock(&self.contents)
    }

    /// Changes the contents.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Contents) -> T) -> (T, Change) {
        self.change_if(|contents| (change(contents), true))
    }

    /// Like [`Self::change`], but `change` also returns whether it modified anything.
    pub(crate) fn change_if<T>(&self, change: impl FnOnce(&mut Contents) -> (T, bool)) -> (T, Change) {
        let mut contents = lock(&self.contents);
        let (result, changed) = change(&mut contents);
        // Count under the lock, so that any later snapshot includes this change.
        if changed {
            self.changed.send_modify(|changes| *changes += 1);
        }
        (result, Change(*self.changed.borrow()))
    }

    /// Notifies of every change.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Waits until `change` is on disk or a write has failed.
    pub(crate) async fn durable(&self, change: Change) {
        if self.file.is_none() {
            return;
        }
        let mut written = self.written.subscribe();
        // Cannot fail: `self` owns the sender.
        let _ =
            written.wait_for(|written| written.changes >= change.0 || written.write_error.is_some()).await;
    }

    /// The last write error, until a write succeeds.
    pub(crate) fn write_error(&self) -> Option<String> {
        self.written.borrow().write_error.clone()
    }

    /// Writes snapshots until cancelled.
    pub(crate) async fn write(&self, clock: &Clock, rng: Rng) {
        let Some(file) = &self.file else { return std::future::pending().await };
        let mut changed = self.changed.subscribe();
        let mut retry = RETRY.delays(rng);
        loop {
            let on_disk = self.written.borrow().changes;
            if changed.wait_for(|changes| *changes > on_disk).await.is_err() {
                return;
            }
            match self.write_once(file).await {
                Ok(()) => retry.reset(),
                Err(write_error) => {
                    tracing::error!(path = %file.display(), %write_error, "cannot write the ledger; tasks keep running, but recent changes will be lost if the \
                     agent restarts");
                    self.written.send_modify(|written| written.write_error = Some(write_error));
                    clock.sleep(retry.next_delay()).await;
                }
            }
        }
    }

    /// Writes pending changes at shutdown.
    pub(crate) async fn flush(&self) {
        let (Some(file), changes) = (&self.file, *self.changed.borrow()) else { return };
        if self.written.borrow().changes < changes
            && let Err(write_error) = self.write_once(file).await
        {
            tracing::error!(path = %file.display(), %write_error, "cannot write the ledger");
        }
    }

    async fn write_once(&self, file: &std::path::Path) -> Result<(), String> {
        let (bytes, changes) = {
            let contents = lock(&self.contents);
            (file::encode(&contents), *self.changed.borrow())
        };
        let path = file.to_owned();
        // An fsync can block for a long time.
        let replaced = tokio::task::spawn_blocking(move || durable::replace(&path, &bytes)).await;
        let result = match replaced {
            Ok(result) => result.map_err(|error| durable::error_text(&error)),
            Err(error) => Err(error.to_string()),
        };
        result.map(|()| self.written.send_modify(|written| *written = Written { changes, write_error: None }))
    }
}

#[cfg(test)]
mod tests;
