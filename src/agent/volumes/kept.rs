//! The volumes of a node that is in no cluster.

use std::io;
use std::path::{Path, PathBuf};

use quorate_base::Clock;
use quorate_runtime::docker::DockerRuntime;

use super::inventory::{self, Held};
use super::{shelter, synchronous};
use crate::config::DockerConfig;

/// A volume that a node has a record of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    /// `NAMESPACE/NAME`
    pub name: String,
    /// The directory of its data, unless the engine or a driver has that.
    pub dir: Option<PathBuf>,
    /// Whether the node would report it to a cluster that does not know it.
    pub is_reported: bool,
    /// Whether it is on a synchronous disk.
    pub is_synchronous: bool,
}

/// Lists the volumes that are recorded in `dir`.
#[must_use]
pub fn kept(dir: &Path) -> Vec<Kept> {
    let describe = |held: Held| Kept {
        name: format!("{}/{}", held.volume.namespace, held.volume.name),
        dir: match held.disk() {
            Some(disk) if held.volume.disk.is_some() => disk.0.parent().map(Path::to_owned),
            _ if held.is_location() => held.data_dir(),
            disk => disk.map(|disk| disk.0),
        },
        is_reported: !held.dormant,
        is_synchronous: held.volume.disk.is_some(),
    };
    let mut all: Vec<Kept> = inventory::load(dir).into_iter().map(describe).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

/// Unmounts the volumes in `dir` after their agent and its tasks have stopped. Their data is kept.
pub async fn release(dir: &Path, docker: DockerConfig) {
    let engine =
        DockerRuntime::new(DockerConfig { volumes_dir: Some(dir.to_owned()), ..docker }, Clock::system());
    let records = inventory::load(dir);
    synchronous::shut_down(
        records.iter().filter_map(|held| held.volume.disk_id()).map(str::to_owned).collect::<Vec<_>>(),
    )
    .await;
    for held in records {
        let volume = held.volume.engine_name();
        // It becomes an ordinary volume of the engine, which its owner can remove.
        if let Err(error) = shelter::leave(held.path.as_ref()) {
            tracing::warn!(volume, %error, "cannot return the volume's data to the engine's directory");
        }
        let Some(disk) = held.disk() else { continue };
        // The engine's volume only points at the directory.
        let removed = engine.remove_volume(&volume).await.map_err(io::Error::other);
        if let Err(error) = disk.unmount().and(removed) {
            tracing::warn!(volume, %error, "cannot unmount the volume");
        }
    }
}

/// Leaves the shared volumes in `dir` to the cluster, which goes on using them. The node does not report them again
/// until a leader names them, so no other cluster can mount or delete them.
///
/// # Errors
/// A record cannot be written.
pub fn leave_shared(dir: &Path) -> io::Result<()> {
    let mut shared = inventory::load(dir).into_iter().filter(|held| held.volume.shared);
    shared.try_for_each(|held| Held { dormant: true, ..held }.save(dir))
}

#[cfg(test)]
mod tests {
    use quorate_wire::agent::NodeVolume;

    use super::*;

    #[test]
    fn only_local_volumes_follow_a_node_into_another_cluster() {
        let dir = tempfile::tempdir().unwrap();
        for (name, shared) in [("local", false), ("shared", true)] {
            let volume = NodeVolume {
                namespace: "shop".into(),
                name: name.into(),
                id: name.into(),
                shared,
                ..NodeVolume::default()
            };
            Held { volume, created: true, ..Held::default() }.save(dir.path()).unwrap();
        }
        leave_shared(dir.path()).unwrap();
        let listed: Vec<_> = kept(dir.path()).into_iter().map(|one| (one.name, one.is_reported)).collect();
        assert_eq!(listed, [("shop/local".to_owned(), true), ("shop/shared".to_owned(), false)]);
    }
}
