//! The network map, and the network part of an assignment.

mod catalog;
mod changes;
mod checksums;
mod last_known;
mod own_routes;
mod parts;
mod router;
mod routes;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    JobId, JobStatus, JobVersion, NodeId, NodeStatus, SlotRole, Task, TaskId, hostname,
    network::name_of_replica, options::if_set, template,
};
use quorate_proto::own_port;
use quorate_state::{
    State,
    network::{address_text, declared_ports},
    pb::{Deployment, NetworkPeer, ServiceRecord},
    volume::hostnames,
};

use self::last_known::MapEndpoints;
pub use self::{
    checksums::MapChecksums,
    parts::{MapMessage, PartJoiner, split_response},
    router::MapRouter,
};
use crate::{
    common::{HttpRoute, PublishOptions},
    generated::agent as pb,
};

/// Adds a task's networks to its spec, and replaces its ports by what the runtime must publish.
pub(super) fn connect(state: &State, task: &Task, mut spec: pb::TaskSpec) -> pb::TaskSpec {
    if is_host_endpoint(state, task) {
        spec.network = Some(pb::TaskNetwork::default());
    }
    let (Some(attachment), Some(source)) = (state.attachment(task), state.spec_of(task)) else { return spec };
    let shared = source.shares_node_network();
    for held in attachment.ports() {
        let Some(port) = spec.ports.get_mut(&held.name) else { continue };
        let mut options = port.options.take().unwrap_or_default();
        let unpublished = shared && port.host == 0 && options.publish.is_none();
        // A host port that only the proxy uses is marked, so that `${port.NAME}` is the same in every network mode.
        let declared = source.ports.get(held.name.as_str());
        let asked =
            declared.is_some_and(|port| !port.is_ingress() && (port.host.is_some() || port.is_dynamic()));
        let mode = if asked || shared || held.host == 0 { "" } else { "ingress" };
        options.publish = if_set(&PublishOptions { host_ip: held.host_ip.clone(), mode: mode.to_owned() });
        port.host = if unpublished { 0 } else { held.host };
        port.container = held.container;
        port.options = if_set(&options);
    }
    let connected = attachment.address != 0 || (state.network_settings().is_bridge() && !shared);
    if connected && !attachment.networks().is_empty() {
        let peer = task.node.and_then(|node| state.network_peer(node)).filter(|peer| peer.subnet != 0);
        spec.network = Some(pb::TaskNetwork {
            address: address_text(attachment.address),
            gateway: address_text(peer.map_or(0, |peer| peer.subnet + 1)),
            networks: attachment.networks().to_vec(),
            replica_address: address_text(attachment.replica_address),
            replica_name: source
                .replica_name()
                .map(|stem| name_of_replica(stem, task.slot.0))
                .unwrap_or_default(),
        });
    }
    spec
}

/// Whether the overlay's map lists the task at its node's address. An empty [`pb::TaskNetwork`] tells the agent so.
fn is_host_endpoint(state: &State, task: &Task) -> bool {
    state.network_settings().is_overlay()
        && state.spec_of(task).is_some_and(|spec| spec.shares_node_network())
        && state.job(task.job).is_some_and(|job| state.service(job).is_some())
}

fn peer(state: &State, id: u32) -> Option<pb::MapPeer> {
    let node = state.node(NodeId(id))?;
    let peer = state.network_peer(NodeId(id))?;
    state.network_settings().is_enabled().then(|| pb::MapPeer {
        name: node.name.to_string(),
        address: peer.address.clone(),
        subnet: state.subnet_text(peer),
        wireguard_key: peer.wireguard_key.clone(),
        keeps_client_addresses: peer.keeps_client_addresses == Some(true),
        down: node.status == NodeStatus::Down,
        control_addresses: peer.control_addresses.clone(),
        floating: peer.floating.clone(),
        leaving: !peer.floating.is_empty() && node.is_leaving(),
    })
}

fn service(state: &State, id: u32) -> Option<pb::MapService> {
    let job = state.job(JobId(id))?;
    let service = state.service(job)?;
    let spec = job.spec()?;
    let deployment = spec.replica_name().and_then(|_| state.deployment(job)).filter(|one| one.is_open());
    let addresses = service.replica_addresses.iter().map(|(slot, address)| (*slot, address_text(*address)));
    let replicas_have_data = spec.replica_name().is_some()
        && (spec.volume_requests().any(|request| request.options.per_slot)
            || !quorate_state::volume::image_volumes::of_job(state, spec).is_empty());
    Some(pb::MapService {
        replicas_have_data,
        stack: spec.job_options.stack.clone(),
        replica_name: spec.replica_name().unwrap_or_default().to_owned(),
        replica_addresses: addresses.collect(),
        starting: deployment.is_some_and(|one| one.initial),
        updating: deployment.is_some_and(|one| !one.initial),
        namespace: service.namespace.clone(),
        name: service.name.clone(),
        vip: address_text(service.vip),
        networks: service.networks.clone(),
        ingress: service.ingress.clone(),
        routes: service.routes.clone(),
        authenticators: routes::authenticators(state, service),
        ..pb::MapService::default()
    })
}

/// A container from before its job joined a network cannot be reached at its node's address.
fn is_reachable(state: &State, task: &Task) -> bool {
    state.attachment(task).is_some_and(|attachment| !attachment.networks().is_empty())
        || state.spec_of(task).is_some_and(|spec| spec.shares_node_network())
}

/// How long a gateway waits for the requests to a withdrawn task while others serve.
const USUAL_DRAIN: std::time::Duration = std::time::Duration::from_secs(10);

/// Whether the task could take traffic when its node last reported, and is not being stopped.
fn was_serving(state: &State, task: &Task) -> bool {
    task.is_live() && task.status.is_ready() && is_reachable(state, task)
}

/// Whether a task that is being stopped still answers, and expects requests that outlast the usual wait.
fn can_linger(state: &State, task: &Task, spec: &quorate_model::JobSpec) -> bool {
    let expects_long_requests = spec.main_container().is_some_and(|main| main.stop.grace > USUAL_DRAIN);
    // An agent that reports no ports does not report the end of the lingering either.
    let has_open_ports = task.status.open_ports != quorate_model::port::OpenPorts::default();
    let answers = task.status.is_ready() && has_open_ports && !task.status.is_closing;
    // After a promotion, what it acknowledged would be lost.
    let has_its_data = state.pinned_node(task).is_none_or(|node| task.node == Some(node));
    expects_long_requests && answers && has_its_data && is_reachable(state, task)
}

/// A task as an endpoint; `None` unless it is assigned, has not ended and belongs to a service. It is not ready if its
/// node is down, though the map may keep it as one of the service's last known endpoints.
#[must_use]
pub fn endpoint(state: &State, id: u64) -> Option<pb::MapEndpoint> {
    let task = state.task(TaskId(id)).filter(|task| task.holds_resources())?;
    let job = state.job(task.job)?;
    let service = state.service(job)?;
    let node = state.node(task.node?)?;
    let attachment = state.attachment(task);
    let networks = attachment.map_or(&[][..], quorate_state::network::Attachment::networks);
    let spec = state.spec_of(task)?;
    let address = attachment.map_or(0, |attachment| attachment.address);
    let context = template::Context {
        namespace: &spec.namespace,
        job: &spec.name,
        version: task.version,
        task: task.id,
        slot: task.slot,
        node: &node.name,
        facts: &node.facts,
        ports: &spec.ports,
    };
    let hostname = spec.main_container().and_then(|main| template::hostname(main, &context));
    let default_hostname =
        || hostnames::assigned(spec, task).unwrap_or_else(|| hostname::of_task(&spec.name, task.id));
    let hostname = hostname.or_else(|| spec.replica_name().map(|_| default_hostname()));
    let outgoing = !service.routes.is_empty() && !task.is_live() && job.status == JobStatus::Active;
    Some(pb::MapEndpoint {
        replica_address: address_text(attachment.map_or(0, |attachment| attachment.replica_address)),
        hostname: hostname.unwrap_or_default().to_ascii_lowercase(),
        service: service.job,
        slot: task.slot.0,
        node: node.id.0,
        address: address_text(address),
        networks: networks.iter().map(|network| network.id).collect(),
        internal: !networks.is_empty() && networks.iter().all(|network| network.internal),
        ready: node.status == NodeStatus::Ready && was_serving(state, task),
        ports: attachment.map_or_else(|| declared_ports(spec), |attachment| attachment.ports().to_vec()),
        primary: is_reachable(state, task) && task.is_live() && task.tracking.role == SlotRole::Primary,
        own_routes: own_routes::of(state, job, task, &service.routes),
        outgoing,
        lingers: outgoing && node.status == NodeStatus::Ready && can_linger(state, task, spec),
    })
}

fn manager_addresses(state: &State) -> Vec<String> {
    let all =
        state.managers().flat_map(|manager| [&manager.api_addr, &manager.agent_addr, &manager.raft_addr]);
    all.filter(|address| !address.is_empty()).cloned().collect()
}

/// Only the holder of a floating address needs these.
fn manager_api_addresses(state: &State) -> Vec<String> {
    let is_needed = state.floating_addresses().next().is_some();
    state.managers().filter(|_| is_needed).map(|manager| manager.api_addr.clone()).collect()
}

/// The state does not have these. They are the default port, and the one that `--port` derives from the API's.
fn manager_admin_addresses(state: &State) -> Vec<String> {
    let mut found = BTreeSet::new();
    for (host, port) in state.managers().filter_map(|manager| manager.api_addr.rsplit_once(':')) {
        let derived =
            port.parse::<u16>().ok().and_then(|api| api.checked_add(own_port::MANAGER_ADMIN - own_port::API));
        found.extend(
            derived.into_iter().chain([own_port::MANAGER_ADMIN]).map(|port| format!("{host}:{port}")),
        );
    }
    Vec::from_iter(found)
}

/// Whether the map has changed in a way that [`network_update`] cannot express.
fn needs_complete_map(before: &State, now: &State) -> bool {
    let settings = now.network_settings();
    settings != before.network_settings()
        || now.floating_addresses().ne(before.floating_addresses())
        || (settings.is_enabled() && manager_addresses(now) != manager_addresses(before))
}

/// The map without its entries.
fn head(state: &State) -> pb::NetworkMap {
    pb::NetworkMap {
        epoch: state.epoch().0,
        revision: state.applied().index.0,
        settings: Some(state.network_settings().clone()),
        cluster_id: state.cluster().map(|id| id.to_string()).unwrap_or_default(),
        manager_addresses: manager_addresses(state),
        manager_admin_addresses: manager_admin_addresses(state),
        floating_addresses: state.floating_addresses().cloned().collect(),
        manager_api_addresses: manager_api_addresses(state),
        ..pb::NetworkMap::default()
    }
}

fn peers(state: &State) -> impl Iterator<Item = (u32, pb::MapPeer)> {
    state.list::<NetworkPeer>("").filter_map(|one| Some((one.node, peer(state, one.node)?)))
}

fn service_ids(state: &State) -> impl Iterator<Item = u32> {
    state.list::<ServiceRecord>("").map(|service| service.job)
}

/// The complete network map of a state.
#[must_use]
pub fn network_map(state: &State) -> pb::NetworkMap {
    let tasks = service_ids(state).flat_map(|job| state.tasks_of(JobId(job)));
    let mut endpoints = MapEndpoints::of(state);
    pb::NetworkMap {
        peers: peers(state).collect(),
        services: service_ids(state).filter_map(|id| Some((id, service(state, id)?))).collect(),
        endpoints: tasks.filter_map(|task| Some((task.id.0, endpoints.get(task.id.0)?))).collect(),
        ..head(state)
    }
}

/// How the map changed between two states, unless its settings or manager addresses did; `None` if it did not. The cost is
/// proportional to the change, plus a scan of the nodes and of the tasks on down ones.
#[must_use]
pub fn network_update(before: &State, now: &State) -> Option<pb::NetworkMapUpdate> {
    update_between(before, now, true)
}

/// Unless `before` may have routes, a new job causes no search of its namespace for those that it authenticates.
fn update_between(before: &State, now: &State, may_have_routes: bool) -> Option<pb::NetworkMapUpdate> {
    if !now.network_settings().is_enabled() {
        return None;
    }
    let mut tasks: BTreeSet<u64> = now.tasks_changed_since(before).map(|id| id.0).collect();
    let mut nodes: BTreeSet<u32> =
        now.changed_since::<NetworkPeer>(before).iter().map(|peer| peer.node).collect();
    for node in now.nodes_changed_since(before) {
        nodes.insert(node.0);
        tasks.extend(now.tasks_on(node).map(|task| task.id.0));
    }
    // Both directions, because a name may have passed to another job.
    let records = [now.changed_since::<ServiceRecord>(before), before.changed_since(now)];
    let mut jobs: BTreeSet<u32> = records.iter().flatten().map(|service| service.job).collect();
    jobs.extend(now.jobs_changed_since(before).map(|job| job.0));
    jobs.extend(now.changed_since::<Deployment>(before).iter().map(|deployment| deployment.job_id));
    for job in jobs.iter().filter(|job| endpoint_inputs(before, **job) != endpoint_inputs(now, **job)) {
        tasks.extend(now.tasks_of(JobId(*job)).map(|task| task.id.0));
    }
    // A service that got its first route since is among `jobs` already.
    if may_have_routes {
        jobs.extend(routes::askers(before, now, &jobs));
    }
    tasks.extend(lost_siblings(before, now, &tasks));
    let mut old_endpoints = MapEndpoints::of(before);
    let mut new_endpoints = MapEndpoints::of(now);
    let mut update = pb::NetworkMapUpdate::default();
    (update.peers, update.removed_peers) = compare(nodes, |id| peer(before, id), |id| peer(now, id));
    (update.services, update.removed_services) =
        compare(jobs, |id| service(before, id), |id| service(now, id));
    (update.endpoints, update.removed_endpoints) =
        compare(tasks, |id| old_endpoints.get(id), |id| new_endpoints.get(id));
    (update != pb::NetworkMapUpdate::default())
        .then(|| pb::NetworkMapUpdate { revision: now.applied().index.0, ..update })
}

/// What the endpoints of a service depend on besides their tasks and nodes.
#[derive(PartialEq)]
enum EndpointInputs<'a> {
    Unrouted,
    Routed { routes: &'a [HttpRoute], version: JobVersion, status: JobStatus },
}

/// `None` if the job has no service.
fn endpoint_inputs(state: &State, id: u32) -> Option<EndpointInputs<'_>> {
    let job = state.job(JobId(id))?;
    Some(match state.service(job)?.routes.as_slice() {
        [] => EndpointInputs::Unrouted,
        routes => EndpointInputs::Routed { routes, version: job.version, status: job.status },
    })
}

/// The tasks on down nodes that share a job with a `changed` task. They may have become its last known endpoints, or
/// ceased to be.
fn lost_siblings(before: &State, now: &State, changed: &BTreeSet<u64>) -> Vec<u64> {
    let job_of = |id: &u64| Some(now.task(TaskId(*id)).or_else(|| before.task(TaskId(*id)))?.job);
    let jobs: BTreeSet<JobId> = changed.iter().filter_map(job_of).collect();
    let down = now.nodes().filter(|node| node.status == NodeStatus::Down);
    let lost = down.flat_map(|node| now.tasks_on(node.id));
    lost.filter(|task| task.is_live() && jobs.contains(&task.job)).map(|task| task.id.0).collect()
}

/// The entries among `ids` that changed, and those that were removed.
fn compare<K: Ord + Copy, V: PartialEq>(
    ids: BTreeSet<K>,
    mut before: impl FnMut(K) -> Option<V>,
    mut now: impl FnMut(K) -> Option<V>,
) -> (BTreeMap<K, V>, Vec<K>) {
    let mut changed = BTreeMap::new();
    let mut removed = Vec::new();
    for id in ids {
        match (before(id), now(id)) {
            (Some(_), None) => removed.push(id),
            (old, Some(new)) if old.as_ref() != Some(&new) => {
                changed.insert(id, new);
            }
            _ => {}
        }
    }
    (changed, removed)
}
