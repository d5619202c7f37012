//! The spec fields defined in `options.proto`.
//!
//! The generated messages are the model's own types. This module walks their JSON form with the field definitions, so it
//! has no code for individual fields, apart from the rules in `check` that relate several of them.

pub(crate) mod check;
mod engine;
pub mod format;
#[cfg(test)]
mod tests;

pub use quorate_proto::{
    common::{
        BackupOptions, ContainerOptions, DataReference, Dependency, DeviceClaim, DnsOptions, EngineOptions,
        FilesOptions, GrpcProbe, HealthOptions, Hook, HttpProbe, ImagePullOptions, JobAffinity, JobOptions,
        LogOptions, MigrateOptions, MountOptions, NetworkOptions, NetworkReference, NodeAffinity,
        NodeLossOptions, OneOffOptions, PlacementOptions, PortOptions, Probe, PublishOptions,
        RetentionOptions, RollbackOptions, Route, RouteRule, RouteTls, SecurityOptions, ServiceOptions,
        Spread, StandbyOptions, StopOptions, TaskOptions, TcpProbe, UpdateOptions, VolumeOptions,
    },
    fields::{Field, Format, Kind, Options},
};
use serde_json::Value;

use crate::{ClusterVersion, Constraint, JobSpec, Limits, RuntimeKind, Volume, explain::abbreviate};

/// A field that a spec sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetField {
    /// Its path in a job file, such as `containers.app.security.capAdd`.
    pub path: String,
    /// Its definition; never a group.
    pub field: &'static Field,
    /// Its value in the API's JSON form; null for a required field that is missing.
    pub value: Value,
}

/// The options for an outgoing message. Empty ones are left out, so that a spec without them keeps its released encoding.
#[must_use]
pub fn if_set<T: Options>(options: &T) -> Option<T> {
    (*options != T::default()).then(|| options.clone())
}

/// The JSON form; `None` if nothing is set. No [`Kind`] can fail to serialize.
fn json<T: Options>(options: &T) -> Option<Value> {
    if *options == T::default() { None } else { serde_json::to_value(options).ok() }
}

/// The fields that `options` sets, with `prefix` before their paths.
pub fn set_fields<T: Options>(prefix: &str, options: &T) -> Vec<SetField> {
    let mut out = Vec::new();
    if let Some(group) = json(options) {
        collect(prefix, T::FIELDS, group, &mut out);
    }
    out
}

fn collect(prefix: &str, fields: &'static [Field], mut group: Value, out: &mut Vec<SetField>) {
    for field in fields {
        let value = group.get_mut(field.name).map(Value::take);
        let Some(value) = value.or(field.required.then_some(Value::Null)) else { continue };
        let path = format!("{prefix}{}", field.name);
        match field.kind {
            Kind::Group(fields) => collect(&format!("{path}."), fields, value, out),
            _ => out.push(SetField { path, field, value }),
        }
    }
}

/// Edits every string, list item and map value, and drops the groups that end up empty.
pub(crate) fn edit_strings<T: Options>(options: &mut T, mut edit: impl FnMut(&Field, &mut String)) {
    fn edit_group(fields: &[Field], group: &mut Value, edit: &mut dyn FnMut(&Field, &mut String)) {
        let Value::Object(group) = group else { return };
        for field in fields {
            if let Some(value) = group.get_mut(field.name) {
                edit_value(field, value, edit);
            }
        }
        group.retain(|_, value| value != "" && value.as_object().is_none_or(|inner| !inner.is_empty()));
    }
    fn edit_value(field: &Field, value: &mut Value, edit: &mut dyn FnMut(&Field, &mut String)) {
        match (&field.kind, value) {
            (Kind::Group(fields), group) => edit_group(fields, group, edit),
            (Kind::Records(fields), item @ Value::Object(_)) => edit_group(fields, item, edit),
            (Kind::String | Kind::List | Kind::Map, Value::String(text)) => edit(field, text),
            (_, Value::Array(items)) => items.iter_mut().for_each(|item| edit_value(field, item, edit)),
            (_, Value::Object(entries)) => {
                entries.values_mut().for_each(|item| edit_value(field, item, edit));
            }
            _ => {}
        }
    }
    let Some(mut group) = json(options) else { return };
    edit_group(T::FIELDS, &mut group, &mut edit);
    // Only strings changed, so the value still has the message's shape.
    if let Ok(edited) = serde_json::from_value(group) {
        *options = edited;
    }
}

pub(crate) fn normalize<T: Options>(options: &mut T) {
    edit_strings(options, |field, text| {
        if let Ok(canonical) = format::canonical(field.format, text) {
            *text = canonical;
        }
        if field.default_choice == Some(text.as_str()) {
            text.clear();
        }
    });
}

impl JobSpec {
    /// Gives the options their canonical form, so that two spellings of one spec are equal and replace no task.
    /// Invalid values stay for [`Self::validate`] to report.
    pub fn normalize(&mut self) {
        normalize(&mut self.job_options);
        normalize(&mut self.task_options);
        crate::network::sort(&mut self.task_options.networks);
        for container in self.containers.values_mut() {
            crate::device::normalize(&mut container.options);
            normalize(&mut container.options);
        }
        for port in self.ports.values_mut() {
            port.normalize_mode();
            normalize(&mut port.options);
            if port.options.count == 1 {
                port.options.count = 0;
            }
        }
        for volume in self.volumes.values_mut() {
            if let Volume::Named { options, .. } = volume {
                normalize(options);
            }
        }
    }

    /// Every field of `options.proto` that the spec sets.
    #[must_use]
    pub fn set_fields(&self) -> Vec<SetField> {
        [set_fields("", &self.job_options), self.task_fields()].concat()
    }

    fn task_fields(&self) -> Vec<SetField> {
        let mut out = set_fields("", &self.task_options);
        for (name, container) in &self.containers {
            out.extend(set_fields(&format!("containers.{name}."), &container.options));
        }
        for (name, port) in &self.ports {
            out.extend(set_fields(&format!("ports.{name}."), &port.options));
        }
        for (name, volume) in &self.volumes {
            if let Volume::Named { options, .. } = volume {
                out.extend(set_fields(&format!("volumes.{name}."), options));
            }
        }
        out
    }

    /// The version that the cluster must have to store the spec, which is at least the floor. Does not allocate.
    #[must_use]
    pub fn required_version(&self) -> ClusterVersion {
        self.agent_version()
            .max(ClusterVersion(self.job_options.required_version()))
            .max(ClusterVersion::FLOOR)
    }

    /// Whether it uses only what release 0.1.0 had.
    fn is_basic(&self) -> bool {
        self.agent_version() == ClusterVersion::V1
            && self.job_options.required_version() == ClusterVersion::V1.0
            && !self.kind.is_global()
            && self.placement.constraints.iter().all(Constraint::is_stored_as_fields)
    }

    /// Whether a task must stop when its agent loses its lease. Agents need no other job option.
    #[must_use]
    pub fn single_instance(&self) -> bool {
        self.job_options.on_node_loss.as_ref().is_some_and(|policy| policy.single_instance)
            || self.has_roaming_volume()
    }

    fn limits_a_process(&self) -> bool {
        self.containers
            .values()
            .any(|one| one.runtime == RuntimeKind::Process && one.limit != Limits::default())
    }

    /// The version that a task's agent must support. The state machine assigns tasks by it, also when it replays old
    /// entries, so it can be below the floor. Does not allocate.
    #[must_use]
    pub fn agent_version(&self) -> ClusterVersion {
        let implied = if self.survives_node_loss() {
            ClusterVersion::V4
        } else if self.single_instance() || self.limits_a_process() {
            ClusterVersion::V2
        } else {
            ClusterVersion::V1
        };
        let task = self.task_options.required_version().max(implied.0);
        let containers = self.containers.values().map(|container| container.options.required_version());
        let ports = self.ports.values().map(|port| port.options.required_version());
        let volumes = self.volumes.values().filter_map(|volume| match volume {
            Volume::Named { options, .. } => Some(options.required_version()),
            Volume::Bind { .. } | Volume::Tmpfs { .. } => None,
        });
        ClusterVersion(containers.chain(ports).chain(volumes).fold(task, u32::max))
    }

    /// The fields that raise [`Self::required_version`] above the floor, as a short list for messages.
    #[must_use]
    pub fn newest_fields(&self) -> String {
        introduced_in(self.required_version(), || self.set_fields())
    }

    /// The fields that raise [`Self::agent_version`] above the floor, as a short list for messages.
    #[must_use]
    pub fn newest_agent_fields(&self) -> String {
        introduced_in(self.agent_version(), || self.task_fields())
    }

    /// `host`, `none`, or empty for the default.
    pub(crate) fn network_mode(&self) -> &str {
        self.task_options.network.as_ref().map_or("", |network| &network.mode)
    }
}

fn introduced_in(version: ClusterVersion, fields: impl FnOnce() -> Vec<SetField>) -> String {
    if version <= ClusterVersion::FLOOR {
        return String::new();
    }
    let newest = fields().into_iter().filter(|set| set.field.since == version.0).map(|set| set.path);
    abbreviate(&newest.collect::<Vec<_>>())
}
