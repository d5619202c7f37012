//! Keeps backup targets from becoming a way into the network of a node.
//!
//! A target that visibly names a node needs a permission. Any other name may still resolve to one, which only the node can
//! find out. The state therefore records the targets that confined callers have introduced, and nodes check those.

use quorate_model::{
    Name,
    options::BackupOptions,
    protection::endpoint::{self, is_node_local_host, without_port},
};
use quorate_proto::common::{ConfinedTarget, VolumePolicy};

use crate::{Resource, State, apply::Transaction, caps::Author, feature::Feature, volume::transfers};

impl Resource for ConfinedTarget {
    const KIND: u32 = 55;

    fn key(&self) -> String {
        key(&self.namespace, &self.target)
    }
}

fn key(namespace: &str, target: &str) -> String {
    format!("{namespace}/{target}")
}

/// Whether a target is a loopback or link-local address, or a known name or address of a machine of the cluster.
#[must_use]
pub fn names_node(state: &State, target: &str) -> bool {
    endpoint::host(target).is_some_and(|host| is_node_host(state, host))
}

/// Like [`names_node`], for a host without its port and brackets.
#[must_use]
pub fn is_node_host(state: &State, host: &str) -> bool {
    let of_managers = state.managers().flat_map(|one| [&one.api_addr, &one.agent_addr, &one.raft_addr]);
    let peers = state.nodes().filter_map(|node| state.network_peer(node.id));
    let of_peers = peers.flat_map(|peer| peer.control_addresses.iter().chain([&peer.address]));
    let addresses = of_managers.chain(of_peers).map(|address| without_port(address));
    let names = state.nodes().flat_map(|node| [node.name.as_str(), node.facts.hostname.as_str()]);
    is_node_local_host(host) || addresses.chain(names).any(|known| known.eq_ignore_ascii_case(host))
}

/// Whether a node must refuse a stored target that resolves to itself.
#[must_use]
pub fn is_confined(state: &State, namespace: &str, target: &str) -> bool {
    state.get::<ConfinedTarget>(&key(namespace, target)).is_some() && !names_node(state, target)
}

/// Whether a job in any version, a policy or a running restore of the namespace has this target.
#[must_use]
pub fn is_in_use(state: &State, namespace: &str, target: &str) -> bool {
    let Ok(space) = namespace.parse::<Name>() else { return false };
    let specs = state.jobs_by_name(Some(&space), None).flat_map(|job| job.specs.values());
    let of_jobs = specs.filter_map(|spec| spec.job_options.backup.as_deref());
    let of_policies =
        state.list::<VolumePolicy>(&format!("{namespace}/")).filter_map(|one| one.backup.as_ref());
    let running = transfers::of_namespace(state, namespace).filter(|transfer| transfer.is_active());
    let of_restores = running.filter_map(|transfer| transfer.repository.as_ref());
    of_jobs.chain(of_policies).chain(of_restores).any(|options| options.target == target)
}

/// The S3 target that storing `options` would introduce to the namespace.
pub(crate) fn introduced<'a>(
    state: &State,
    namespace: &str,
    options: Option<&'a BackupOptions>,
) -> Option<&'a str> {
    let target = options?.target.as_str();
    let is_new = state.has(Feature::StackBackups)
        && endpoint::host(target).is_some()
        && !is_in_use(state, namespace, target);
    is_new.then_some(target)
}

/// Records who has introduced a target that is now stored, and forgets the targets that are no longer in use.
pub(crate) fn record(tx: &mut Transaction<'_>, namespace: &str, target: &str) {
    let recorded = tx.state.list::<ConfinedTarget>(&format!("{namespace}/"));
    let stale = recorded.filter(|old| old.target == target || !is_in_use(tx.state, namespace, &old.target));
    for key in stale.map(Resource::key).collect::<Vec<_>>() {
        tx.delete::<ConfinedTarget>(&key);
    }
    if tx.edit.author == Author::Confined {
        tx.put(ConfinedTarget { namespace: namespace.to_owned(), target: target.to_owned() });
    }
}
