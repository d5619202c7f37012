//! The tags of snapshots. They are a storage format: a repository outlives its cluster, and users select by them.

use quorate_model::VolumeOptions;
use quorate_state::{pb::VolumeRecord, volume::groups::Group};
use xxhash_rust::xxh3::xxh3_64;

const ALL: &str = "quorate";
const CLUSTER_STATE: &str = "cluster-state";

/// Selects the backups that contain a volume of this name.
pub(crate) fn of_volume(namespace: &str, name: &str) -> Vec<String> {
    vec![ALL.to_owned(), format!("volume={namespace}/{name}")]
}

/// Selects the backups of these very volumes, to which their retention applies.
///
/// A volume that is deleted and created again starts a new series. Backups of its empty successor would otherwise push out
/// those with the data. Moves, promotions and restores keep the time of creation.
pub(crate) fn of_series(namespace: &str, group: &Group<'_>) -> Vec<String> {
    let members = group
        .volumes
        .iter()
        .map(|record| format!("{namespace}/{} {}\n", record.spec().name, record.created_ms));
    vec![ALL.to_owned(), format!("series={:016x}", xxh3_64(members.collect::<String>().as_bytes()))]
}

/// Selects the backups of one cluster's state.
pub(crate) fn of_cluster_state(cluster: &str) -> Vec<String> {
    vec![ALL.to_owned(), CLUSTER_STATE.to_owned(), format!("cluster={cluster}")]
}

/// All tags of a new backup.
pub(crate) fn of_backup(namespace: &str, group: &Group<'_>) -> Vec<String> {
    let describe = |record: &&VolumeRecord| {
        let volume = record.spec();
        let kind = if volume.image.is_some() { "image" } else { "declared" };
        let name = &volume.name;
        [
            format!("volume={namespace}/{name}"),
            format!(
                "spec={name}:{kind}:{}:{}:{}:{}",
                volume.size_bytes, volume.class, volume.stack, record.created_ms
            ),
        ]
    };
    of_series(namespace, group).into_iter().chain(group.volumes.iter().flat_map(describe)).collect()
}

/// A volume as a backup describes it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Saved {
    pub(crate) name: String,
    /// Whether an image declared it.
    pub(crate) is_of_image: bool,
    pub(crate) options: VolumeOptions,
    pub(crate) stack: String,
    pub(crate) created_ms: u64,
}

/// The volumes of a backup.
pub(crate) fn volumes(tags: &[String]) -> Vec<Saved> {
    let read = |tag: &String| {
        let fields: Vec<&str> = tag.strip_prefix("spec=")?.split(':').collect();
        let [name, kind, size, class, stack, created_ms, ..] = fields[..] else { return None };
        let options = VolumeOptions {
            managed: true,
            size: size.parse().ok()?,
            class: class.to_owned(),
            ..Default::default()
        };
        Some(Saved {
            name: name.to_owned(),
            is_of_image: kind == "image",
            options,
            stack: stack.to_owned(),
            created_ms: created_ms.parse().ok()?,
        })
    };
    tags.iter().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use quorate_wire::agent::NodeVolume;

    use super::*;

    #[test]
    fn the_tags_of_a_backup_stay_as_they_are() {
        let volume = NodeVolume {
            name: "db.0".into(),
            size_bytes: 1 << 30,
            class: "ssd".into(),
            ..Default::default()
        };
        let record = VolumeRecord { volume: Some(volume), created_ms: 7, ..Default::default() };
        let tags = of_backup("shop", &Group { volumes: vec![&record], ..Group::default() });
        let series = format!("series={:016x}", xxh3_64(b"shop/db.0 7\n"));
        assert_eq!(tags, ["quorate", &series, "volume=shop/db.0", "spec=db.0:declared:1073741824:ssd::7"]);
        let options =
            VolumeOptions { managed: true, size: 1 << 30, class: "ssd".into(), ..Default::default() };
        assert_eq!(
            volumes(&tags),
            [Saved { name: "db.0".into(), options, created_ms: 7, ..Saved::default() }]
        );
    }
}
