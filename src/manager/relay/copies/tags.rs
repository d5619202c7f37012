//! The tags of snapshots. They are a storage format: a repository outlives its cluster, and users select by them.

use std::collections::BTreeSet;

use quorate_model::VolumeOptions;
use quorate_restic::tags as trust;
use quorate_state::{
    State,
    pb::VolumeRecord,
    volume::{groups::Group, hostnames},
};
use quorate_wire::{agent::ImageVolume, common::ReplicaHostname};
use xxhash_rust::xxh3::xxh3_64;

/// On every snapshot.
pub(crate) const ALL: &str = "quorate";
/// On the backups that no user has asked for.
pub(crate) const SCHEDULED: &str = "scheduled";
const CLUSTER_STATE: &str = "cluster-state";

/// On the backups that contain a volume of this name.
pub(crate) fn volume(namespace: &str, name: &str) -> String {
    format!("volume={namespace}/{name}")
}

/// On the backups that contain data of this stack, unless release 0.3 has made them.
pub(crate) fn stack(namespace: &str, name: &str) -> String {
    format!("stack={namespace}/{name}")
}

/// The cluster's ID, as tags have it.
pub(crate) fn cluster_id(view: &State) -> String {
    view.cluster().map(|id| id.to_string()).unwrap_or_default()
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
    vec![ALL.to_owned(), CLUSTER_STATE.to_owned(), trust::cluster(cluster)]
}

/// The tags of a new backup. Its node adds those of [`quorate_restic::tags`] that it knows.
pub(crate) fn of_backup(
    cluster: &str,
    namespace: &str,
    group: &Group<'_>,
    is_scheduled: bool,
) -> Vec<String> {
    let of_jobs = group.jobs.iter().filter_map(|job| Some(&job.spec()?.job_options.stack));
    let stacks: BTreeSet<&String> =
        group.volumes.iter().map(|record| &record.spec().stack).chain(of_jobs).collect();
    let mut tags = of_series(namespace, group);
    tags.extend(group.volumes.iter().flat_map(|record| describe(namespace, record)));
    tags.push(trust::cluster(cluster));
    tags.extend(stacks.into_iter().filter(|name| !name.is_empty()).map(|name| stack(namespace, name)));
    tags.extend(is_scheduled.then(|| SCHEDULED.to_owned()));
    let is_single_file = |name: &&str| {
        group.jobs.iter().filter_map(|job| job.spec()).any(|spec| spec.mounts_single_file(name))
    };
    tags.extend(group.names().filter(is_single_file).map(single_file));
    tags
}

/// The further tags of a new backup that name the replicas which have written it.
pub(crate) fn of_replicas(view: &State, namespace: &str, group: &Group<'_>) -> Vec<String> {
    let mut tags = Vec::new();
    for volume in group.volumes.iter().map(|record| &record.spec().name) {
        let replicas = hostnames::of_volume(view, namespace, group, volume);
        tags.extend(replicas.iter().map(|replica| hostname(volume, replica)));
    }
    tags
}

fn hostname(volume: &str, replica: &ReplicaHostname) -> String {
    format!("hostname={volume}:{}:{}:{}", replica.job, replica.slot, replica.hostname)
}

fn read_hostname(tag: &str, volume: &str) -> Option<ReplicaHostname> {
    let fields: Vec<&str> = tag.strip_prefix("hostname=")?.split(':').collect();
    let [name, job, slot, hostname, ..] = fields[..] else { return None };
    let slot = slot.parse().ok().filter(|_| name == volume)?;
    Some(ReplicaHostname { job: job.to_owned(), slot, hostname: hostname.to_owned() })
}

/// On the backups in which this volume holds a single file of a project.
fn single_file(name: &str) -> String {
    format!("file={name}")
}

fn describe(namespace: &str, record: &VolumeRecord) -> Vec<String> {
    let spec = record.spec();
    let name = &spec.name;
    let kind = if spec.image.is_some() { "image" } else { "declared" };
    let mut tags = vec![
        volume(namespace, name),
        format!("spec={name}:{kind}:{}:{}:{}:{}", spec.size_bytes, spec.class, spec.stack, record.created_ms),
    ];
    if !spec.location.is_empty() {
        tags.push(format!("location={name}:{}", escape(&spec.location)));
    }
    if let Some(image) = &spec.image {
        tags.push(format!("image={name}:{}:{}", image.container, escape(&image.path)));
    }
    if record.backup.as_ref().is_some_and(|status| status.restored.is_some()) {
        tags.push(format!("restored={name}"));
    }
    tags
}

/// restic splits tags at commas, and trims white space. The percent sign comes first, because the others produce it.
const ESCAPES: [(&str, &str); 6] =
    [("%", "%25"), (",", "%2C"), (" ", "%20"), ("\t", "%09"), ("\n", "%0A"), ("\r", "%0D")];

fn escape(text: &str) -> String {
    ESCAPES.iter().fold(text.to_owned(), |text, (plain, escaped)| text.replace(plain, escaped))
}

fn unescape(text: &str) -> String {
    ESCAPES.iter().rev().fold(text.to_owned(), |text, (plain, escaped)| text.replace(escaped, plain))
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
    /// The path or the volume of the engine that it stands for, if any.
    pub(crate) location: String,
    /// Its container and its path there, if an image declared it and the backup says so.
    pub(crate) image: Option<ImageVolume>,
    /// Whether it had no files.
    pub(crate) is_empty: bool,
    /// Whether it had lost all its files, and had new ones.
    pub(crate) is_refilled: bool,
    /// Whether its data has come from a backup.
    pub(crate) was_restored: bool,
    /// Whether the backup says that it holds a single file of a project.
    pub(crate) is_single_file: bool,
    /// The host names under which it was written, if the backup says so.
    pub(crate) hostnames: Vec<ReplicaHostname>,
}

/// The volumes of a backup.
pub(crate) fn volumes(tags: &[String]) -> Vec<Saved> {
    let empty = trust::empty_directories(tags);
    let read = |tag: &String| {
        let fields: Vec<&str> = tag.strip_prefix("spec=")?.split(':').collect();
        let [name, kind, size, class, stack, created_ms, ..] = fields[..] else { return None };
        let options = VolumeOptions {
            managed: true,
            size: size.parse().ok()?,
            class: class.to_owned(),
            ..Default::default()
        };
        let is_refilled = tags.contains(&trust::refilled(name));
        let image = value(tags, "image", name).and_then(|text| text.split_once(':'));
        Some(Saved {
            name: name.to_owned(),
            is_of_image: kind == "image",
            options,
            stack: stack.to_owned(),
            created_ms: created_ms.parse().ok()?,
            location: value(tags, "location", name).map(unescape).unwrap_or_default(),
            image: image.map(|(container, path)| ImageVolume {
                container: container.to_owned(),
                path: unescape(path),
                ..ImageVolume::default()
            }),
            is_empty: empty.contains(name) && !is_refilled,
            is_refilled,
            was_restored: tags.contains(&format!("restored={name}")),
            is_single_file: tags.contains(&single_file(name)),
            hostnames: tags.iter().filter_map(|tag| read_hostname(tag, name)).collect(),
        })
    };
    tags.iter().filter_map(read).collect()
}

/// The value of the tag `KEY=NAME:VALUE`.
fn value<'a>(tags: &'a [String], key: &str, name: &str) -> Option<&'a str> {
    let prefix = format!("{key}={name}:");
    tags.iter().find_map(|tag| tag.strip_prefix(&prefix))
}

#[cfg(test)]
mod tests {
    use quorate_wire::agent::NodeVolume;

    use super::*;

    fn tags_of(volume: NodeVolume) -> Vec<String> {
        let record = VolumeRecord { volume: Some(volume), created_ms: 7, ..Default::default() };
        of_backup("C", "shop", &Group { volumes: vec![&record], ..Group::default() }, true)
    }

    #[test]
    fn the_tags_of_a_backup_stay_as_they_are() {
        let tags = tags_of(NodeVolume {
            name: "db.0".into(),
            size_bytes: 1 << 30,
            class: "ssd".into(),
            ..Default::default()
        });
        let series = format!("series={:016x}", xxh3_64(b"shop/db.0 7\n"));
        let (released, added) = tags.split_at(4);
        assert_eq!(
            released,
            ["quorate", &series, "volume=shop/db.0", "spec=db.0:declared:1073741824:ssd::7"]
        );
        assert_eq!(added, ["cluster=C", "scheduled"]);
        let options =
            VolumeOptions { managed: true, size: 1 << 30, class: "ssd".into(), ..Default::default() };
        assert_eq!(
            volumes(released),
            [Saved { name: "db.0".into(), options, created_ms: 7, ..Saved::default() }]
        );
    }

    #[test]
    fn a_volume_has_the_host_names_of_its_own_replicas() {
        let replica = ReplicaHostname { job: "mq".into(), slot: 1, hostname: "mq-t4".into() };
        let mut tags = tags_of(NodeVolume { name: "v".into(), ..Default::default() });
        tags.extend([hostname("v", &replica), hostname("other", &replica)]);
        assert!(tags.contains(&"hostname=v:mq:1:mq-t4".to_owned()), "{tags:?}");
        assert_eq!(volumes(&tags)[0].hostnames, [replica]);
    }

    #[test]
    fn a_path_survives_in_a_tag() {
        let path = "/srv/a,b:%2C ";
        let image = Some(ImageVolume { container: "main".into(), path: path.into(), ..Default::default() });
        let volume = NodeVolume {
            name: "v".into(),
            location: path.into(),
            image: image.clone(),
            ..Default::default()
        };
        let tags = tags_of(volume);
        assert!(tags.contains(&"location=v:/srv/a%2Cb:%252C%20".to_owned()), "{tags:?}");
        let saved = volumes(&tags).remove(0);
        assert_eq!((saved.location.as_str(), saved.image), (path, image));
    }
}
