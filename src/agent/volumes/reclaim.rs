//! Turns the data that this node had before a failover or a move into its standby copy, ahead of that copy's first update.
//!
//! No step removes anything. Data that is known to have no write of its own only leaves its location. A seed, which may have some,
//! is compared with the volume. The files that differ are copied into the empty standby copy, and one rename then exchanges the two.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use quorate_archive::Root;
use quorate_archive::mirror::{self, salvage};
use quorate_base::durable::sync_parent;
use quorate_runtime::Fault;
use quorate_wire::agent::{FormerData, MirrorOrder};
use quorate_wire::common::CopyRole;
use quorate_wire::status::{ApiError, Reason};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use tokio::sync::OwnedRwLockWriteGuard;

use super::headroom::Headroom;
use super::inventory::Held;
use super::mirror::{Check, Peer, Shared, failure};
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
fn fill(
    seed: &Path,
    copy: &Opened,
    only: Option<&salvage::Unique>,
    check: Check<'_>,
) -> Result<(), ApiError> {
    let target = open(&copy.data)?;
    let mut headroom = Headroom::new(copy.shares_disk.then(|| copy.data.clone()));
    let progress = &mut |bytes: u64| check().and_then(|()| headroom.take(bytes as usize));
    let copied = salvage::copy(&open(seed)?, &target, only, progress).and_then(|()| mirror::sync(&target));
    copied
        .map_err(|error| failure(format_args!("cannot set aside the writes that the volume lacks: {error}")))
}

/// Returns false if the file system cannot do it. Blocks.
fn exchange(one: &Path, other: &Path) -> io::Result<bool> {
    match renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE) {
        Err(Errno::XDEV | Errno::INVAL) => return Ok(false),
        result => result?,
    }
    sync_parent(one).and_then(|()| sync_parent(other)).map(|()| true)
}

impl Held {
    /// Whether it is a kept copy whose other files a standby copy has taken.
    pub(super) fn is_partial(&self) -> bool {
        matches!(self.former(), FormerData::Partial | FormerData::Redundant)
    }

    /// Notes whether the exchange that was about to happen has. Blocks.
    fn conclude_exchange(&mut self) -> io::Result<()> {
        let data = self.data_dir().ok_or(io::ErrorKind::NotFound)?;
        if fs::metadata(&data)?.ino() != self.exchanged_inode {
            let has_files = fs::read_dir(&data)?.next().is_some();
            self.set_former(if has_files { FormerData::Partial } else { FormerData::Redundant });
            self.forget_content();
        }
        self.exchanged_inode = 0;
        Ok(())
    }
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
            Box::pin(self.take_over(&seed.volume.engine_name(), copy, link)).await?;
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

    /// Gives `copy` the data of a seed, which keeps the files that the other end lacks.
    async fn take_over(&self, name: &str, copy: Opened, link: &Link) -> Result<(), ApiError> {
        let (_, held) = self.provided(name).await?;
        if held.is_partial() {
            return Ok(());
        }
        let (claim, turn, mut held) = self.seize(name, CopyRole::Kept).await?;
        Box::pin(self.vacate(&turn, &mut held)).await.map_err(|fault| unusable(&held, &fault))?;
        drop((claim, turn));
        let _only_takes_space = Box::pin(Staging::discard(self, name)).await;

        let seed = Box::pin(self.open_for_copy(name)).await?;
        let data = seed.data.clone();
        let shares_disk = seed.shares_disk && copy.shares_disk;
        let compare = move |peer: &mut Option<Peer>, check: Check<'_>| {
            let peer = borrow(peer)?;
            let changed_ns = last_change(&seed.data, false).map_err(failure)?;
            let root = open(&seed.data)?;
            let unique = salvage::find_unique(&root, &mut peer.input, &mut peer.output, &mut |_| check());
            let unique = unique.map_err(failure)?;
            fill(&seed.data, &copy, shares_disk.then_some(&unique), check)?;
            drop(seed);
            Ok((copy, changed_ns, unique.is_empty()))
        };
        let (copy, changed_ns, is_redundant) = link.run(compare).await?;

        let (_claim, turn, mut held) = self.seize(name, CopyRole::Kept).await?;
        let is_moved = held.data_dir().as_ref() != Some(&data);
        let inspected = data.clone();
        let inspect = move || Ok((last_change(&inspected, false)?, fs::metadata(&inspected)?.ino()));
        let (now_changed_ns, inode) = blocking(&turn, inspect).await.map_err(failure)?;
        if is_moved || now_changed_ns != changed_ns {
            return Err(refusal(
                Reason::WrongState,
                &held,
                "its kept copy was changed during the comparison",
            ));
        }
        if shares_disk {
            held.exchanged_inode = inode;
            held.forget_content();
            self.record(&turn, &held).await.map_err(failure)?;
            let seed_data = data.clone();
            let copy_data = copy.data.clone();
            let exchanged = blocking(&turn, move || exchange(&seed_data, &copy_data)).await;
            self.conclude_exchange(&turn, &mut held).await.map_err(failure)?;
            self.record(&turn, &held).await.map_err(failure)?;
            if exchanged.map_err(failure)? {
                self.manifests.forget(name);
                return Ok(());
            }
            link.run(move |_, check| fill(&data, &copy, None, check)).await?;
        }
        // The seed stays whole. A volume with a size takes up all of that anyway.
        if is_redundant {
            held.set_former(FormerData::Redundant);
        }
        self.record(&turn, &held).await.map_err(failure)
    }

    /// Completes the record of a seed whose exchange was begun, also by an earlier agent.
    pub(super) async fn conclude_exchange(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        if held.exchanged_inode != 0 {
            let mut concluded = held.clone();
            *held = blocking(turn, move || concluded.conclude_exchange().map(|()| concluded)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_agent_finds_out_whether_a_seed_was_exchanged() {
        for (is_exchanged, has_own_file, expected) in [
            (false, true, FormerData::Unspecified),
            (true, true, FormerData::Partial),
            (true, false, FormerData::Redundant),
        ] {
            let node = tempfile::tempdir().unwrap();
            let [seed, copy] = ["seed", "copy"].map(|name| node.path().join(name));
            [&seed, &copy].into_iter().for_each(|directory| fs::create_dir(directory).unwrap());
            fs::write(seed.join("all"), "rows").unwrap();
            if has_own_file {
                fs::write(copy.join("lost"), "row").unwrap();
            }
            let mut held = Held {
                driver: "local".to_owned(),
                path: seed.to_string_lossy().into_owned(),
                exchanged_inode: fs::metadata(&seed).unwrap().ino(),
                ..Held::default()
            };
            if is_exchanged {
                assert!(exchange(&seed, &copy).unwrap());
            }
            held.conclude_exchange().unwrap();
            assert_eq!((held.former(), held.exchanged_inode), (expected, 0));
            assert_eq!(copy.join("all").exists(), is_exchanged);
        }
    }
}
