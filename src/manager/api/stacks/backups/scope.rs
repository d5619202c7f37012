//! The data that a request about a stack covers, and the state in which its settings are found.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Invalid, Job, Name, options::BackupOptions};
use quorate_state::{
    ErrorKind, State,
    volume::{
        VolumeTransferKind,
        groups::{self, Group},
        policies, transfers,
    },
};
use quorate_wire::{
    api::{self as pb, OmittedData, namespace},
    status::{ApiError, Reason},
};

use crate::{
    api::{JobApi, stacks::input::Stack},
    request::{invalid, name},
};

/// A stack that is deployed, or that a request describes.
pub(super) struct Scope {
    pub(super) namespace: Name,
    pub(super) name: Name,
    /// The cluster's state.
    pub(super) stored: State,
    /// The state once `deployment` is applied.
    pub(super) planned: State,
    /// The stack of the request, if it has one.
    pub(super) deployment: Option<Stack>,
    /// The paths that have no record yet, each with a node on which it has files.
    pub(super) occupied: BTreeSet<(String, String)>,
}

/// Why the backups of a stack do not cover a group.
pub(super) struct Uncovered {
    pub(super) reason: String,
    /// Whether its jobs ask for backups all the same.
    pub(super) is_gap: bool,
}

/// The stack of a request, which must be the one that the request names.
pub(super) fn accept(
    space: &Name,
    stack: &Name,
    spec: Option<pb::StackSpec>,
) -> Result<Option<Stack>, ApiError> {
    let accepted = spec.map(|spec| Stack::accept(Some(spec), &BTreeMap::new())).transpose()?;
    if accepted.as_ref().is_some_and(|sent| sent.namespace != *space || sent.name != *stack) {
        return Err(invalid(Invalid::new("spec", format!("must be that of stack {space}/{stack}"))));
    }
    Ok(accepted.map(|sent| Stack { is_restore: true, ..sent }))
}

impl JobApi {
    /// Authorizes and tries the deployment, if there is one.
    pub(super) async fn scope(
        &self,
        space: &str,
        stack: &str,
        spec: Option<pb::StackSpec>,
    ) -> Result<Scope, ApiError> {
        let namespace = namespace(space)?;
        let name = name("name", stack)?;
        let deployment = accept(&namespace, &name, spec)?;
        let stored = self.core.view(None).await?;
        let mut planned = stored.clone();
        let mut occupied = BTreeSet::new();
        if let Some(deployment) = &deployment {
            let mut prepared = self.prepare(deployment.clone(), stored.clone(), &[]).await?;
            planned = prepared.writes(self.core.clock.now())?.after;
            for (node, data) in &prepared.survey.0 {
                let found = data.iter().flat_map(|data| &data.found).filter(|(_, has_files)| **has_files);
                occupied.extend(found.map(|(path, _)| (path.clone(), node.to_string())));
            }
        }
        let scope = Scope { namespace, name, stored, planned, deployment, occupied };
        if scope.jobs(&scope.planned).is_empty() {
            return Err(ApiError::new(ErrorKind::NotFound.into(), format!("{scope} is not deployed")));
        }
        Ok(scope)
    }
}

impl std::fmt::Display for Scope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "stack {}/{}", self.namespace, self.name)
    }
}

impl Scope {
    pub(super) fn jobs<'a>(&self, state: &'a State) -> Vec<&'a Job> {
        state.stack_services(&self.namespace, self.name.as_str()).map(AsRef::as_ref).collect()
    }

    /// The groups with a volume that the stack mounts or has created. They can include the volumes of other stacks.
    pub(super) fn groups<'a>(&self, state: &'a State) -> Vec<Group<'a>> {
        let names = self.mounted(state);
        let mut groups = groups::of_namespace(state, self.namespace.as_str());
        groups.retain(|group| {
            group.names().any(|name| names.contains(name))
                || group.volumes.iter().any(|record| record.spec().stack == self.name.as_str())
        });
        groups
    }

    /// The names of the volumes that the stack's jobs mount.
    pub(super) fn mounted(&self, state: &State) -> BTreeSet<String> {
        let groups = groups::of_jobs(state, self.namespace.as_str(), &self.jobs(state));
        groups.iter().flat_map(|group| group.names().map(str::to_owned)).collect()
    }

    /// How a group is backed up.
    pub(super) fn options(&self, state: &State, group: &Group<'_>) -> Result<BackupOptions, Uncovered> {
        let options = policies::backup(state, self.namespace.as_str(), group);
        let by_design = |reason: String| Err(Uncovered { reason, is_gap: false });
        let has_target = |job: &&Job| {
            let own = job.spec().and_then(|spec| spec.job_options.backup.as_ref());
            own.is_some_and(|own| !own.target.is_empty())
        };
        if let Some(why) = group.uncopyable() {
            by_design(why)
        } else if options.disabled {
            by_design("its backups are disabled".to_owned())
        } else if !options.target.is_empty() {
            Ok(options)
        } else if group.jobs.iter().any(has_target) {
            let reason = "the backup target of its jobs does not apply to it: see quorate status".to_owned();
            Err(Uncovered { reason, is_gap: true })
        } else {
            by_design("it has no backup target, which x-quorate.backup sets".to_owned())
        }
    }

    /// The path that each volume of the stack stands for, if any.
    pub(super) fn paths(&self) -> BTreeMap<String, String> {
        let groups = self.groups(&self.planned);
        let names = groups.iter().flat_map(|group| group.names());
        names.filter_map(|name| Some((name.to_owned(), self.path_of(name)?.to_owned()))).collect()
    }

    pub(super) fn path_of(&self, volume: &str) -> Option<&str> {
        let record = self.planned.volume(self.namespace.as_str(), volume)?;
        Some(record.spec().location.as_str()).filter(|path| !path.is_empty())
    }

    /// The name by which the user knows a volume.
    pub(super) fn shown<'a>(&'a self, volume: &'a str) -> &'a str {
        self.path_of(volume).unwrap_or(volume)
    }

    pub(super) fn omit(&self, volume: &str, reason: &str, failed: bool) -> OmittedData {
        OmittedData { name: self.shown(volume).to_owned(), reason: reason.to_owned(), failed }
    }

    /// The error for a request that would do nothing. `lack` follows the stack's name.
    pub(super) fn nothing_to_do(&self, reason: Reason, lack: &str, omitted: &[OmittedData]) -> ApiError {
        const MAX_CAUSES: usize = 5;
        let causes = omitted.iter().take(MAX_CAUSES).map(|data| format!("; {}: {}", data.name, data.reason));
        ApiError::new(reason, format!("{self} {lack}{}", causes.collect::<String>()))
    }

    /// Refuses while a transfer works on a volume. The error names a backup, so that the caller can wait for its end.
    pub(super) fn require_idle(&self, volume: &str) -> Result<(), ApiError> {
        let Some(transfer) = transfers::active(&self.stored, self.namespace.as_str(), volume) else {
            return Ok(());
        };
        let text = format!(
            "a {} of {} is in progress: wait for it, or run quorate volume cancel {}/{volume}",
            transfers::noun(transfer.kind()),
            self.shown(volume),
            self.namespace
        );
        let error = ApiError::new(ErrorKind::InUse.into(), text);
        Err(if transfer.kind() == VolumeTransferKind::Backup {
            error.with("backup", &transfer.id)
        } else {
            error
        })
    }
}
