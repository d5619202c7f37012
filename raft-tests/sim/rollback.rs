//! Rolled-back disks: a member restarts on a copy that was taken earlier in the seed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost::Message as _;
use quorate_storage::{DiskCopy, RollbackStore, Storage};
use quorate_wire::raft as pb;

use crate::world::World;

struct Copied {
    disk: DiskCopy,
    id: u64,
    /// The term of its vote, and the end of its log.
    held: (u64, u64),
}

#[derive(Default)]
pub(crate) struct Rollbacks {
    copies: RefCell<BTreeMap<usize, Copied>>,
    stores: RefCell<BTreeMap<usize, RollbackStore>>,
    /// The Raft ids of the copies that were restored.
    restored: RefCell<BTreeSet<u64>>,
}

impl Rollbacks {
    /// Whether every other member could tell the member's copy from its disk. One that cannot may form a quorum with it,
    /// and no protocol keeps the writes then.
    pub(crate) fn is_detectable(&self, member: usize) -> bool {
        let copies = self.copies.borrow();
        let Some(copy) = copies.get(&member) else { return false };
        let knows_better = |store: &RollbackStore| {
            let saved = pb::Promises::decode(store.promises().unwrap_or_default().as_slice()).unwrap();
            let promise = saved.received.iter().find(|one| one.member == copy.id).and_then(|one| one.promise);
            promise.is_some_and(|promise| (promise.term, promise.log_end) > copy.held)
        };
        self.stores.borrow().iter().all(|(other, store)| *other == member || knows_better(store))
    }

    /// Whether the member with this Raft id has forgotten what it once knew.
    pub(crate) fn was_restored(&self, id: u64) -> bool {
        self.restored.borrow().contains(&id)
    }
}

/// Takes the member's copy, unless it has one. The same copy can be restored repeatedly.
pub(crate) async fn take_copy(world: &World, member: usize, storage: Storage) {
    world.rollbacks.stores.borrow_mut().insert(member, storage.rollback.clone());
    tokio::time::sleep(world.rng("copy").duration_between(Duration::ZERO, Duration::from_secs(2))).await;
    let term = storage.log.vote().map_or(0, |vote| pb::Vote::decode(vote).unwrap().term);
    let snapshot_end = storage.snapshots.newest().map_or(0, |snapshot| snapshot.id().index + 1);
    let held = (term, storage.log.bounds().end.max(snapshot_end));
    let copy = Copied { disk: world.disks[member].copy(), id: storage.header.get().raft_id, held };
    world.rollbacks.copies.borrow_mut().entry(member).or_insert(copy);
}

/// Restores the copy of a member that is down.
pub(crate) fn restore(world: &World, member: usize) {
    world.count("rolled-back disks");
    let copy = &world.rollbacks.copies.borrow()[&member];
    world.disks[member].restore(&copy.disk);
    world.rollbacks.restored.borrow_mut().insert(copy.id);
}

/// R8: only a disk that was rolled back is set aside.
pub(crate) fn sets_aside(world: &World, id: u64) {
    if !world.rollbacks.was_restored(id) {
        world.judge(Err(format!("R8: {id:016x} took its sound disk for a rolled-back one")));
    }
}
