//! Reads the repositories of a stack.

use futures::future::join_all;
use quorate_base::Timestamp;
use quorate_model::{Name, Node, NodeStatus, options::BackupOptions, protection::is_directory};
use quorate_orchestrator::volumes::destination;
use quorate_state::{
    pb::NodeStorage,
    volume::{groups::Group, policies},
};
use quorate_wire::{
    agent::BackupRepository,
    status::{ApiError, Reason},
};

use super::scope::Scope;
use crate::{
    api::{
        JobApi,
        volumes::backups::catalog::{self, Backup, Listing, Query},
    },
    relay::copies::{self, tags},
};

/// How many nodes are asked for a directory, beside those that have the stack's data.
const MAX_FURTHER_READERS: usize = 8;

/// What a target has of a stack.
pub(super) struct Repository {
    options: BackupOptions,
    /// A directory may be another one on each node, so it has a listing for each.
    listings: Vec<Listing>,
    /// The backups of all listings, oldest first.
    pub(super) backups: Vec<Backup>,
}

impl Repository {
    pub(super) fn serves(&self, options: &BackupOptions) -> bool {
        self.options.target == options.target
    }

    /// The listings that have a backup.
    pub(super) fn listings_of<'a>(&'a self, backup: &Backup) -> impl Iterator<Item = &'a Listing> {
        self.listings.iter().filter(move |listing| listing.backups.iter().any(|one| one.id == backup.id))
    }

    /// One of them: that of `node` if it has the backup.
    pub(super) fn listing_of(&self, backup: &Backup, node: Option<&str>) -> Option<&Listing> {
        self.listings_of(backup).min_by_key(|listing| Some(listing.node.as_str()) != node)
    }
}

/// A target, with the groups that are saved there.
struct Target<'a> {
    options: BackupOptions,
    groups: Vec<Group<'a>>,
}

/// The targets of the stack's groups, and those of its jobs, whose images may declare volumes that have no record yet.
fn targets(scope: &Scope) -> Vec<Target<'_>> {
    let state = &scope.planned;
    let mut targets: Vec<Target<'_>> = Vec::new();
    for group in scope.groups(state) {
        let Ok(options) = scope.options(state, &group) else { continue };
        match targets.iter_mut().find(|target| target.options.target == options.target) {
            Some(target) => target.groups.push(group),
            None => targets.push(Target { options, groups: vec![group] }),
        }
    }
    for job in scope.jobs(state) {
        let alone = Group { jobs: vec![job], ..Group::default() };
        let options = policies::backup(state, scope.namespace.as_str(), &alone);
        let is_new = targets.iter().all(|target| target.options.target != options.target);
        if is_new && !options.target.is_empty() && !options.disabled {
            targets.push(Target { options, groups: Vec::new() });
        }
    }
    targets
}

/// The nodes that read a target. An empty name leaves the choice to the catalog.
fn readers(scope: &Scope, target: &Target<'_>, wanted: Option<&Name>) -> Vec<String> {
    if wanted.is_some() || !is_directory(&target.options.target) {
        return vec![wanted.map(ToString::to_string).unwrap_or_default()];
    }
    let state = &scope.planned;
    let can_read = |node: &&Node| {
        node.status == NodeStatus::Ready && state.get::<NodeStorage>(node.name.as_str()).is_some()
    };
    let is_home = |node: &&Node| target.groups.iter().any(|group| group.node() == Some(node.name.as_str()));
    let (homes, mut others): (Vec<&Node>, Vec<&Node>) =
        state.nodes().map(AsRef::as_ref).filter(can_read).partition(is_home);
    // First the nodes to which a group is confined, because few others will do for it.
    let alternatives = |node: &&Node| {
        let allowed = target.groups.iter().filter(|group| destination::excluded(group, node).is_none());
        let count =
            |group| state.nodes().filter(|other| destination::excluded(group, other).is_none()).count();
        allowed.map(count).min().unwrap_or(usize::MAX)
    };
    others.sort_by_cached_key(alternatives);
    let nodes = homes.into_iter().chain(others.into_iter().take(MAX_FURTHER_READERS));
    let names: Vec<String> = nodes.map(|node| node.name.to_string()).collect();
    if names.is_empty() { vec![String::new()] } else { names }
}

impl JobApi {
    /// Lists the stack's backups in each of its targets.
    pub(super) async fn read_repositories(
        &self,
        scope: &Scope,
        node: Option<&Name>,
        until: Option<Timestamp>,
    ) -> Result<Vec<Repository>, ApiError> {
        let targets = targets(scope);
        if targets.is_empty() {
            let advice =
                "deploy it with x-quorate.backup in its Compose file, or run quorate volume policy set";
            return Err(ApiError::new(Reason::WrongState, format!("{scope} has no backup target: {advice}")));
        }
        let reads = targets.iter().map(|target| self.read_repository(scope, target, node, until));
        let mut repositories = Vec::new();
        let mut unused = None;
        for (target, read) in targets.iter().zip(join_all(reads).await) {
            match read {
                Ok(repository) => repositories.push(repository),
                // The jobs with this target have never had anything to save.
                Err(error) if target.groups.is_empty() && error.reason == Reason::ResourceNotFound => {
                    unused = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        unused.filter(|_| repositories.is_empty()).map_or(Ok(repositories), Err)
    }

    async fn read_repository(
        &self,
        scope: &Scope,
        target: &Target<'_>,
        node: Option<&Name>,
        until: Option<Timestamp>,
    ) -> Result<Repository, ApiError> {
        let namespace = scope.namespace.as_str();
        let options = &target.options;
        let repository = self.repository(scope, options)?;
        // The backups of earlier releases have no tag of their stack.
        let names = target.groups.iter().flat_map(|group| group.names());
        let mut any_tags: Vec<String> = names.map(|name| tags::volume(namespace, name)).collect();
        any_tags.push(tags::stack(namespace, scope.name.as_str()));
        let copies = self.relays.copies();
        let group = target.groups.first().cloned().unwrap_or_default();
        let readers = readers(scope, target, node);
        let reads = readers.iter().map(|node| {
            let repository = repository.clone();
            let query = Query { options, repository, any_tags: any_tags.clone(), node, until };
            catalog::list(&copies, &scope.planned, &group, query)
        });
        let mut listings = Vec::new();
        let mut errors = Vec::new();
        for read in join_all(reads).await {
            match read {
                Ok(listing) => listings.push(listing),
                Err(error) => errors.push(error),
            }
        }
        // A node may lack the directory. After any other error, the newest backup might be missing from the result.
        errors.sort_by_key(|error| error.reason == Reason::ResourceNotFound);
        let is_fatal = |error: &ApiError| listings.is_empty() || error.reason != Reason::ResourceNotFound;
        if let Some(error) = errors.into_iter().next().filter(is_fatal) {
            let advice =
                if listings.is_empty() { "" } else { "; --node names the node that reads the target" };
            return Err(ApiError { message: format!("{}{advice}", error.message), ..error });
        }
        let mut backups: Vec<Backup> = listings.iter().flat_map(|listing| listing.backups.clone()).collect();
        backups.sort_by(|one, other| (one.time, &one.id).cmp(&(other.time, &other.id)));
        backups.dedup_by(|one, other| one.id == other.id);
        Ok(Repository { options: options.clone(), listings, backups })
    }

    /// The repository that `options` name. The secrets of the request are not stored yet, and take precedence.
    fn repository(&self, scope: &Scope, options: &BackupOptions) -> Result<BackupRepository, ApiError> {
        let namespace = scope.namespace.as_str();
        let sent = |name: &str| {
            let mut secrets = scope.deployment.iter().flat_map(|stack| &stack.rest.secrets);
            secrets.find(|secret| secret.name == name).map(|secret| secret.value.clone())
        };
        let password = sent(&options.password_secret);
        let credentials = sent(&options.credentials_secret);
        let mut stored = options.clone();
        if password.is_some() {
            stored.password_secret.clear();
        }
        if credentials.is_some() {
            stored.credentials_secret.clear();
        }
        let mut repository = copies::repository(&self.core, &scope.stored, namespace, &stored)?;
        repository.password = password.unwrap_or(repository.password);
        repository.credentials = credentials.unwrap_or(repository.credentials);
        if scope.deployment.is_some() {
            repository.confined = catalog::is_confined(&scope.stored, namespace, &options.target);
        }
        Ok(repository)
    }
}
