//! Plans the restore of a backup: its volumes, and the node that gets them.

use quorate_model::{
    Node,
    protection::{self, is_directory},
};
use quorate_orchestrator::volumes::destination;
use quorate_state::{
    State,
    access::Permission,
    pb::{RestoreStart, RestoredVolume},
    volume::{self, backups::model_of, groups::Group},
};
use quorate_wire::{
    common::{BackupSource, timestamp},
    status::{ApiError, Reason},
};

use super::catalog::{Backup, Listing};
use crate::{access, relay::copies::tags::Saved};

/// The volumes of a backup that a restore of `name` in place replaces or creates.
pub(super) fn companions(view: &State, namespace: &str, backup: &Backup, name: &str) -> Vec<String> {
    let group = Group::containing(view, namespace, name);
    let is_member = |other: &str| group.names().any(|member| member == other);
    // A volume that other tasks use by now is not the caller's to replace.
    let is_unclaimed = |other: &str| {
        view.volume(namespace, other).is_none() && Group::containing(view, namespace, other).jobs.is_empty()
    };
    let names = backup.volumes.iter().map(|saved| saved.name.as_str());
    names
        .filter(|other| *other == name || is_member(other) || is_unclaimed(other))
        .map(str::to_owned)
        .collect()
}

/// Restores the volumes `names` of a backup in place. `wanted_node` may be empty.
pub(crate) fn start(
    view: &State,
    namespace: &str,
    listing: &Listing,
    backup: &Backup,
    names: &[String],
    wanted_node: &str,
    limit_rate: u64,
) -> Result<RestoreStart, ApiError> {
    let restored = backup.volumes.iter().filter(|saved| names.contains(&saved.name));
    let volumes = restored.map(|saved| in_place(view, namespace, saved)).collect::<Result<Vec<_>, _>>()?;
    // The first name may be that of a volume which no job mounts any more.
    let groups = names.iter().map(|name| Group::containing(view, namespace, name));
    let group =
        groups.min_by_key(|group| (group.jobs.is_empty(), group.volumes.is_empty())).unwrap_or_default();
    let start = RestoreStart { volumes, limit_rate, ..reading(namespace, listing, backup) };
    with_node(view, start, &group, listing, wanted_node)
}

/// Restores one volume of a backup as the plain volume `new_name`.
pub(super) fn start_as_new(
    view: &State,
    namespace: &str,
    listing: &Listing,
    (backup, saved): (&Backup, &Saved),
    new_name: &str,
    wanted_node: &str,
    limit_rate: u64,
) -> Result<RestoreStart, ApiError> {
    require_path_permission(namespace, saved)?;
    let volumes = vec![RestoredVolume { name: new_name.to_owned(), ..as_plain(saved) }];
    let start = RestoreStart { volumes, limit_rate, only_new: true, ..reading(namespace, listing, backup) };
    with_node(view, start, &Group::default(), listing, wanted_node)
}

fn reading(namespace: &str, listing: &Listing, backup: &Backup) -> RestoreStart {
    let source = BackupSource { cluster: backup.cluster.clone(), backup_time: Some(timestamp(backup.time)) };
    RestoreStart {
        namespace: namespace.to_owned(),
        backup_id: backup.id.clone(),
        repository: Some(protection::repository(&listing.options)),
        source: Some(source),
        ..RestoreStart::default()
    }
}

fn as_plain(saved: &Saved) -> RestoredVolume {
    RestoredVolume {
        name: saved.name.clone(),
        name_in_backup: saved.name.clone(),
        options: Some(saved.options.clone()),
        ..RestoredVolume::default()
    }
}

fn in_place(view: &State, namespace: &str, saved: &Saved) -> Result<RestoredVolume, ApiError> {
    require_path_permission(namespace, saved)?;
    let volume =
        RestoredVolume { stack: saved.stack.clone(), hostnames: saved.hostnames.clone(), ..as_plain(saved) };
    if view.volume(namespace, &saved.name).is_some() {
        return Ok(volume);
    }
    let is_described = saved.is_of_image == saved.image.is_some();
    if !is_described && (saved.is_of_image || !saved.location.is_empty()) {
        let text = format!(
            "volume {} belongs to an image or a path: deploy its job first, and then restore",
            saved.name
        );
        return Err(ApiError::new(Reason::WrongState, text));
    }
    Ok(RestoredVolume { location: saved.location.clone(), image: saved.image.clone(), ..volume })
}

/// Whoever has the repository's password can make a backup name any path.
fn require_path_permission(namespace: &str, saved: &Saved) -> Result<(), ApiError> {
    let needed = Permission::UseHostMount;
    if saved.location.is_empty() || access::allows(needed, Some(namespace)) {
        return Ok(());
    }
    let text = format!(
        "the backup has the path {:?}, and restoring it needs the permission \"{needed}\"",
        saved.location
    );
    Err(ApiError::new(Reason::PermissionDenied, text)
        .with("verb", needed.verb())
        .with("resource", needed.resource()))
}

fn with_node(
    view: &State,
    start: RestoreStart,
    group: &Group<'_>,
    listing: &Listing,
    wanted: &str,
) -> Result<RestoreStart, ApiError> {
    let refused = |text: String| ApiError::new(Reason::WrongState, text);
    // Only the node that has listed a directory is known to see it.
    let fixed = if wanted.is_empty() && is_directory(&listing.options.target) {
        listing.node.as_str()
    } else {
        wanted
    };
    if !fixed.is_empty() {
        return match volume::node(view, fixed).and_then(|node| destination::obstacle(view, group, node)) {
            Some(why) => Err(refused(format!("node {fixed} {why}: choose another with --node"))),
            None => Ok(RestoreStart { node: fixed.to_owned(), ..start }),
        };
    }
    let models: Vec<_> =
        start.volumes.iter().map(|volume| model_of(view, &start.namespace, volume)).collect();
    let rank = |node: &Node| Some(u8::from(group.node() != Some(node.name.as_str())));
    let best = destination::choose(view, group, &Vec::from_iter(&models), rank)
        .map_err(|why| refused(format!("no node can take the restored data ({why}): see --node")))?;
    Ok(RestoreStart { node: best.name.to_string(), ..start })
}
