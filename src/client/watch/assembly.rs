//! Reassembles complete revisions from watch messages.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_wire::api::{Change, ChangeKind, WatchResponse, change::Object};
use quorate_wire::common::moment;

use super::WatchEvent;
use crate::error::Failure;

/// Maximum size of a revision or snapshot, far above any realistic cluster state.
const MAX_BYTES: usize = 1 << 30;

/// The watch's position and the messages of the incomplete revision.
pub(super) struct Assembly {
    revision: u64,
    /// Whether the snapshot is still due.
    snapshot: bool,
    /// The revision that `changes` belong to.
    of: Option<u64>,
    changes: Vec<Change>,
    bytes: usize,
    /// Whether the snapshot spans several revisions, in which case the last change to each object wins.
    corrected: bool,
}

impl Assembly {
    /// After `revision`; 0 = a snapshot comes first.
    pub(super) fn resuming(revision: u64) -> Self {
        Self { revision, snapshot: revision == 0, of: None, changes: Vec::new(), bytes: 0, corrected: false }
    }

    /// The last finished revision.
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// Forgets the messages of an unfinished revision: the next stream brings all of it.
    pub(super) fn drop_unfinished(&mut self) {
        self.of = None;
        self.bytes = 0;
        self.corrected = false;
        self.changes = Vec::new();
    }

    /// Consumes a message and returns the events that it completes. Ignores duplicates.
    pub(super) fn take(&mut self, message: WatchResponse) -> Result<Vec<WatchEvent>, Failure> {
        let WatchResponse { revision, partial, snapshot, bookmark, .. } = message;
        let finished = !self.snapshot && revision <= self.revision;
        if bookmark {
            let mut events = Vec::new();
            if self.snapshot {
                events.push(self.finish_snapshot(revision));
            } else if self.of.is_some() {
                return Err(Failure::Lost("received an incomplete revision".to_owned()));
            }
            self.revision = self.revision.max(revision);
            if let Some(meta) = message.meta {
                events.push(WatchEvent::Bookmark { revision: self.revision, meta });
            }
            return Ok(events);
        }
        if finished && !snapshot {
            return Ok(Vec::new());
        }
        let follows = |of| of == revision || snapshot && of < revision;
        if snapshot != self.snapshot || !self.of.is_none_or(follows) {
            return Err(Failure::Lost(format!("received revision {revision} out of order")));
        }
        self.corrected |= self.of.is_some_and(|of| of != revision);
        self.of = Some(revision);
        self.bytes += message.changes.iter().map(Change::encoded_len).sum::<usize>();
        if self.bytes > MAX_BYTES {
            let text = format!("revision {revision} is larger than {MAX_BYTES} bytes");
            return Err(Failure::Foreign(tonic::Status::resource_exhausted(text)));
        }
        self.changes.extend(message.changes);
        if partial {
            return Ok(Vec::new());
        }
        if snapshot {
            return Ok(vec![self.finish_snapshot(revision)]);
        }
        self.revision = revision;
        let changes = std::mem::take(&mut self.changes);
        self.drop_unfinished();
        Ok(vec![WatchEvent::Changes { revision, time: message.time.as_ref().map(moment), changes }])
    }

    fn finish_snapshot(&mut self, revision: u64) -> WatchEvent {
        let mut changes = std::mem::take(&mut self.changes);
        if self.corrected {
            changes = latest_versions(changes);
        }
        self.drop_unfinished();
        self.snapshot = false;
        self.revision = revision;
        WatchEvent::Snapshot { revision, changes }
    }
}

/// Keeps the latest version of each object and drops deleted ones.
fn latest_versions(changes: Vec<Change>) -> Vec<Change> {
    let mut last = BTreeMap::new();
    for change in changes {
        let gone = change.kind() == ChangeKind::Deleted;
        match change.object.as_ref().map(key) {
            Some(key) if gone => drop(last.remove(&key)),
            Some(key) => drop(last.insert(key, change)),
            None => {}
        }
    }
    last.into_values().collect()
}

/// An object's identity, in snapshot order.
fn key(object: &Object) -> (u8, String, String) {
    match object {
        Object::Manager(manager) => (0, manager.name.clone(), String::new()),
        Object::Node(node) => (1, node.name.clone(), String::new()),
        Object::Job(job) => (2, job.namespace.clone(), job.name.clone()),
        Object::Task(task) => (3, task.id.clone(), String::new()),
        Object::Network(one) => (20, one.namespace.clone(), one.name.clone()),
        Object::Service(one) => (21, one.namespace.clone(), one.name.clone()),
        Object::Volume(one) => (10, one.namespace.clone(), one.name.clone()),
        Object::Deployment(one) => (4, one.namespace.clone(), format!("{}@{:010}", one.job, one.version)),
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::Job;

    use super::*;

    fn change(kind: ChangeKind, name: &str, version: u32) -> Change {
        let job = Job { name: name.to_owned(), version, ..Job::default() };
        Change { kind: kind.into(), object: Some(Object::Job(job)) }
    }

    fn part(revision: u64, changes: Vec<Change>) -> WatchResponse {
        WatchResponse { revision, changes, partial: true, snapshot: true, ..WatchResponse::default() }
    }

    #[test]
    fn latest_version_in_a_snapshot_wins() {
        let present = |name, version| change(ChangeKind::Present, name, version);
        let mut assembly = Assembly::resuming(0);
        let first = vec![present("a", 1), present("b", 1), present("c", 1)];
        let gone = change(ChangeKind::Deleted, "b", 1);
        for message in [part(5, first), part(8, vec![gone, present("c", 2)]), part(9, vec![present("d", 1)])]
        {
            assert!(assembly.take(message).unwrap().is_empty());
        }
        let end = WatchResponse { revision: 9, bookmark: true, ..WatchResponse::default() };
        let shown = vec![present("a", 1), present("c", 2), present("d", 1)];
        let snapshot = WatchEvent::Snapshot { revision: 9, changes: shown };
        assert_eq!(assembly.take(end).unwrap(), [snapshot]);
        assert_eq!(assembly.revision(), 9);
    }

    #[test]
    fn a_snapshot_does_not_go_back_and_changes_keep_to_their_revision() {
        let mut assembly = Assembly::resuming(0);
        assembly.take(part(5, Vec::new())).unwrap();
        assert!(assembly.take(part(4, Vec::new())).is_err());
        let mut following = Assembly::resuming(5);
        let change = |revision| WatchResponse { snapshot: false, ..part(revision, Vec::new()) };
        following.take(change(6)).unwrap();
        assert!(following.take(change(7)).is_err(), "6 was not finished");
    }
}
