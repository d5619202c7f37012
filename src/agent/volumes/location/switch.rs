//! Puts a copy that has become the volume at its location, and sets aside the node's own earlier data.
//!
//! `Held::is_moving` is on disk during each rename, so that the next attempt completes an interrupted one.

use std::io;
use std::path::{Path, PathBuf};

use quorate_archive::mirror;
use quorate_runtime::Fault;
use quorate_wire::common::CopyRole;

use super::{Site, place};
use crate::volumes::inventory::Held;
use crate::volumes::mounts::Mounts;
use crate::volumes::{Turn, Volumes, blocking, headroom};

impl Volumes {
    /// The other records whose data is at the same location.
    fn rivals(&self, held: &Held) -> Vec<Held> {
        let is_rival = |other: &&Held| {
            let is_same_location = other.volume.namespace == held.volume.namespace
                && other.volume.location == held.volume.location;
            is_same_location && other.volume.id != held.volume.id && (other.at_location || other.is_moving)
        };
        self.held.borrow().values().filter(is_rival).cloned().collect()
    }

    /// Whether the location of a copy must be empty, because no data of the cluster's is there to be set aside.
    pub(in crate::volumes) fn needs_vacancy(&self, held: &Held) -> bool {
        // No user has asked for a standby copy on this very node, so it must never push other data aside.
        let is_standby = held.volume.role() == Some(CopyRole::Standby);
        self.rivals(held).iter().all(|rival| is_standby && rival.is_replaced)
    }

    pub(in crate::volumes) async fn switch(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        let name = held.volume.engine_name();
        if self.is_importing(&name) {
            return Err(Fault::unavailable("waiting for the last update of the copy to end"));
        }
        let path = self.clear_location(turn, held).await?;
        self.bring_near(turn, held, &path).await?;
        held.is_moving = true;
        held.was_at_location = true;
        self.record(turn, held).await?;
        self.install(turn, held).await
    }

    /// Makes the location of a copy vacant, and returns its path.
    pub(super) async fn clear_location(&self, turn: &Turn, held: &mut Held) -> Result<PathBuf, Fault> {
        let path = self.destination(turn, held).await?;
        // It would go on writing to what is set aside.
        if let Some(writer) = self.location_writers(held, &path).await?.pop() {
            let container = writer.container_id;
            return Err(Fault::unavailable(format!(
                "waiting for the container {container:.12} to stop, which has {} mounted",
                held.volume.location
            )));
        }
        let mut rivals = self.rivals(held);
        // Of several records, the one that was the volume last has written the data.
        rivals.sort_by_key(|rival| std::cmp::Reverse(rival.volume.role_changed_ms));
        for rival in rivals {
            Box::pin(self.displace(&rival)).await?;
        }
        self.require_vacant(turn, held, &path).await?;
        Ok(path)
    }

    /// The directory or file that a copy becomes. An engine volume is created first.
    async fn destination(&self, turn: &Turn, held: &Held) -> Result<PathBuf, Fault> {
        let location = &held.volume.location;
        if self.site(turn, location).await? == Site::Absent {
            self.create_plain_volume(location).await?;
        }
        match self.site(turn, location).await? {
            Site::Path(path) | Site::Engine(path) => Ok(path),
            Site::Driver(_) | Site::Absent => Err(super::kept_by_driver(location)),
        }
    }

    async fn displace(&self, rival: &Held) -> Result<(), Fault> {
        let name = rival.volume.engine_name();
        // Checked before its turn is taken, which a volume could hold while it waits for this one's.
        if rival.volume.copy.is_none() || !rival.at_location || self.has_transfer(&name) {
            return Err(Fault::unavailable("waiting until the data that it replaces can be set aside"));
        }
        let turn = self.turn(&name).await;
        let Some(mut rival) = self.get(&name).filter(|now| now.at_location && now.volume.copy.is_some())
        else {
            return Ok(());
        };
        match rival.volume.disk.clone() {
            Some(part) => self.unbind(&turn, &mut rival, &part).await,
            None => self.set_aside(&turn, &mut rival).await,
        }
    }

    /// Whether the data at the location of a copy may be somebody else's.
    pub(super) fn is_foreign(&self, held: &Held) -> bool {
        let shares_path = |other: &Held| {
            let is_other = other.volume.engine_name() != held.volume.engine_name();
            let (own, theirs) = (Path::new(&held.path), Path::new(&other.path));
            let overlaps = !other.path.is_empty() && (own.starts_with(theirs) || theirs.starts_with(own));
            is_other && other.at_location && overlaps
        };
        held.at_location && (held.is_replaced || held.emptied || self.held.borrow().values().any(shares_path))
    }

    /// Fails unless the data at a location is the cluster's own, and nothing writes it.
    async fn require_abandoned(&self, turn: &Turn, held: &Held) -> Result<(), Fault> {
        if self.is_foreign(held) {
            return Err(Fault::unavailable(
                "it may have other data on this node now, which is never overwritten",
            ));
        }
        self.require_source(turn, held).await?;
        self.require_unused(held).await
    }

    /// Deletes unwanted data at its location if a disk is too full for [`Self::vacate`], which creates directories and records.
    pub(super) async fn clear_if_full(&self, turn: &Turn, held: &Held) -> Result<(), Fault> {
        let Some(path) = held.data_dir().filter(|_| held.at_location) else { return Ok(()) };
        let disks = [path.clone(), self.root.clone()];
        if !blocking(turn, move || Ok(disks.iter().any(|disk| headroom::is_full(disk)))).await? {
            return Ok(());
        }
        self.require_abandoned(turn, held).await?;
        require_no_mount_below(&path)?;
        blocking(turn, move || mirror::clear(&path)).await
    }

    /// Takes data that a copy has replaced away from its location, if it is still there.
    pub(in crate::volumes) async fn vacate(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        if !held.at_location {
            return Ok(());
        }
        self.require_abandoned(turn, held).await?;
        let site = self.site(turn, &held.volume.location).await?;
        Box::pin(self.set_aside(turn, held)).await?;
        match site {
            // The engine does not repair a volume whose directory is gone.
            Site::Engine(path) => blocking(turn, move || std::fs::create_dir_all(path)).await,
            _ => Ok(()),
        }
    }

    /// Renames the data at a location to a copy.
    pub(super) async fn set_aside(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        let name = held.volume.engine_name();
        let path = self.destination(turn, held).await?;
        require_no_mount_below(&path)?;
        let (copy_dir, data) = if matches!(self.site(turn, &held.volume.location).await?, Site::Engine(_)) {
            let data = self.create_plain_volume(&name).await?;
            (PathBuf::new(), data)
        } else {
            let root = self.root.clone();
            let path = path.clone();
            let name = name.clone();
            let create = move || {
                let copy_dir = place::copy_dir(&root, &path, &name);
                place::create(&copy_dir).map(|()| (copy_dir.clone(), place::data_in(&copy_dir)))
            };
            blocking(turn, create).await?
        };
        held.is_moving = true;
        self.record(turn, held).await?;

        let work_dirs = held.work_dirs(&self.root);
        let target = data.clone();
        let withdraw = move || {
            let is_top = place::is_top(&path);
            let withdrawn = mirror::withdraw(&path, &target, is_top).map_err(cannot_rename(&path, &target));
            let is_untouched = withdrawn.is_err() && !is_top && path.exists();
            Ok((withdrawn, is_untouched))
        };
        let (withdrawn, is_untouched) = blocking(turn, withdraw).await?;
        if let Err(error) = withdrawn {
            held.is_moving = !is_untouched;
            self.record(turn, held).await?;
            return Err(Fault::unavailable(error.to_string()));
        }
        blocking(turn, move || work_dirs.iter().try_for_each(|directory| place::remove(directory))).await?;
        held.copy_dir = copy_dir.to_string_lossy().into_owned();
        held.path = data.to_string_lossy().into_owned();
        held.work_dir.clear();
        held.error.clear();
        held.created = true;
        held.at_location = false;
        held.is_moving = false;
        held.forget_content();
        tracing::info!(location = held.volume.location, path = held.path, "set replaced data aside");
        self.record(turn, held).await
    }

    /// Copies the data to the location's file system, if that was mounted after the copy was made.
    async fn bring_near(&self, turn: &Turn, held: &mut Held, path: &Path) -> Result<(), Fault> {
        let root = self.root.clone();
        let name = held.volume.engine_name();
        let data = PathBuf::from(&held.path);
        let path = path.to_owned();
        let duplicate = move || {
            let copy_dir = place::copy_dir(&root, &path, &name);
            if place::top_of(&data) == place::top_of(&path) || data.starts_with(&copy_dir) {
                return Ok(None);
            }
            place::duplicate(&data, &copy_dir).map(|()| Some(copy_dir))
        };
        let Some(copy_dir) = blocking(turn, duplicate).await? else { return Ok(()) };
        let earlier = held.clone();
        held.path = place::data_in(&copy_dir).to_string_lossy().into_owned();
        held.copy_dir = copy_dir.to_string_lossy().into_owned();
        held.forget_content();
        self.record(turn, held).await?;
        self.remove_copy(turn, &earlier).await
    }

    /// Renames a copy to its location.
    pub(super) async fn install(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        let path = self.destination(turn, held).await?;
        let data = PathBuf::from(&held.path);
        let target = path.clone();
        let install = move || {
            // Neither exists while their file system is not mounted.
            mirror::install(&data, &target, place::is_top(&target))
                .and_then(|()| target.metadata().map(drop))
                .map_err(cannot_rename(&data, &target))
        };
        blocking(turn, install).await?;
        self.remove_copy(turn, held).await?;
        held.path = path.to_string_lossy().into_owned();
        held.copy_dir.clear();
        held.at_location = true;
        held.is_replaced = false;
        held.is_moving = false;
        held.forget_content();
        tracing::info!(location = held.volume.location, "a copy has become the data at its location");
        self.record(turn, held).await
    }
}

fn require_no_mount_below(path: &Path) -> Result<(), Fault> {
    let Some(point) = Mounts::read().below(path) else { return Ok(()) };
    Err(Fault::unavailable(format!("cannot set {} aside: unmount {} first", path.display(), point.display())))
}

fn cannot_rename(from: &Path, to: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot rename {} to {}: {error}", from.display(), to.display()))
}
