//! Networks: named groups of jobs that can reach each other.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    InvalidList, JobSpec, Name,
    caps::{Cap, Usage},
    explain::abbreviate,
    network::DEFAULT_NETWORK,
    node::check_labels,
};
use quorate_proto::common::NetworkMembership;

use super::{NETWORKING_OFF, pool::Pool, receipt};
use crate::{
    ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{NetworkName, NetworkRecord, ServiceRecord},
};

impl Resource for NetworkRecord {
    const KIND: u32 = 41;
    const WATCHED: bool = true;

    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    fn capped(&self) -> Option<(&str, Usage)> {
        (self.name != DEFAULT_NETWORK).then(|| (self.namespace.as_str(), Usage::of(Cap::Networks, 1)))
    }
}

impl State {
    /// A network by name.
    #[must_use]
    pub fn network(&self, namespace: &str, name: &str) -> Option<&NetworkRecord> {
        self.get(&[namespace, "/", name].concat())
    }

    /// The names of the jobs of a namespace that use each network, by network ID. Tasks that are still stopping count.
    #[must_use]
    pub fn network_users(&self, namespace: &str) -> BTreeMap<u32, BTreeSet<String>> {
        let mut users = BTreeMap::<_, BTreeSet<_>>::new();
        for service in self.list::<ServiceRecord>(&format!("{namespace}/")) {
            let tasks =
                self.tasks_of(quorate_model::JobId(service.job)).filter_map(|task| self.attachment(task));
            for network in service.networks.iter().chain(tasks.flat_map(super::Attachment::networks)) {
                users.entry(network.id).or_default().insert(service.name.clone());
            }
        }
        users
    }
}

/// The names and aliases of the networks that a spec joins.
pub(super) fn joined(spec: &JobSpec, joins_default: bool) -> impl Iterator<Item = (&str, &[String])> {
    let listed = &spec.task_options.networks;
    let implied = joins_default && listed.is_empty() && !spec.is_disconnected();
    let listed = listed.iter().map(|network| (network.name.as_str(), network.aliases.as_slice()));
    listed.chain(implied.then_some((DEFAULT_NETWORK, [].as_slice())))
}

pub(super) fn memberships(state: &State, spec: &JobSpec, joins_default: bool) -> Vec<NetworkMembership> {
    let resolved = joined(spec, joins_default).filter_map(|(name, aliases)| {
        let NetworkRecord { id, internal, .. } = *state.network(spec.namespace.as_str(), name)?;
        Some(NetworkMembership { id, name: name.to_owned(), aliases: aliases.to_vec(), internal })
    });
    resolved.collect()
}

/// Creates a network with default settings unless it exists.
pub(super) fn ensure(tx: &mut Transaction<'_>, namespace: &str, name: &str) {
    if tx.state.network(namespace, name).is_none() {
        insert(
            tx,
            NetworkRecord { namespace: namespace.to_owned(), name: name.to_owned(), ..Default::default() },
        );
    }
}

fn insert(tx: &mut Transaction<'_>, network: NetworkRecord) {
    let ids = Pool::new("network", 1, u32::MAX - 1);
    let id = ids.find(tx.state, 1, &|_| false).unwrap_or_default();
    ids.advance(tx.state, id);
    tx.put(NetworkRecord { id, created_ms: tx.state.now().as_millis(), ..network });
}

pub(super) fn create(tx: &mut Transaction<'_>, network: &NetworkRecord) -> Result<Receipt, Rejection> {
    let mut invalid = InvalidList::default();
    invalid.0.extend(Name::parse("namespace", &network.namespace).err());
    invalid.0.extend(Name::parse("name", &network.name).err());
    check_labels("labels", &network.labels, &mut invalid);
    invalid.into_result().map_err(Rejection::Invalid)?;
    if !tx.state.network_settings().is_enabled() {
        return Err(Rejection::new(ErrorKind::WrongState, NETWORKING_OFF));
    }
    let key = network.key();
    if network.name == DEFAULT_NETWORK || tx.state.get::<NetworkRecord>(&key).is_some() {
        return Err(Rejection::new(ErrorKind::AlreadyExists, format!("network {key} already exists")));
    }
    tx.check_room(&network.namespace, Usage::of(Cap::Networks, 1))?;
    insert(tx, network.clone());
    Ok(receipt(key, false))
}

pub(super) fn delete(tx: &mut Transaction<'_>, id: &NetworkName) -> Result<Receipt, Rejection> {
    let key = format!("{}/{}", id.namespace, id.name);
    if id.name == DEFAULT_NETWORK {
        return Err(Rejection::new(
            ErrorKind::Invalid,
            format!("network {key} is built in and cannot be removed"),
        ));
    }
    let Some(network) = tx.state.get::<NetworkRecord>(&key) else {
        return Err(Rejection::new(ErrorKind::NotFound, format!("there is no network {key}")));
    };
    if let Some(jobs) = tx.state.network_users(&id.namespace).remove(&network.id) {
        let message = format!(
            "network {key} is in use by {}: remove it from each job, or run quorate stop --purge JOB",
            abbreviate(&Vec::from_iter(jobs))
        );
        return Err(Rejection::new(ErrorKind::InUse, message));
    }
    tx.delete::<NetworkRecord>(&key);
    Ok(receipt(key, false))
}
