//! Volumes that are an absolute path of the node, or a volume that the engine had before.
//!
//! The data of such a volume is the location itself, and the agent never overwrites that. It takes the data away only
//! once a copy has replaced it, and if it is still the cluster's own. A copy lies in a directory of the agent, or in an engine
//! volume of its own, until it becomes the volume.

mod binding;
mod place;
mod switch;
mod tasks;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorate_archive::mirror;
use quorate_model::volume::is_system_path;
use quorate_runtime::Fault;
use quorate_runtime::docker::{Writer, Written};
use quorate_wire::agent::NodeVolume;
use quorate_wire::common::CopyRole;

pub(super) use self::tasks::mounts_location;
use super::inventory::Held;
use super::mounts::{Mounts, require_mounted, resolve};
use super::witness::Witness;
use super::{Turn, Volumes, blocking};

/// Stands for any driver that keeps the data out of the agent's reach.
const OTHER_DRIVER: &str = "external";

/// What a location is on this node.
#[derive(Debug, PartialEq, Eq)]
enum Site {
    /// A resolved path, which need not exist.
    Path(PathBuf),
    /// The directory of a plain volume of the engine.
    Engine(PathBuf),
    /// The mount point of a volume that a driver keeps.
    Driver(String),
    /// A volume that the engine does not have.
    Absent,
}

impl Held {
    pub(super) fn is_location(&self) -> bool {
        !self.volume.location.is_empty()
    }

    /// Whether it is a copy that is meant to take the place of its location.
    pub(super) fn awaits_location(&self) -> bool {
        let is_set_aside = matches!(self.volume.role(), Some(CopyRole::Kept | CopyRole::Retired));
        self.is_location() && !self.at_location && !is_set_aside
    }

    /// The directory for the staging copy of the data at a location.
    pub(super) fn work_dir(&self, root: &Path) -> PathBuf {
        if self.work_dir.is_empty() {
            return place::default_work_dir(root, &self.volume.engine_name());
        }
        PathBuf::from(&self.work_dir)
    }

    /// It has used the default for as long as the path did not exist.
    fn work_dirs(&self, root: &Path) -> [PathBuf; 2] {
        [place::default_work_dir(root, &self.volume.engine_name()), self.work_dir(root)]
    }
}

/// Whether a path is known to have no data. Blocks.
pub(super) fn is_vacant(path: &Path) -> bool {
    mirror::is_vacant(&resolve(path)).unwrap_or(false)
}

fn kept_by_driver(location: &str) -> Fault {
    Fault::permanent(format!("a driver keeps the data of the Docker volume {location} on this node"))
}

impl Volumes {
    async fn site(&self, turn: &Turn, location: &str) -> Result<Site, Fault> {
        let mut path = PathBuf::from(location);
        let mut is_plain_volume = false;
        if !path.is_absolute() {
            let Some(volume) = self.ask(Box::pin(self.engine.describe_volume(location))).await? else {
                return Ok(Site::Absent);
            };
            let Some(data) = volume.data else { return Ok(Site::Driver(volume.mount_point)) };
            is_plain_volume = data == Path::new(&volume.mount_point);
            path = data;
        }
        let path = blocking(turn, move || Ok(resolve(&path))).await?;
        Ok(if is_plain_volume { Site::Engine(path) } else { Site::Path(path) })
    }

    /// Finds the data of a location or of its copy, and creates a new copy.
    pub(super) async fn provide_location(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        if held.driver.is_empty() {
            held.driver = "local".to_owned();
            held.at_location = held.volume.copy.is_none();
            held.was_at_location = held.at_location;
        }
        match (held.is_moving, held.at_location) {
            (true, true) => Box::pin(self.set_aside(turn, held)).await?,
            (true, false) => Box::pin(self.install(turn, held)).await?,
            (false, _) => {}
        }
        let site = self.site(turn, &held.volume.location).await?;
        if held.at_location {
            return self.adopt(turn, held, site).await;
        }
        self.require_place_at(turn, held, &site).await?;
        self.provide_copy(turn, held, site).await
    }

    /// Fails if a copy that is meant to take the place of its location could not.
    async fn require_place_at(&self, turn: &Turn, held: &mut Held, site: &Site) -> Result<(), Fault> {
        if !held.awaits_location() {
            held.occupied = false;
            return Ok(());
        }
        self.require_copyable(turn, site).await?;
        match site {
            Site::Path(path) | Site::Engine(path) if self.needs_vacancy(held) => {
                self.require_vacant(turn, held, path).await
            }
            Site::Driver(_) => {
                held.occupied = true;
                Err(kept_by_driver(&held.volume.location))
            }
            _ => {
                held.occupied = false;
                Ok(())
            }
        }
    }

    /// Takes a location as it is. One that has never existed is no error, because a task may create it.
    async fn adopt(&self, turn: &Turn, held: &mut Held, site: Site) -> Result<(), Fault> {
        held.driver = if matches!(site, Site::Driver(_)) { OTHER_DRIVER } else { "local" }.to_owned();
        let path = match site {
            Site::Absent if held.created => return Err(held.lose("Docker's data directory")),
            Site::Absent => {
                held.path.clear();
                return Ok(());
            }
            Site::Driver(mount_point) => {
                held.path = mount_point;
                held.created = true;
                return Ok(());
            }
            Site::Engine(ref path) | Site::Path(ref path) => path.clone(),
        };
        held.path = path.to_string_lossy().into_owned();
        let root = self.root.clone();
        let name = held.volume.engine_name();
        let is_in_engine = matches!(site, Site::Engine(_));
        let inspect = move || {
            let found = fs::metadata(&path);
            let mounted = if path.is_file() { Ok(()) } else { require_mounted(&path) };
            let work_dir = (!is_in_engine).then(|| place::work_dir(&root, &path, &name));
            Ok((found, mounted, is_vacant(&path), work_dir))
        };
        let (found, mounted, is_vacant, work_dir) = blocking(turn, inspect).await?;
        let had_files = held.witness.as_ref().map(Witness::may_have_data);
        if let Err(why) = mounted {
            held.lost = had_files == Some(true);
            return Err(Fault::unavailable(why));
        }
        // Only the managers remember the path of a machine that was reinstalled.
        let is_forgotten = held.created && had_files.is_none() && held.watched_data().is_some();
        if is_forgotten && is_vacant && !held.is_temporary() && !is_in_engine {
            return Err(held.lose(held.path.clone()));
        }
        match found {
            Ok(_) => held.created = true,
            Err(error)
                if error.kind() == ErrorKind::NotFound && had_files == Some(false) && !is_in_engine =>
            {
                held.created = false;
                held.forget_content();
            }
            Err(_) => {}
        }
        if let Some(work_dir) = work_dir.filter(|_| held.created && held.work_dir.is_empty()) {
            held.work_dir = work_dir.to_string_lossy().into_owned();
        }
        Ok(())
    }

    async fn provide_copy(&self, turn: &Turn, held: &mut Held, site: Site) -> Result<(), Fault> {
        if let (true, Site::Path(path)) = (held.path.is_empty(), site) {
            let root = self.root.clone();
            let name = held.volume.engine_name();
            let copy_dir = blocking(turn, move || Ok(place::copy_dir(&root, &path, &name))).await?;
            held.path = place::data_in(&copy_dir).to_string_lossy().into_owned();
            held.copy_dir = copy_dir.to_string_lossy().into_owned();
        }
        if held.copy_dir.is_empty() {
            return self.provide_storage(turn, held).await;
        }
        let copy_dir = PathBuf::from(&held.copy_dir);
        let is_new = !held.created;
        let provide = move || {
            if is_new {
                place::create(&copy_dir)?;
            }
            place::refuse_links(&place::data_in(&copy_dir)).map(|()| copy_dir.exists())
        };
        if !blocking(turn, provide).await? {
            return Err(held.lose(held.path.clone()));
        }
        held.created = true;
        Ok(())
    }

    async fn require_vacant(&self, turn: &Turn, held: &mut Held, path: &Path) -> Result<(), Fault> {
        let path = path.to_owned();
        let check = move || Ok((Mounts::read().require(&path), mirror::is_vacant(&path)));
        let (mounted, vacancy) = blocking(turn, check).await?;
        mounted.map_err(Fault::unavailable)?;
        held.occupied = !matches!(vacancy, Ok(true));
        let location = &held.volume.location;
        match vacancy {
            Ok(true) => Ok(()),
            Ok(false) => Err(Fault::unavailable(format!(
                "{location} is not empty on this node, and is never overwritten: move its content away, or use another node"
            ))),
            Err(error) => Err(Fault::unavailable(format!("cannot use {location} on this node: {error}"))),
        }
    }

    /// Refuses a path that belongs to the system, to Quorate or to the engine, or that contains one of their directories.
    async fn require_copyable(&self, turn: &Turn, site: &Site) -> Result<(), Fault> {
        match site {
            Site::Path(path) => self.require_copyable_path(turn, path).await,
            _ => Ok(()),
        }
    }

    pub(super) async fn require_copyable_path(&self, turn: &Turn, path: &Path) -> Result<(), Fault> {
        let shown = path.display();
        if is_system_path(&path.to_string_lossy()) {
            return Err(Fault::permanent(format!("{shown} is a system path, which is never copied")));
        }
        let mut protected = self.engine.directories().await?;
        protected.extend(self.own_dirs.iter().cloned());
        let data = path.to_owned();
        let find = move || {
            let mut resolved = protected.iter().map(|directory| resolve(directory));
            Ok(resolved.find(|directory| directory.starts_with(&data) || data.starts_with(directory)))
        };
        match blocking(turn, find).await? {
            Some(directory) => Err(Fault::permanent(format!(
                "{shown} is never copied, because Quorate or Docker keeps its own data in {}: mount another path",
                directory.display()
            ))),
            None => Ok(()),
        }
    }

    /// Fails if the data at a location must not leave the node.
    pub(super) async fn require_source(&self, turn: &Turn, held: &Held) -> Result<(), Fault> {
        let location = &held.volume.location;
        match self.site(turn, location).await? {
            Site::Absent => Err(Fault::unavailable(format!("Docker has no volume {location} on this node"))),
            site => self.require_copyable(turn, &site).await,
        }
    }

    async fn location_writers(&self, held: &Held, path: &Path) -> Result<Vec<Writer>, Fault> {
        let location = &held.volume.location;
        let written = Written {
            volumes: std::slice::from_ref(location),
            paths: &[path.to_owned(), location.into()],
            tasks: &[],
            parts_dir: &self.staging_dir(),
        };
        self.ask(Box::pin(self.engine.volume_writers(written))).await
    }

    /// Whether a running container can write a volume of any kind.
    pub(super) async fn is_written(&self, held: &Held) -> Result<bool, Fault> {
        if held.at_location {
            return Ok(!self.location_writers(held, Path::new(&held.path)).await?.is_empty());
        }
        Ok(!self.ask(Box::pin(self.engine.volume_users(&held.volume.engine_name()))).await?.is_empty())
    }

    async fn remove_copy(&self, turn: &Turn, held: &Held) -> Result<(), Fault> {
        if held.copy_dir.is_empty() {
            return self.ask(Box::pin(self.engine.remove_volume(&held.volume.engine_name()))).await;
        }
        let copy_dir = PathBuf::from(&held.copy_dir);
        let remove = move || {
            // Data on a file system that is absent has not been deleted.
            Mounts::read().require(&copy_dir).map_err(std::io::Error::other)?;
            place::remove(&copy_dir)
        };
        blocking(turn, remove).await
    }

    /// Whether an order deletes data that has been at its location, which it then takes away from there.
    async fn give_up(&self, turn: &Turn, held: &mut Held, order: &NodeVolume) -> Result<bool, Fault> {
        let is_in_place = held.at_location || held.is_moving;
        // Only a user deletes a kept copy.
        let is_unwanted = order.role() == Some(CopyRole::Kept) || order.superseded_ms > 0;
        if !is_unwanted || (is_in_place && !order.frees_location) {
            return Ok(false);
        }
        // The node may have been away when it was replaced.
        held.volume = NodeVolume { frees_location: false, ..order.clone() };
        if is_in_place {
            let found = Box::pin(self.provide_location(turn, held)).await;
            let found = if found.is_ok() { Box::pin(self.examine(turn, held)).await } else { found };
            if held.lost || self.is_foreign(held) {
                return Ok(false);
            }
            found?;
        }
        if self.is_modified(turn, held).await? {
            return Ok(false);
        }
        held.proven_ms = order.superseded_ms;
        Box::pin(self.clear_if_full(turn, held)).await?;
        Box::pin(self.vacate(turn, held)).await.map(|()| true)
    }

    /// Deletes what the agent has made for a location, and the data that was there if the order gives that up.
    pub(super) async fn release_location(
        &self,
        turn: &Turn,
        mut held: Held,
        order: &NodeVolume,
    ) -> Result<(), Fault> {
        if held.was_at_location && !Box::pin(self.give_up(turn, &mut held, order)).await? {
            tracing::info!(
                location = held.volume.location,
                path = held.path,
                "the data of a deleted record stays"
            );
        } else {
            self.remove_copy(turn, &held).await?;
        }
        let work_dirs = held.work_dirs(&self.root);
        blocking(turn, move || work_dirs.iter().try_for_each(|directory| place::remove(directory))).await
    }
}
