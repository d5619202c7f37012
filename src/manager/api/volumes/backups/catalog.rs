//! Lists the backups in a repository, through a node.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_model::{Node, NodeStatus, options::BackupOptions};
use quorate_orchestrator::volumes::destination;
use quorate_state::{
    State,
    access::Permission,
    pb::NodeStorage,
    volume::{self, backups::targets, groups::Group},
};
use quorate_wire::{
    agent::{
        BackupList, BackupOrder, BackupRepository, BackupSnapshot, backup_order::Action, relay_order::Order,
    },
    common::{moment, timestamp},
    status::{ApiError, Reason},
};

use crate::{
    access,
    relay::copies::{
        Copies, Progress, location,
        tags::{self, Saved},
    },
};

/// The time for which a follower waits for the leader.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Which backups to list.
pub(crate) struct Query<'a> {
    pub(crate) options: &'a BackupOptions,
    /// The one that `options` name.
    pub(crate) repository: BackupRepository,
    /// A backup must have one of them.
    pub(crate) any_tags: Vec<String>,
    /// The node that reads the repository. May be empty.
    pub(crate) node: &'a str,
    /// If there are too many backups, those up to this time are preferred.
    pub(crate) until: Option<Timestamp>,
}

/// The backups that a node has found.
pub(crate) struct Listing {
    pub(crate) options: BackupOptions,
    pub(crate) node: String,
    /// Oldest first.
    pub(crate) backups: Vec<Backup>,
}

impl Listing {
    pub(crate) fn location(&self) -> String {
        location(&self.options.target, &self.node)
    }
}

/// A snapshot of volumes, as its tags describe it.
#[derive(Debug, Clone)]
pub(crate) struct Backup {
    pub(crate) id: String,
    pub(crate) time: Timestamp,
    /// The ID of the cluster that has made it. Empty if that was of an earlier release.
    pub(crate) cluster: String,
    pub(crate) volumes: Vec<Saved>,
    pub(crate) is_unverified: bool,
    pub(crate) is_scheduled: bool,
}

impl Backup {
    fn of(snapshot: BackupSnapshot) -> Self {
        Self {
            id: snapshot.id,
            time: snapshot.time.as_ref().map_or(Timestamp::EPOCH, moment),
            cluster: quorate_restic::tags::cluster_id(&snapshot.tags).unwrap_or_default().to_owned(),
            volumes: tags::volumes(&snapshot.tags),
            is_unverified: quorate_restic::tags::is_unverified(&snapshot.tags),
            is_scheduled: snapshot.tags.iter().any(|tag| tag == tags::SCHEDULED),
        }
    }

    pub(crate) fn volume(&self, name: &str) -> Option<&Saved> {
        self.volumes.iter().find(|saved| saved.name == name)
    }
}

/// [`BackupRepository::confined`] for a target that comes with a request, and need not be stored.
pub(crate) fn is_confined(view: &State, namespace: &str, target: &str) -> bool {
    if targets::is_in_use(view, namespace, target) {
        return targets::is_confined(view, namespace, target);
    }
    !access::allows(Permission::UseHostNamespace, Some(namespace))
}

/// Lists backups, preferably on a node that suits `group`.
pub(crate) async fn list(
    copies: &Copies,
    view: &State,
    group: &Group<'_>,
    query: Query<'_>,
) -> Result<Listing, ApiError> {
    let Query { options, repository, any_tags, node, until } = query;
    let node = reader(view, group, &options.target, node)?;
    let list = BackupList {
        tags: vec![tags::ALL.to_owned()],
        any_tags: any_tags.clone(),
        until: until.map(timestamp),
    };
    let order = Order::Backup(BackupOrder { repository: Some(repository), action: Some(Action::List(list)) });
    let progress = Progress::default();
    let late = |_| {
        let text = format!(
            "node {node} got no listing from {} in time: check that it can reach the target",
            options.target
        );
        ApiError::new(Reason::TransferFailed, text)
    };
    // Ends before the caller's deadline, so that the caller learns why.
    let limit = copies.core.at_most(LIST_TIMEOUT).mul_f64(0.9);
    let listed = tokio::time::timeout(limit, copies.order(&node, order, &progress)).await.map_err(late)??;
    let wanted = listed.snapshots.into_iter().filter(|one| any_tags.iter().any(|tag| one.tags.contains(tag)));
    Ok(Listing { options: options.clone(), node, backups: wanted.map(Backup::of).collect() })
}

/// The node that reads a repository: the wanted one, that of the last backup, the volume's, or else any.
fn reader(view: &State, group: &Group<'_>, target: &str, wanted: &str) -> Result<String, ApiError> {
    if !wanted.is_empty() && volume::node(view, wanted).is_none() {
        return Err(ApiError::new(Reason::NodeNotFound, format!("there is no node {wanted}")));
    }
    let can_read = |node: &&Node| {
        let has_storage = view.get::<NodeStorage>(node.name.as_str()).is_some();
        let is_wanted = wanted.is_empty() || node.name.as_str() == wanted;
        is_wanted && has_storage && node.status == NodeStatus::Ready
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
