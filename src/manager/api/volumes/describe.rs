//! Volumes as they are listed: with their users, the status of their nodes, their transfers and their standby copies.

use std::collections::BTreeMap;

use quorate_base::Timestamp;
use quorate_model::{Task, protection::standby_interval};
use quorate_orchestrator::volumes::{
    Moment, configured_in,
    standby::{Next, next, problems, warnings},
};
use quorate_state::{
    State,
    pb::{NodeStorage, VolumeRecord},
    stack::awaited_restore,
    volume::{
        self, VolumeTransfer,
        groups::Group,
        is_ready, policies,
        standby::{self, emptied::is_emptied, shutdown},
        transfers,
    },
};
use quorate_wire::api as pb;

/// What is found once for all volumes of a namespace.
struct Namespace<'a> {
    users: Vec<(String, &'a Task)>,
    transfers: Vec<&'a VolumeTransfer>,
    standby: BTreeMap<String, pb::VolumeStandby>,
}

impl<'a> Namespace<'a> {
    fn of(view: &'a State, namespace: &str) -> Self {
        let groups = configured_in(view, namespace);
        Self {
            users: volume::users(view, namespace),
            transfers: transfers::of_namespace(view, namespace).filter(|one| one.is_active()).collect(),
            standby: groups.iter().flat_map(|group| standby_of(view, namespace, group)).collect(),
        }
    }
}

/// The standby copy of each volume of a group that has or should have one.
fn standby_of<'a>(view: &'a State, namespace: &str, group: &Group<'a>) -> Vec<(String, pb::VolumeStandby)> {
    let sets = standby::sets(view, group);
    if sets.is_empty() && standby_interval(&policies::standby(view, namespace, group)).is_none() {
        return Vec::new();
    }
    let obstacle = if group.volumes.is_empty() {
        warnings::obstacle(view, namespace, group)
    } else {
        match next(view, namespace, group, Moment { now: view.now(), takeover: Timestamp::EPOCH }) {
            Next::Blocked(blocker) => Some(blocker.to_string()),
            _ => None,
        }
    };
    let limitations = warnings::limitations(view, namespace, group);
    let pair = volume::disks::of_group(view, group);
    let is_paired = |set: &standby::Set<'_>| pair.is_some_and(|pair| set.is_standby_of(pair));
    let obstacle = obstacle.or_else(|| Some(problems::of_sync(view, namespace, group, view.now())?.1));
    let sync_of = |set: &standby::Set<'_>, copy: &VolumeRecord| pb::VolumeSync {
        state: copy.sync_state,
        percent: pair.filter(|_| is_paired(set)).map_or(0, |pair| pair.percent),
        encrypted: view.network_settings().is_wireguard(),
    };
    let describe = |name: &str| {
        let with_copy = sets.iter().filter_map(|set| Some((set, set.copy_of(name)?)));
        let best = with_copy.max_by_key(|(set, copy)| (is_paired(set), copy.copied_ms));
        let mut standby = best.map_or_else(pb::VolumeStandby::default, |(set, copy)| pb::VolumeStandby {
            name: copy.spec().name.clone(),
            node: set.node().to_owned(),
            copy_time: pb::copy_time(copy),
            message: copy.copy_error.clone(),
            pause_ms: copy.pause_ms,
            is_final: shutdown::is_final(view, group, set),
            warnings: copy.copy_warnings.clone(),
            sync: set.is_synchronous().then(|| sync_of(set, copy)),
        });
        standby.message = obstacle.clone().unwrap_or(standby.message);
        standby.warnings.extend(limitations.iter().cloned());
        (name.to_owned(), standby)
    };
    group.names().map(describe).collect()
}

/// A function that converts records.
pub(super) fn describer(view: &State) -> impl FnMut(&VolumeRecord) -> pb::Volume {
    let mut namespaces = BTreeMap::new();
    move |record| {
        let mut one = pb::volume(record);
        let namespace =
            namespaces.entry(one.namespace.clone()).or_insert_with(|| Namespace::of(view, &one.namespace));
        for (_, task) in namespace.users.iter().filter(|(name, _)| *name == one.name) {
            one.jobs.extend(view.job(task.job).map(|job| job.name.to_string()));
            one.tasks.extend(task.node.map(|_| task.id.to_string()));
        }
        one.jobs.dedup();
        one.tasks.dedup();
        one.frees_location = standby::former::frees_location(view, record);
        one.standby = namespace.standby.get(&one.name).cloned();
        one.transfer = namespace
            .transfers
            .iter()
            .copied()
            .find(|transfer| transfer.names().any(|name| name == one.name))
            .cloned();
        let mut offers =
            view.list::<NodeStorage>(&one.node).filter(|storage| one.shared || storage.node == one.node);
        let unenforced =
            offers.find_map(|storage| Some(&storage.classes.get(&one.storage_class)?.unenforced));
        if let Some(home) = record.home().filter(|home| !is_ready(view, home)) {
            let why = if volume::node(view, home).is_some() { "is down" } else { "was removed" };
            one.set_state(pb::VolumeState::Unavailable);
            one.message = format!("node {home} {why}");
        } else if let Some(why) = awaited_restore(view, record) {
            one.message = why;
        } else if is_emptied(record) && one.message.is_empty() {
            one.message = "all its files have vanished under a running task: if that is intended, run quorate volume accept".to_owned();
        } else if let Some(why) =
            unenforced.filter(|why| !why.is_empty() && one.size_bytes > 0 && one.message.is_empty())
        {
            one.message = format!("the size is not enforced: {why}");
        }
        one
    }
}
