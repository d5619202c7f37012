//! What a node can find out about a backup target before restic uses it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use quorate_model::protection::{endpoint, is_directory};
use quorate_model::quantity::memory;
use quorate_restic::{Repository, Save};
use quorate_wire::agent::BackupRepository;
use quorate_wire::status::ApiError;

use crate::relay::destination::Destination;
use crate::volumes::mirror::failure;
use crate::volumes::{is_on_this_machine, require_mounted};

/// A network file system may hang.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(8);
/// What a snapshot takes besides the content of its files, at the least.
const OVERHEAD_BYTES: u64 = 64 << 10;

/// Refuses a target that must not be used.
pub(super) async fn admit(access: &BackupRepository) -> Result<(), ApiError> {
    let target = &access.target;
    if is_directory(target) {
        // Below an unused mount point, backups would land on the disk that they are meant to outlive.
        return on_directory(target, require_mounted).await?.map_err(failure);
    }
    if !access.confined {
        return Ok(());
    }
    if resolve(target).await?.is_node_local() {
        return Err(failure(format_args!(
            "the target {target} leads to the node itself or to a link-local address: use another one, or let an admin \
             set such a target"
        )));
    }
    Ok(())
}

/// A warning if the target would be lost with this machine.
pub(super) async fn warning(target: &str) -> Option<String> {
    let is_here = if is_directory(target) {
        on_directory(target, is_on_this_machine).await.ok()?
    } else {
        resolve(target).await.ok()?.is_this_machine()
    };
    is_here.then(|| {
        format!(
            "the target {target} is on the same machine as the data, so the backups would be lost with it"
        )
    })
}

/// Fails if a directory lacks the room for a snapshot of `data_bytes`.
pub(super) async fn require_room(
    target: &str,
    free: u64,
    repository: &Repository,
    contents: &Save<'_>,
    data_bytes: u64,
) -> Result<(), ApiError> {
    if free >= data_bytes.saturating_add(OVERHEAD_BYTES) {
        return Ok(());
    }
    // Only restic knows what the repository already has, and how well the rest compresses.
    let added = repository.estimate(contents).await.map_err(failure)?.unwrap_or(0);
    let needed = added.saturating_add(OVERHEAD_BYTES);
    if free >= needed {
        return Ok(());
    }
    Err(failure(format_args!(
        "no space left in {target}: the backup needs {}, and {} are free; free some space",
        memory(needed.next_multiple_of(1 << 10)),
        memory(free)
    )))
}

/// `None` if the target is no directory, or its file system reports no size.
pub(super) async fn free_bytes(target: &str) -> Result<Option<u64>, ApiError> {
    if !is_directory(target) {
        return Ok(None);
    }
    let space = on_directory(target, |path: &Path| statvfs(path).ok()).await?;
    Ok(space
        .filter(|space| space.blocks() > 0)
        .map(|space| space.blocks_free().saturating_mul(space.fragment_size())))
}

async fn on_directory<T: Send + 'static>(target: &str, inspect: fn(&Path) -> T) -> Result<T, ApiError> {
    let path = PathBuf::from(target);
    let inspected =
        tokio::time::timeout(INSPECTION_TIMEOUT, tokio::task::spawn_blocking(move || inspect(&path)));
    let hangs = |_| failure(format_args!("the file system of {target} does not respond: check its server"));
    inspected.await.map_err(hangs)?.map_err(failure)
}

async fn resolve(target: &str) -> Result<Destination, ApiError> {
    Destination::resolve(endpoint::host(target).unwrap_or_default()).await.map_err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_that_leads_to_the_node_is_reported_and_refused_to_a_confined_caller() {
        let access = |target: &str, confined| BackupRepository {
            target: target.into(),
            confined,
            ..Default::default()
        };
        let here = "s3:http://localhost:9000/backups";
        assert!(admit(&access(here, false)).await.is_ok());
        assert!(admit(&access(here, true)).await.unwrap_err().message.contains("the node itself"));
        assert!(warning(here).await.is_some());

        let elsewhere = "s3:http://[2001:db8::7]:9000/backups";
        assert!(admit(&access(elsewhere, true)).await.is_ok());
        assert_eq!(warning(elsewhere).await, None);
    }
}
