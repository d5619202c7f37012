//! Starts backups and restores, and lists what a repository has.

use std::time::Duration;

use prost::Message as _;
use quorate_base::Timestamp;
use quorate_model::{
    ClusterVersion, Invalid, Node, NodeStatus,
    options::BackupOptions,
    protection::{self, check_rate, is_directory},
    volume::{MAX_NAME, check_name},
};
use quorate_orchestrator::volumes::destination;
use quorate_state::{
    State,
    pb::{BackupStart, NodeStorage, RestoreStart, RestoredVolume, volume_operation::Action},
    volume::{self, backups::model_of, groups::Group, policies},
};
use quorate_wire::{
    agent::{BackupList, BackupSnapshot, backup_order},
    api as pb,
    common::moment,
    status::{ApiError, Reason},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{VolumeApi, optional_names, transfers::Committed, volume_key};
use crate::{
    relay::copies::{Progress, location, tags},
    request::{idempotency_key, invalid, request_hash_of},
};

/// The time for which a follower waits for the leader.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How far a backup's date may be ahead of replicated time, which lags in an idle cluster.
const MAX_LEAD: Duration = Duration::from_secs(900);
/// The length of a snapshot's full ID.
const MAX_BACKUP_ID: usize = 64;

/// The backups of a volume, oldest first.
struct Listing {
    options: BackupOptions,
    /// The node that has read the repository.
    node: String,
    snapshots: Vec<BackupSnapshot>,
}

impl VolumeApi {
    pub(super) async fn start_backup(
        &self,
        request: pb::BackupVolumeRequest,
    ) -> Result<pb::BackupVolumeResponse, ApiError> {
        let (namespace, name) = volume_key(&request.namespace, &request.name)?;
        check_rate("limit_rate", request.limit_rate).map_err(invalid)?;
        let pb::BackupVolumeRequest { limit_rate, verify, init, .. } = request;
        let command = Action::StartBackup(BackupStart { namespace, name, limit_rate, verify, init }).into();
        let key = idempotency_key(&request.request_id, &command)?;
        let Committed { meta, transfer, revision } = self.commit_transfer(command, key).await?;
        Ok(pb::BackupVolumeResponse { meta, transfer, revision })
    }

    pub(super) async fn backups(
        &self,
        request: pb::ListVolumeBackupsRequest,
    ) -> Result<pb::ListVolumeBackupsResponse, ApiError> {
        let (namespace, name) = volume_key(&request.namespace, &request.name)?;
        optional_names([("node", &request.node)])?;
        let listing = Box::pin(self.list_backups(&namespace, &name, &request.node)).await?;
        let created_ms = |snapshot: &BackupSnapshot| {
            tags::volumes(&snapshot.tags)
                .into_iter()
                .find(|saved| saved.name == name)
                .map(|saved| saved.created_ms)
        };
        let existing = self.core.node.view().volume(&namespace, &name).map(|record| record.created_ms);
        let latest = existing.or_else(|| listing.snapshots.last().and_then(created_ms));
        let describe = |snapshot: BackupSnapshot| pb::VolumeBackup {
            of_earlier_volume: created_ms(&snapshot) != latest,
            volumes: tags::volumes(&snapshot.tags).into_iter().map(|saved| saved.name).collect(),
            id: snapshot.id,
            time: snapshot.time,
        };
        Ok(pb::ListVolumeBackupsResponse {
            meta: Some(self.core.meta(&self.core.node.view())),
            backups: listing.snapshots.into_iter().map(describe).collect(),
            target: location(&listing.options.target, &listing.node),
        })
    }

    async fn list_backups(&self, namespace: &str, name: &str, wanted: &str) -> Result<Listing, ApiError> {
        let view = self.core.view(None).await?;
        let group = Group::containing(&view, namespace, name);
        let options = policies::backup(&view, namespace, &group);
        policies::require_target(&options, name)?;
        let node = reader(&view, &group, &options.target, wanted)?;
        let action = backup_order::Action::List(BackupList { tags: tags::of_volume(namespace, name) });
        let progress = Progress::default();
        let listed = self.copies.backup(&node, (namespace, &options), action, &progress);
        let late = |_| {
            let text = format!(
                "node {node} got no listing from {} in time: check that it can reach the target",
                options.target
            );
            ApiError::new(Reason::TransferFailed, text)
        };
        // Ends before the caller's deadline, so that the caller learns why.
        let limit = self.core.at_most(LIST_TIMEOUT).mul_f64(0.9);
        let snapshots = tokio::time::timeout(limit, listed).await.map_err(late)??.snapshots;
        Ok(Listing { options, node, snapshots })
    }

    pub(super) async fn start_restore(
        &self,
        request: pb::RestoreVolumeRequest,
    ) -> Result<pb::RestoreVolumeResponse, ApiError> {
        let (namespace, name) = volume_key(&request.namespace, &request.name)?;
        check_restore(&request)?;
        // The command depends on the repository and the cluster, so a retry may make another.
        let key = request_hash_of(&request.request_id, || xxh3_64(&request.encode_to_vec()))?;
        let listing = Box::pin(self.list_backups(&namespace, &name, &request.node)).await?;
        let start = plan_restore(&self.core.node.view(), &namespace, &request, &listing)?;
        let Committed { meta, transfer, revision } =
            self.commit_transfer(Action::StartRestore(start).into(), key).await?;
        Ok(pb::RestoreVolumeResponse { meta, transfer, revision })
    }
}

fn check_restore(request: &pb::RestoreVolumeRequest) -> Result<(), ApiError> {
    check_rate("limit_rate", request.limit_rate).map_err(invalid)?;
    optional_names([("node", &request.node)])?;
    if !request.new_name.is_empty() {
        check_name("new_name", &request.new_name, MAX_NAME).map_err(invalid)?;
    }
    let id = &request.backup_id;
    if id.len() > MAX_BACKUP_ID || !id.chars().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(invalid(Invalid::new("backup_id", "expected an ID that quorate volume backups lists")));
    }
    Ok(())
}

/// The node that reads a repository: the wanted one, that of the last backup, the volume's, or else any.
fn reader(view: &State, group: &Group<'_>, target: &str, wanted: &str) -> Result<String, ApiError> {
    if !wanted.is_empty() && volume::node(view, wanted).is_none() {
        return Err(ApiError::new(Reason::NodeNotFound, format!("there is no node {wanted}")));
    }
    let can_read = |node: &&Node| {
        let has_storage = view.get::<NodeStorage>(node.name.as_str()).is_some();
        let is_wanted = wanted.is_empty() || node.name.as_str() == wanted;
        is_wanted
            && has_storage
            && node.status == NodeStatus::Ready
            && node.facts.supports(ClusterVersion::V3)
    };
    let last = group.volumes.iter().find_map(|record| record.backup.as_ref()).map(|status| &status.location);
    let preference = |node: &&Node| {
        let name = node.name.as_str();
        let is_unsuitable = !node.takes_tasks() || destination::excluded(group, node).is_some();
        (last != Some(&location(target, name)), group.node() != Some(name), is_unsuitable)
    };
    let best = view.nodes().map(AsRef::as_ref).filter(can_read).min_by_key(preference);
    let none = || {
        ApiError::new(
            Reason::WrongState,
            "reading backups needs a ready node with Docker and a current agent",
        )
    };
    best.map(|node| node.name.to_string()).ok_or_else(none)
}

/// The ID of the backup that was made last, or an empty one. After a wrong clock, the dates alone do not show which.
fn latest_id<'a>(
    snapshots: &'a [BackupSnapshot],
    recorded: Option<&str>,
    now: Timestamp,
) -> Result<&'a str, ApiError> {
    let Some(last) = snapshots.last() else { return Ok("") };
    let is_past =
        |one: &&BackupSnapshot| one.time.as_ref().is_none_or(|at| moment(at).since(now) <= MAX_LEAD);
    let last_past = snapshots.iter().rfind(is_past).unwrap_or(last);
    if last_past.id == last.id {
        return Ok(&last.id);
    }
    let is_recorded =
        |one: &&BackupSnapshot| recorded.is_some_and(|id| !id.is_empty() && one.id.starts_with(id));
    let problem =
        "a backup is dated in the future, so the latest is unknown: choose one from quorate volume backups";
    let latest = [last_past, last].into_iter().find(is_recorded);
    latest.map(|one| one.id.as_str()).ok_or_else(|| invalid(Invalid::new("backup_id", problem)))
}

fn find<'a>(listing: &'a Listing, name: &str, id: &str) -> Result<&'a BackupSnapshot, ApiError> {
    let place = location(&listing.options.target, &listing.node);
    let mut matching =
        listing.snapshots.iter().rev().filter(|snapshot| snapshot.id.starts_with(&id.to_lowercase()));
    let missing = |what: &str| {
        let text = format!("{place} has no backup {what}of volume {name}: see quorate volume backups");
        ApiError::new(Reason::ResourceNotFound, text)
    };
    match (matching.next(), matching.next()) {
        (Some(_), Some(_)) if !id.is_empty() => {
            Err(invalid(Invalid::new("backup_id", "several backups start like this: give more of it")))
        }
        (Some(snapshot), _) => Ok(snapshot),
        (None, _) if id.is_empty() => Err(missing("")),
        (None, _) => Err(missing(&format!("{id} "))),
    }
}

fn plan_restore(
    view: &State,
    namespace: &str,
    request: &pb::RestoreVolumeRequest,
    listing: &Listing,
) -> Result<RestoreStart, ApiError> {
    let name = &request.name;
    let id = if request.backup_id.is_empty() {
        let status = view.volume(namespace, name).and_then(|record| record.backup.as_ref());
        latest_id(&listing.snapshots, status.map(|status| status.backup_id.as_str()), view.now())?
    } else {
        request.backup_id.as_str()
    };
    let snapshot = find(listing, name, id)?;
    let is_in_place = request.new_name.is_empty();
    let group = if is_in_place { Group::containing(view, namespace, name) } else { Group::default() };
    let mut volumes = Vec::new();
    for saved in tags::volumes(&snapshot.tags) {
        let exists = view.volume(namespace, &saved.name).is_some();
        // A volume that other tasks use by now is not the caller's to replace.
        let is_unclaimed = || !exists && Group::containing(view, namespace, &saved.name).jobs.is_empty();
        let is_member = group.names().any(|member| member == saved.name);
        let is_restored = saved.name == *name || (is_in_place && (is_member || is_unclaimed()));
        if is_restored && is_in_place && saved.is_of_image && !exists {
            let text =
                format!("volume {} belongs to an image: deploy its job first, and then restore", saved.name);
            return Err(ApiError::new(Reason::WrongState, text));
        }
        volumes.extend(is_restored.then(|| RestoredVolume {
            name: if is_in_place { saved.name.clone() } else { request.new_name.clone() },
            name_in_backup: saved.name,
            options: Some(saved.options),
            stack: if is_in_place { saved.stack } else { String::new() },
        }));
    }

    // Only the node that has listed a directory is known to see it.
    let node = if !request.node.is_empty() || is_directory(&listing.options.target) {
        let obstacle =
            volume::node(view, &listing.node).and_then(|node| destination::obstacle(view, &group, node));
        if let Some(why) = obstacle {
            return Err(ApiError::new(
                Reason::WrongState,
                format!("node {} {why}: choose another with --node", listing.node),
            ));
        }
        listing.node.clone()
    } else {
        let models: Vec<_> = volumes.iter().map(|volume| model_of(view, namespace, volume)).collect();
        let rank = |node: &Node| Some(u8::from(group.node() != Some(node.name.as_str())));
        let no_node = |why| {
            ApiError::new(
                Reason::WrongState,
                format!("no node can take the restored data ({why}): see --node"),
            )
        };
        destination::choose(view, &group, &Vec::from_iter(&models), rank).map_err(no_node)?.name.to_string()
    };
    Ok(RestoreStart {
        namespace: namespace.to_owned(),
        volumes,
        node,
        backup_id: snapshot.id.clone(),
        repository: Some(protection::repository(&listing.options)),
        limit_rate: request.limit_rate,
        only_new: !is_in_place,
    })
}

#[cfg(test)]
mod tests {
    use quorate_wire::common::timestamp;

    use super::*;

    #[test]
    fn a_backup_that_is_dated_ahead_is_not_taken_for_the_latest() {
        let hour = |count: u64| Timestamp::from_millis(count * 3_600_000);
        let snapshots = [("a", 1), ("b", 2), ("c", 9)].map(|(id, at)| BackupSnapshot {
            id: id.to_owned(),
            time: Some(timestamp(hour(at))),
            tags: Vec::new(),
        });
        for (recorded, now, expected) in [
            (Some("a"), 9, Some("c")),
            (Some("b"), 3, Some("b")),
            (Some("c"), 3, Some("c")),
            (Some("a"), 3, None),
            (None, 3, None),
        ] {
            assert_eq!(latest_id(&snapshots, recorded, hour(now)).ok(), expected, "{recorded:?} at {now}");
        }
    }
}
