//! `BackupStack`, `ListStackBackups` and `RestoreStack`. Each does for all data of a stack what the volume's call does.

mod listing;
mod placeholders;
mod placement;
mod plan;
mod restore;
mod save;
mod scope;
mod selection;

use prost::Message as _;
use quorate_model::Name;
use quorate_wire::{
    api::{self as pb, StackBackup},
    status::ApiError,
};

use self::scope::Scope;
use crate::{
    access::authorize_step,
    api::{
        JobApi,
        volumes::backups::{catalog::Backup, choice::History},
    },
    request::name,
};

/// The most backups in a response.
const MAX_LISTED: usize = 1000;

impl JobApi {
    pub(super) async fn backups_of_whole(
        &self,
        request: pb::ListStackBackupsRequest,
    ) -> Result<pb::ListStackBackupsResponse, ApiError> {
        let node = optional_node(&request.node)?;
        let scope = Box::pin(self.scope(&request.namespace, &request.name, request.spec)).await?;
        for group in scope.groups(&scope.planned) {
            let volume = group.names().next().unwrap_or_default().to_owned();
            let namespace = scope.namespace.to_string();
            let step = pb::ListVolumeBackupsRequest { namespace, name: volume, ..Default::default() };
            authorize_step(&scope.planned, "VolumeService/ListVolumeBackups", step.encode_to_vec(), "")?;
        }
        let repositories = Box::pin(self.read_repositories(&scope, node.as_ref(), None)).await?;
        let mut backups = Vec::new();
        for repository in &repositories {
            for backup in &repository.backups {
                let names = Vec::from_iter(backup.volumes.iter().map(|saved| saved.name.clone()));
                let target = repository.listing_of(backup, None).map(|listing| listing.location());
                let described = describe(&scope, &repository.backups, backup, &names);
                backups.push((backup.time, StackBackup { target: target.unwrap_or_default(), ..described }));
            }
        }
        backups.sort_by_key(|(time, _)| *time);
        let surplus = backups.len().saturating_sub(MAX_LISTED);
        Ok(pb::ListStackBackupsResponse {
            meta: Some(self.core.meta(&scope.stored)),
            backups: backups.into_iter().skip(surplus).map(|(_, backup)| backup).collect(),
        })
    }
}

fn optional_node(text: &str) -> Result<Option<Name>, ApiError> {
    (!text.is_empty()).then(|| name("node", text)).transpose()
}

/// One of `all` backups as the source of the volumes `names`, without its target.
fn describe(scope: &Scope, all: &[Backup], backup: &Backup, names: &[String]) -> StackBackup {
    let first = names.first().map_or("", String::as_str);
    let history = History::of(&scope.stored, scope.namespace.as_str(), first, all);
    let shown = |name: &String| {
        let path = backup.volume(name).map(|saved| &saved.location).filter(|path| !path.is_empty());
        path.unwrap_or(name).clone()
    };
    StackBackup {
        backup: Some(history.describe(backup)),
        target: String::new(),
        data: names.iter().map(shown).collect(),
    }
}
