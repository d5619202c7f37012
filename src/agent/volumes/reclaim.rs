//! Turns the data that this node had before a failover or a move into its standby copy, ahead of that copy's first update.
//!
//! No step removes anything. Data that is known to have no write of its own only leaves its location. A seed, which may have some,
//! stays whole, and is copied into the empty standby copy. If the volume has all its content, the leader is left to delete it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use quorate_archive::Root;
use quorate_archive::mirror::{self, salvage};
use quorate_runtime::Fault;
use quorate_wire::agent::{FormerData, MirrorOrder};
use quorate_wire::common::CopyRole;
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::OwnedRwLockWriteGuard;

use super::headroom::Headroom;
use super::inventory::Held;
use super::mirror::{Check, Peer, Shared, failure, require_room};
use super::staging::Staging;
use super::transfers::{refusal, unusable};
use super::{Opened, Turn, Volumes, blocking};

/// How far this node's clock may be ahead of the leader's. Beyond that, unchanged data is treated as a seed.
const CLOCK_MARGIN_MS: u64 = 2_000;

/// The other end, which blocking work borrows until the mirror takes it.
type Link = Shared<Option<Peer>>;

fn borrow(peer: &mut Option<Peer>) -> Result<&mut Peer, ApiError> {
    peer.as_mut().ok_or_else(|| failure("the connection has ended"))
}

fn open(path: &Path) -> Result<Root, ApiError> {
    let root = if path.is_file() { Root::open_file(path) } else { Root::open(path) };
    root.map_err(|error| failure(format_args!("cannot open {}: {error}", path.display())))
}

/// The latest change to a tree or a single file, in nanoseconds since the epoch. Blocks.
fn last_change(data: &Path, includes_top: bool) -> io::Result<i128> {
    let top = match fs::metadata(data) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        found => found?,
    };
    let own = i128::from(top.ctime()) * 1_000_000_000 + i128::from(top.ctime_nsec());
    if !top.is_dir() {
        return Ok(own);
    }
    let below = salvage::last_change(&Root::open(data)?).map_err(io::Error::other)?;
    Ok(if includes_top { below.max(own) } else { below })
}

/// Fills the directory of a standby copy from a seed, and syncs it. Blocks.
fn fill(seed: &Path, copy: &Opened, check: Check<'_>) -> Result<(), ApiError> {
    let target = open(&copy.data)?;
    let shared_disk = copy.shares_disk.then_some(&copy.data);
    let reserve = |bytes| {
        let room = shared_disk.map_or(Ok(()), |directory| require_room(directory, bytes, "it"));
        room.map_err(|error| io::Error::other(error.message))
    };
    let mut headroom = Headroom::new(shared_disk.cloned());
    let progress = &mut |bytes: u64| check().and_then(|()| headroom.take(bytes as usize));
    let copied =
        salvage::copy(&open(seed)?, &target, &reserve, progress).and_then(|()| mirror::sync(&target));
    copied.map_err(|error| failure(format_args!("cannot copy the data that this node had before: {error}")))
}

impl Volumes {
    /// Runs at both ends of a mirror, before anything else is exchanged.
    pub(crate) async fn reclaim(&self, order: &MirrorOrder, peer: Peer) -> Result<Peer, ApiError> {
        let link = Link::new(Some(peer));
        for name in &order.volumes {
            if order.receive {
                Box::pin(self.reclaim_copy(name, &link)).await?;
                link.run(|peer, _| salvage::finish(&mut borrow(peer)?.output).map_err(failure)).await?;
            } else {
                let volume = Box::pin(self.open_as_source(name)).await?;
                let respond = move |peer: &mut Option<Peer>, check: Check<'_>| {
                    let peer = borrow(peer)?;
                    let root = open(&volume.data)?;
                    let responded =
                        salvage::respond(&root, &mut peer.input, &mut peer.output, &mut |_| check());
                    drop(volume);
                    responded.map_err(failure)
                };
                link.run(respond).await?;
            }
        }
        link.run(|peer, _| peer.take().ok_or_else(|| failure("the connection has ended"))).await
    }

    async fn reclaim_copy(&self, name: &str, link: &Link) -> Result<(), ApiError> {
        self.wait_for_order(name, |volume| volume.role() == Some(CopyRole::Standby)).await;
        let (_, held) = self.provided(name).await?;
        if held.reclaimed_ms == held.volume.role_changed_ms {
            return Ok(());
        }
        if held.volume.seed_id.is_empty() {
            return Box::pin(self.reclaim_retired(name)).await;
        }
        let copy = Box::pin(self.open_as_copy(name)).await?;
        let is_seed = |other: &Held| {
            other.volume.namespace == held.volume.namespace && other.volume.id == held.volume.seed_id
        };
        // It is gone if it had no file of its own, or if a user has deleted it.
        if let Some(seed) = self.all().into_iter().find(is_seed) {
            Box::pin(self.seed_from(&seed.volume.engine_name(), copy, link)).await?;
        } else {
            drop(copy);
        }
        let (_claim, turn, mut held) = self.seize(name, CopyRole::Standby).await?;
        self.record_reclaimed(&turn, &mut held).await
    }

    /// Keeps transfers and tasks away from a copy that still has `role`.
    async fn seize(
        &self,
        name: &str,
        role: CopyRole,
    ) -> Result<(OwnedRwLockWriteGuard<()>, Turn, Held), ApiError> {
        let claim = self.claim_exclusively(name).await?;
        let turn = self.turn(name).await;
        let held = self.get(name).ok_or_else(|| failure("the node's earlier data was deleted meanwhile"))?;
        if held.volume.role() != Some(role) {
            return Err(refusal(Reason::WrongState, &held, "its role has changed meanwhile"));
        }
        self.require_unused(&held).await.map_err(|fault| unusable(&held, &fault))?;
        Ok((claim, turn, held))
    }

    async fn record_reclaimed(&self, turn: &Turn, held: &mut Held) -> Result<(), ApiError> {
        self.manifests.forget(&held.volume.engine_name());
        held.reclaimed_ms = held.volume.role_changed_ms;
        held.was_at_location = false;
        self.record(turn, held).await.map_err(|fault| unusable(held, &fault))
    }

    /// Lets updates overwrite a copy that has been the volume.
    async fn reclaim_retired(&self, name: &str) -> Result<(), ApiError> {
        let (claim, turn, mut held) = self.seize(name, CopyRole::Standby).await?;
        if self.is_modified(&turn, &held).await.map_err(failure)? {
            held.set_former(FormerData::Modified);
            self.record(&turn, &held).await.map_err(failure)?;
            return Err(refusal(
                Reason::WrongState,
                &held,
                "it was changed after it was replaced, and so is kept",
            ));
        }
        held.proven_ms = held.volume.superseded_ms;
        Box::pin(self.vacate(&turn, &mut held)).await.map_err(|fault| unusable(&held, &fault))?;
        self.record_reclaimed(&turn, &mut held).await?;
        drop((claim, turn));
        let _only_takes_space = Box::pin(Staging::discard(self, name)).await;
        Ok(())
    }

    /// Whether anything has changed a copy since it was known to have no write of its own.
    pub(super) async fn is_modified(&self, turn: &Turn, held: &Held) -> Result<bool, Fault> {
        let superseded_ms = held.volume.superseded_ms;
        // Leaving the location changes times.
        let is_proven = superseded_ms == held.proven_ms && !held.at_location;
        let Some(data) = held.data_dir().filter(|_| superseded_ms > 0 && !is_proven) else {
            return Ok(false);
        };
        let at_location = held.at_location;
        let changed_ns = blocking(turn, move || last_change(&data, at_location)).await?;
        Ok(changed_ns / 1_000_000 > i128::from(superseded_ms.saturating_add(CLOCK_MARGIN_MS)))
    }

    pub(super) async fn require_unused(&self, held: &Held) -> Result<(), Fault> {
        if self.is_written(held).await? {
            return Err(Fault::unavailable("waiting for the container that has it mounted to stop"));
        }
        Ok(())
    }

    /// Gives `copy` the data of a seed, and notes if the other end has all of that.
    async fn seed_from(&self, name: &str, copy: Opened, link: &Link) -> Result<(), ApiError> {
        self.provided(name).await?;
        let (claim, turn, mut held) = self.seize(name, CopyRole::Kept).await?;
        Box::pin(self.vacate(&turn, &mut held)).await.map_err(|fault| unusable(&held, &fault))?;
        drop((claim, turn));
        let _only_takes_space = Box::pin(Staging::discard(self, name)).await;

        let seed = Box::pin(self.open_for_copy(name)).await?;
        let data = seed.data.clone();
        let compare = move |peer: &mut Option<Peer>, check: Check<'_>| {
            let peer = borrow(peer)?;
            let changed_ns = last_change(&seed.data, false).map_err(failure)?;
            let root = open(&seed.data)?;
            let has_own =
                salvage::has_own_content(&root, &mut peer.input, &mut peer.output, &mut |_| check());
            let is_redundant = !has_own.map_err(failure)?;
            fill(&seed.data, &copy, check)?;
            drop((seed, copy));
            Ok((changed_ns, is_redundant))
        };
        let (changed_ns, is_redundant) = link.run(compare).await?;

        let (_claim, turn, mut held) = self.seize(name, CopyRole::Kept).await?;
        let is_moved = held.data_dir().as_ref() != Some(&data);
        let now_changed_ns = blocking(&turn, move || last_change(&data, false)).await.map_err(failure)?;
        // A user may have written to it during the comparison.
        if is_redundant && !is_moved && now_changed_ns == changed_ns {
            held.set_former(FormerData::Redundant);
            self.record(&turn, &held).await.map_err(failure)?;
        }
        Ok(())
    }
}
