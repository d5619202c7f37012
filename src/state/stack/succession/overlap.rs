//! What two jobs of a stack cannot have at the same time.

use quorate_model::{
    Job, JobSpec, JobStatus, Slot, Volume,
    volume::{Request, is_system_path, overlaps},
};

use crate::{
    State,
    network::{claims, handover},
    pb::NetworkClaim,
    volume::locations::mounts::{self, is_written},
};

/// A volume or path that a job mounts.
struct Data {
    /// The name of the volume, or the absolute path.
    name: String,
    is_written: bool,
}

fn data_of(state: &State, spec: &JobSpec) -> Vec<Data> {
    let mut data = Vec::new();
    for (key, volume) in &spec.volumes {
        if let Volume::Named { source, options } = volume {
            let name = Request { key, source, options }.name(spec, Slot(0));
            data.push(Data { name, is_written: is_written(spec, key) });
        }
    }
    let locations = mounts::all(state, spec).into_iter().filter(|one| !is_system_path(&one.location));
    data.extend(locations.map(|one| Data { name: one.location, is_written: one.is_written }));
    data
}

/// The volumes and paths that a job may write.
#[must_use]
pub fn written_data(state: &State, spec: &JobSpec) -> Vec<String> {
    data_of(state, spec).into_iter().filter(|data| data.is_written).map(|data| data.name).collect()
}

/// What `other` mounts of the data that `writer` may write.
fn shared_data(state: &State, writer: &JobSpec, other: &JobSpec) -> Vec<Data> {
    let written = written_data(state, writer);
    let mut mounted = data_of(state, other);
    mounted.retain(|data| written.iter().any(|name| overlaps(name, &data.name)));
    mounted
}

/// The names that a job's containers must have in their engine.
fn container_names(spec: &JobSpec) -> impl Iterator<Item = &str> {
    spec.containers.values().filter_map(|container| container.engine_name())
}

/// Whether a task of `new` could not run beside one of `old`.
pub(super) fn excludes(state: &State, old: &JobSpec, new: &JobSpec) -> bool {
    let shares_host_port = old.host_ports().any(|port| new.host_ports().any(|other| other == port));
    // Such tasks may listen on ports that they do not declare.
    let shares_network = old.shares_node_network() && new.shares_node_network();
    let shares_name = container_names(old).any(|name| container_names(new).any(|other| other == name));
    shares_host_port || shares_network || shares_name || !shared_data(state, old, new).is_empty()
}

/// The deployed spec of the job that `spec` updates, unless that job is stopped or on its way out.
pub(super) fn running_spec<'a>(state: &'a State, spec: &JobSpec) -> Option<&'a JobSpec> {
    let job = state.job_named(&spec.namespace, &spec.name)?;
    let is_running = job.status != JobStatus::Stopped && !state.is_retiring(job);
    job.spec().filter(|_| is_running).map(AsRef::as_ref)
}

/// What a job can get only if another is removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    /// A published port, by its number.
    Port(u16),
    /// A route, by its host and path.
    Route(String),
    /// A volume or path that both would write.
    Data(String),
}

/// What `spec` needs of a job that has left its stack but stays.
#[must_use]
pub fn need_of_orphan(state: &State, orphan: &Job, spec: &JobSpec) -> Option<Need> {
    let old = orphan.spec()?;
    let is_held = |key: String| state.get::<NetworkClaim>(&key).is_some_and(|claim| claim.job == orphan.id.0);
    let is_host_port = |port: &(u16, bool)| old.host_ports().any(|other| other == *port);
    let mut published = spec.ingress_ports().chain(spec.host_ports());
    let port = published.find(|port| is_held(handover::port_key(*port)));
    if let Some((number, _)) = port.or_else(|| spec.ingress_ports().find(is_host_port)) {
        return Some(Need::Port(number));
    }
    if let Some(route) = spec.http_routes().iter().find(|route| is_held(claims::route_key(route))) {
        return Some(Need::Route(format!("{}{}", route.host, route.path)));
    }
    let written_by_both =
        |new: &JobSpec| shared_data(state, old, new).into_iter().find(|data| data.is_written);
    let stored = state.job_named(&spec.namespace, &spec.name).filter(|job| !state.is_retiring(job));
    let was_shared_by_file = stored.and_then(|job| written_by_both(job.spec()?)).is_some();
    let is_writing = orphan.status.wants_tasks() && !old.kind.is_batch();
    written_by_both(spec).filter(|_| is_writing && !was_shared_by_file).map(|data| Need::Data(data.name))
}
