//! Starts backups and restores, and lists what a repository has.

pub(crate) mod catalog;
pub(crate) mod choice;
pub(crate) mod restores;

use prost::Message as _;
use quorate_base::Timestamp;
use quorate_model::{
    Invalid,
    protection::check_rate,
    volume::{MAX_NAME, check_name},
};
use quorate_state::{
    State,
    pb::{BackupStart, RestoreStart, volume_operation::Action},
    volume::{groups::Group, policies},
};
use quorate_wire::{
    api as pb,
    common::moment,
    status::{ApiError, Reason},
};
use xxhash_rust::xxh3::xxh3_64;

use self::{
    catalog::{Backup, Listing, Query},
    choice::{Choice, History, Refusal, Wish},
};
use super::{VolumeApi, optional_names, transfers::Committed, volume_key};
use crate::{
    relay::copies::{repository, tags},
    request::{idempotency_key, invalid, request_hash_of},
};

/// The length of a snapshot's full ID.
const MAX_BACKUP_ID: usize = 64;

impl VolumeApi {
    pub(super) async fn start_backup(
        &self,
        request: pb::BackupVolumeRequest,
    ) -> Result<pb::BackupVolumeResponse, ApiError> {
        let (namespace, name) = volume_key(&self.core.node.view(), &request.namespace, &request.name)?;
        check_rate("limit_rate", request.limit_rate).map_err(invalid)?;
        let pb::BackupVolumeRequest { limit_rate, verify, init, .. } = request;
        let start = BackupStart { namespace, name, limit_rate, verify, init, scheduled: false };
        let command = Action::StartBackup(start).into();
        let key = idempotency_key(&request.request_id, &command)?;
        let Committed { meta, transfer, revision } = self.commit_transfer(command, key).await?;
        Ok(pb::BackupVolumeResponse { meta, transfer, revision })
    }

    pub(super) async fn backups(
        &self,
        request: pb::ListVolumeBackupsRequest,
    ) -> Result<pb::ListVolumeBackupsResponse, ApiError> {
        let (namespace, name) = volume_key(&self.core.node.view(), &request.namespace, &request.name)?;
        optional_names([("node", &request.node)])?;
        let wish = request.choice.map(|choice| Wish {
            at: choice.time.as_ref().map(moment),
            cluster: choice.cluster,
            ..Wish::default()
        });
        let until = wish.as_ref().and_then(|wish| wish.at);
        let listing = Box::pin(self.list_backups(&namespace, &name, &request.node, until)).await?;
        let view = self.core.node.view();
        let history = History::of(&view, &namespace, &name, &listing.backups);
        let choice = wish.map(|wish| choose(&history, &wish, &listing, &name)).transpose()?;
        Ok(pb::ListVolumeBackupsResponse {
            meta: Some(self.core.meta(&view)),
            backups: listing.backups.iter().map(|backup| history.describe(backup)).collect(),
            target: listing.location(),
            chosen: choice.as_ref().map(|choice| history.describe(choice.backup)),
            warnings: choice.map(|choice| choice.warnings).unwrap_or_default(),
        })
    }

    async fn list_backups(
        &self,
        namespace: &str,
        name: &str,
        node: &str,
        until: Option<Timestamp>,
    ) -> Result<Listing, ApiError> {
        let view = self.core.view(None).await?;
        let group = Group::containing(&view, namespace, name);
        let options = policies::backup(&view, namespace, &group);
        if options.target.is_empty() && group.jobs.is_empty() {
            return Err(forgotten_target(&group, name));
        }
        policies::require_target(&options, name)?;
        let repository = repository(&self.core, &view, namespace, &options)?;
        let any_tags = vec![tags::volume(namespace, name)];
        let query = Query { options: &options, repository, any_tags, node, until };
        // A missing repository may be a disk that is not mounted. Scripts must not take it for "no such backup".
        catalog::list(&self.copies, &view, &group, query).await.map_err(|error| match error.reason {
            Reason::ResourceNotFound => ApiError::new(Reason::TransferFailed, error.message),
            _ => error,
        })
    }

    pub(super) async fn start_restore(
        &self,
        request: pb::RestoreVolumeRequest,
    ) -> Result<pb::RestoreVolumeResponse, ApiError> {
        let (namespace, name) = volume_key(&self.core.node.view(), &request.namespace, &request.name)?;
        check_restore(&request)?;
        // The command depends on the repository and the cluster, so a retry may make another.
        let key = request_hash_of(&request.request_id, || xxh3_64(&request.encode_to_vec()))?;
        let listing = Box::pin(self.list_backups(&namespace, &name, &request.node, None)).await?;
        let (start, warnings) =
            plan_restore(&self.core.node.view(), (&namespace, &name), &request, &listing)?;
        let Committed { meta, transfer, revision } =
            self.commit_transfer(Action::StartRestore(start).into(), key).await?;
        Ok(pb::RestoreVolumeResponse { meta, transfer, revision, warnings })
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

/// Removing a stack also removes its settings and the secrets that open its target.
fn forgotten_target(group: &Group<'_>, name: &str) -> ApiError {
    let locations = group.volumes.iter().filter_map(|record| Some(&record.backup.as_ref()?.location));
    let last = locations.max().filter(|location| !location.is_empty());
    let last = last.map(|location| format!(" (its last backup went to {location})")).unwrap_or_default();
    let text = format!(
        "volume {name} has no backup target{last}: if a Compose file has one, run quorate compose restore or quorate \
         compose up in its directory; otherwise set one with quorate volume policy set"
    );
    ApiError::new(Reason::WrongState, text)
}

fn choose<'a>(
    history: &History<'a>,
    wish: &Wish,
    listing: &Listing,
    name: &str,
) -> Result<Choice<'a>, ApiError> {
    history.choose(wish).map_err(|refusal| {
        let (reason, advice) = match refusal {
            Refusal::NoBackup => return missing(listing, name, ""),
            Refusal::NoneAtThatTime { .. } => (Reason::ResourceNotFound, "give a later time"),
            Refusal::OtherClusters { .. } => (Reason::WrongState, "name one with --from-cluster or --backup"),
            Refusal::OnlyUnverified { .. } => (Reason::WrongState, "name one with --backup to take it anyway"),
            Refusal::Refilled { .. } => (Reason::WrongState, "name one with --backup or --at"),
            Refusal::DatedAhead => (Reason::ArgumentInvalid, "name one with --backup"),
        };
        let text = format!("cannot choose a backup of volume {name}, because {refusal}: see quorate volume backups, and {advice}");
        ApiError::new(reason, text)
    })
}

fn missing(listing: &Listing, name: &str, what: &str) -> ApiError {
    let text =
        format!("{} has no backup {what}of volume {name}: see quorate volume backups", listing.location());
    ApiError::new(Reason::ResourceNotFound, text)
}

fn find<'a>(listing: &'a Listing, name: &str, id: &str) -> Result<&'a Backup, ApiError> {
    let start = id.to_lowercase();
    let mut matching = listing.backups.iter().filter(|backup| backup.id.starts_with(&start));
    match (matching.next(), matching.next()) {
        (Some(_), Some(_)) => {
            Err(invalid(Invalid::new("backup_id", "several backups start like this: give more of it")))
        }
        (Some(backup), None) => Ok(backup),
        (None, _) => Err(missing(listing, name, &format!("{id} "))),
    }
}

/// The command for a request, and the warnings about its backup.
fn plan_restore(
    view: &State,
    (namespace, name): (&str, &str),
    request: &pb::RestoreVolumeRequest,
    listing: &Listing,
) -> Result<(RestoreStart, Vec<String>), ApiError> {
    let pb::RestoreVolumeRequest { backup_id, new_name, node, limit_rate, .. } = request;
    let history = History::of(view, namespace, name, &listing.backups);
    let Choice { backup, mut warnings } = if backup_id.is_empty() {
        choose(&history, &Wish::default(), listing, name)?
    } else {
        let backup = find(listing, name, backup_id)?;
        Choice { backup, warnings: history.warnings(backup) }
    };
    let saved = backup.volume(name).ok_or_else(|| missing(listing, name, &format!("{} ", backup.id)))?;
    let start = if new_name.is_empty() {
        warnings.extend(quorate_state::fencing::overlap_warning(view, namespace, name));
        let names = restores::companions(view, namespace, backup, name);
        restores::start(view, namespace, listing, backup, &names, node, *limit_rate)?
    } else {
        restores::start_as_new(view, namespace, listing, (backup, saved), new_name, node, *limit_rate)?
    };
    Ok((start, warnings))
}
