//! Opens volumes for file transfers, and keeps tasks, deletions and other transfers out of their way.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_runtime::Fault;
use quorate_runtime::FaultCause;
use quorate_runtime::docker::EngineVolume;
use quorate_runtime::streams::failed;
use quorate_wire::common::CopyRole;
use quorate_wire::status::{ApiError, Reason};
use tempfile::TempDir;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::inventory::Held;
use super::mirror::failure;
use super::mounts::has_entries;
use super::{Turn, Volumes, blocking, delivery_record};

/// How long a transfer waits for an earlier one that may only be cleaning up.
const CLAIM_WAIT: Duration = Duration::from_secs(3);
/// How long work waits that may follow an export, or the update of a standby copy.
const LONG_CLAIM_WAIT: Duration = Duration::from_secs(60);
const CLAIM_POLL: Duration = Duration::from_millis(50);

/// A volume that is not deleted until this is dropped.
#[derive(Debug)]
pub(crate) struct Opened {
    /// A directory, unless the volume is the path of a single file.
    pub(crate) data: PathBuf,
    /// Whether it has no file system of its own, so that filling it would harm others.
    pub(crate) shares_disk: bool,
    /// Whether it is on a synchronous disk, which grows for as long as the file system of `outer_dir` has room.
    pub(super) is_on_disk: bool,
    /// See [`Held::outer_dir`]. That of a location need not exist.
    pub(super) outer_dir: PathBuf,
    /// Why an empty directory stands in for the data.
    pub(super) warning: Option<String>,
    /// Whether the directory around the data is a user's.
    at_location: bool,
    _stand_in: Option<TempDir>,
    _claim: Claim,
}

#[derive(Debug)]
enum Claim {
    Copy { _shared: OwnedRwLockReadGuard<()> },
    Import { _exclusive: OwnedRwLockWriteGuard<()> },
}

impl Opened {
    /// The directory with the record of its project files. A location has none.
    pub(super) fn delivery_records(&self) -> Option<PathBuf> {
        (!self.at_location).then(|| delivery_record::directory(&self.data))
    }

    fn new(held: &Held, root: &Path, claim: Claim) -> Result<Self, ApiError> {
        let (data, outer_dir) = held.data_dir().zip(held.outer_dir(root)).ok_or_else(|| {
            let text = if held.volume.disk.is_some() {
                "a synchronous standby copy cannot be read: read the volume, or promote the copy"
            } else {
                "a driver keeps its data: mount it in a task, and use quorate cp on that task"
            };
            refusal(Reason::WrongState, held, text)
        })?;
        let is_on_disk = held.volume.disk.is_some();
        Ok(Self {
            data,
            outer_dir,
            shares_disk: if is_on_disk { held.volume.size_bytes == 0 } else { held.image_bytes == 0 },
            is_on_disk,
            warning: None,
            at_location: held.at_location,
            _stand_in: None,
            _claim: claim,
        })
    }
}

pub(super) fn refusal(reason: Reason, held: &Held, why: &str) -> ApiError {
    ApiError::new(reason, format!("{}: {why}", held.title()))
}

// Keys in the metadata of an error.
const UPDATE_STUCK: &str = "update_stuck";
const FILLED: &str = "filled";

/// Whether an import was refused because the volume has files.
pub(crate) fn is_filled(error: &ApiError) -> bool {
    error.metadata.contains_key(FILLED)
}

pub(super) fn unusable(held: &Held, fault: &Fault) -> ApiError {
    let error = refusal(Reason::WrongState, held, &fault.message);
    if fault.cause == Some(FaultCause::UpdateStuck) { error.with(UPDATE_STUCK, true) } else { error }
}

/// Whether a volume could not be opened because its last update cannot be applied.
pub(super) fn is_update_stuck(error: &ApiError) -> bool {
    error.metadata.contains_key(UPDATE_STUCK)
}

fn busy(what: &str) -> ApiError {
    ApiError::new(Reason::WrongState, format!("{what} of the volume is in progress: wait until it has ended"))
}

/// Polls, because a writer that queues would count as an import that has begun.
async fn exclusive(claims: Arc<RwLock<()>>) -> OwnedRwLockWriteGuard<()> {
    loop {
        match Arc::clone(&claims).try_write_owned() {
            Ok(guard) => return guard,
            Err(_) => tokio::time::sleep(CLAIM_POLL).await,
        }
    }
}

impl Volumes {
    pub(super) fn claims(&self, name: &str) -> Arc<RwLock<()>> {
        let mut all = lock(&self.claims);
        all.retain(|_, claims| Arc::strong_count(claims) > 1);
        Arc::clone(all.entry(name.to_owned()).or_default())
    }

    pub(super) fn is_importing(&self, name: &str) -> bool {
        self.claims(name).try_read().is_err()
    }

    pub(super) fn has_transfer(&self, name: &str) -> bool {
        self.claims(name).try_write().is_err()
    }

    /// Opens a volume for a copy, which may run beside tasks and other copies.
    pub(crate) async fn open_for_copy(&self, name: &str) -> Result<Opened, ApiError> {
        let shared = tokio::time::timeout(CLAIM_WAIT, self.claims(name).read_owned()).await;
        let claim = Claim::Copy { _shared: shared.map_err(|_| busy("an import or an update"))? };
        let (turn, held) = self.provided(name).await?;
        if held.at_location {
            Box::pin(self.require_source(&turn, &held)).await.map_err(|fault| unusable(&held, &fault))?;
        }
        Opened::new(&held, &self.root, claim)
    }

    /// Opens a volume that is mirrored or backed up.
    pub(super) async fn open_as_source(&self, name: &str) -> Result<Opened, ApiError> {
        self.wait_for_order(name, |volume| volume.copy.is_none()).await;
        let opened = self.open_for_copy(name).await?;
        match self.get(name) {
            Some(held) if held.volume.copy.is_some() => {
                Err(refusal(Reason::WrongState, &held, "it was replaced"))
            }
            Some(held) if held.at_location => self.with_stand_in(opened, &held).await,
            _ => Ok(opened),
        }
    }

    /// Lets the volumes beside it be copied if a path has no data to copy.
    async fn with_stand_in(&self, opened: Opened, held: &Held) -> Result<Opened, ApiError> {
        let why = match tokio::fs::metadata(&opened.data).await {
            Ok(found) if found.is_dir() || found.is_file() => return Ok(opened),
            Ok(_) => "is a socket or a device, which is never copied",
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !held.created => {
                "does not exist yet"
            }
            Err(error) => return Err(refusal(Reason::WrongState, held, &error.to_string())),
        };
        let empty = self.scratch_dir()?;
        // As the engine would create it.
        fs::set_permissions(empty.path(), fs::Permissions::from_mode(0o755)).map_err(failure)?;
        let warning = Some(format!("{} {why}", held.volume.location));
        Ok(Opened { data: empty.path().to_owned(), warning, _stand_in: Some(empty), ..opened })
    }

    /// Opens a copy that is to be overwritten. Tasks wait until the result is dropped, even if it is promoted meanwhile.
    pub(super) async fn open_as_copy(&self, name: &str) -> Result<Opened, ApiError> {
        let exclusive = tokio::time::timeout(CLAIM_WAIT, exclusive(self.claims(name))).await;
        let claim = Claim::Import { _exclusive: exclusive.map_err(|_| busy("another transfer"))? };
        let (_turn, held) = self.provided(name).await?;
        let is_filled = matches!(held.volume.role(), Some(CopyRole::Incoming | CopyRole::Standby));
        let is_unproven = held.volume.superseded_ms > 0 && held.reclaimed_ms != held.volume.role_changed_ms;
        if !is_filled || held.was_at_location || is_unproven {
            return Err(refusal(Reason::WrongState, &held, "it is no longer a copy that may be overwritten"));
        }
        Opened::new(&held, &self.root, claim)
    }

    /// An empty directory that is removed when the result is dropped.
    pub(super) fn scratch_dir(&self) -> Result<TempDir, ApiError> {
        TempDir::with_prefix_in("empty-", &self.root).map_err(failure)
    }

    /// Opens an empty volume that no container uses. Tasks wait until the result is dropped.
    pub(crate) async fn open_for_import(&self, name: &str) -> Result<Opened, ApiError> {
        let exclusive = tokio::time::timeout(CLAIM_WAIT, exclusive(self.claims(name))).await;
        let claim = Claim::Import { _exclusive: exclusive.map_err(|_| busy("another transfer"))? };
        let (turn, held) = self.provided(name).await?;
        if held.is_location() {
            let text = "an import cannot replace a path or an external volume: import under another name";
            return Err(refusal(Reason::WrongState, &held, text));
        }
        let opened = Opened::new(&held, &self.root, claim)?;
        if self.is_mounted(name).await? {
            return Err(refusal(
                Reason::ResourceInUse,
                &held,
                "a running container uses it: stop that first",
            ));
        }
        let data = opened.data.clone();
        let has_data = blocking(&turn, move || Ok(has_entries(&data))).await;
        if has_data.map_err(|fault| unusable(&held, &fault))? {
            let text =
                "it is not empty: import under another name, or delete it first with quorate volume rm";
            return Err(refusal(Reason::WrongState, &held, text).with(FILLED, true));
        }
        Ok(opened)
    }

    /// Waits for the transfers of a volume to end, and keeps further ones out.
    pub(super) async fn claim_exclusively(&self, name: &str) -> Result<OwnedRwLockWriteGuard<()>, ApiError> {
        let exclusive = tokio::time::timeout(LONG_CLAIM_WAIT, exclusive(self.claims(name))).await;
        exclusive.map_err(|_| busy("another transfer"))
    }

    /// Opens a volume whose data a takeover puts in place or takes back. Tasks wait until the result is dropped.
    pub(super) async fn open_for_takeover(&self, name: &str) -> Result<Opened, ApiError> {
        let claim = Claim::Import { _exclusive: self.claim_exclusively(name).await? };
        let (_turn, held) = self.provided(name).await?;
        if held.volume.copy.is_some() {
            return Err(refusal(Reason::WrongState, &held, "it is on another node now"));
        }
        Opened::new(&held, &self.root, claim)
    }

    /// Records and reports the state in which an attempt to import has left a volume.
    pub(crate) async fn after_import(&self, name: &str) {
        let turn = self.turn(name).await;
        if let Some(held) = self.get(name) {
            let _reported = self.settle(&turn, held).await;
        }
    }

    /// Describes a volume of the engine that no running container uses.
    pub(crate) async fn idle_engine_volume(&self, name: &str) -> Result<EngineVolume, ApiError> {
        let found =
            self.ask(Box::pin(self.engine.describe_volume(name))).await.map_err(|fault| failed(&fault))?;
        let missing = || ApiError::new(Reason::ResourceNotFound, format!("Docker has no volume {name}"));
        let found = found.ok_or_else(missing)?;
        if self.is_mounted(name).await? {
            let text = format!(
                "a running container uses the Docker volume {name}, so a copy could be inconsistent: stop it first, \
                 for example with docker compose stop"
            );
            return Err(ApiError::new(Reason::ResourceInUse, text));
        }
        Ok(found)
    }

    async fn is_mounted(&self, name: &str) -> Result<bool, ApiError> {
        let users =
            self.ask(Box::pin(self.engine.volume_users(name))).await.map_err(|fault| failed(&fault))?;
        Ok(!users.is_empty())
    }

    /// Mounts a volume as for a task, so that a missing disk is not taken for an empty volume.
    pub(super) async fn provided(&self, name: &str) -> Result<(Turn, Held), ApiError> {
        let absent =
            || ApiError::new(Reason::WrongState, "the node has not created the volume yet: try again");
        self.wait_for_order(name, |_| true).await;
        let turn = self.turn(name).await;
        let held = self.get(name).ok_or_else(absent)?;
        self.settle(&turn, held.clone()).await.map_err(|fault| unusable(&held, &fault))?;
        Ok((turn, self.get(name).ok_or_else(absent)?))
    }
}
