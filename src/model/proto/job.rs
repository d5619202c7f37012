//! Job specs. Unset fields get the same defaults as in job files.

use quorate_proto::{
    agent::TaskSpec,
    api::{self as pb, job_spec::Kind},
};

use super::{by_text, choice, container::reschedule, containers, ports, restart, volumes};
use crate::{
    Constraint, InvalidList, JobKind, JobSpec, Name, Placement, RestartCondition, Strategy, job::MAX_ITEMS,
    options,
};

const DEFAULT_PRIORITY: u8 = 50;

impl TryFrom<pb::JobSpec> for JobSpec {
    type Error = InvalidList;

    /// Converts; the rules of the model are checked by [`JobSpec::validate`].
    fn try_from(value: pb::JobSpec) -> Result<Self, InvalidList> {
        let mut out = InvalidList::default();
        let namespace = match value.namespace.as_str() {
            "" => Some(Name::default_namespace()),
            text => name("namespace", text, &mut out),
        };
        let job_name = name("name", &value.name, &mut out);
        let kind = match value.kind {
            None => JobKind::Service { replicas: 1 },
            Some(Kind::Global(_)) => JobKind::Global,
            Some(Kind::GlobalBatch(_)) => JobKind::GlobalBatch,
            Some(Kind::Service(pb::ServiceSpec { replicas })) => JobKind::Service { replicas },
            Some(Kind::Batch(pb::BatchSpec { completions, parallelism })) => {
                let completions = completions.max(1);
                JobKind::Batch {
                    completions,
                    parallelism: if parallelism == 0 { completions } else { parallelism },
                }
            }
        };
        let priority = match u8::try_from(value.priority) {
            Ok(0) => DEFAULT_PRIORITY,
            Ok(priority) => priority,
            Err(_) => {
                out.push("priority", format!("{} is out of range: 1 to 100", value.priority));
                DEFAULT_PRIORITY
            }
        };
        let placement = placement(value.placement.unwrap_or_default(), &mut out);
        let unspecified = match kind {
            JobKind::Batch { .. } | JobKind::GlobalBatch => RestartCondition::OnFailure,
            JobKind::Service { .. } | JobKind::Global => RestartCondition::Any,
        };
        let restart = restart(value.restart, unspecified, &mut out);
        let reschedule = reschedule(value.reschedule, &mut out);
        let ports = ports(value.ports, &mut out);
        let volumes = volumes(value.volumes, &mut out);
        let containers = containers(value.containers, &mut out);
        let (Some(namespace), Some(name), []) = (namespace, job_name, out.0.as_slice()) else {
            return Err(out);
        };
        let mut spec = Self {
            namespace,
            name,
            kind,
            priority,
            labels: value.labels,
            placement,
            restart,
            reschedule,
            ports,
            volumes,
            containers,
            task_options: value.task_options.unwrap_or_default(),
            job_options: value.job_options.unwrap_or_default(),
        };
        spec.normalize();
        Ok(spec)
    }
}

fn name(path: &str, text: &str, out: &mut InvalidList) -> Option<Name> {
    Name::parse(path, text).map_err(|invalid| out.0.push(invalid)).ok()
}

fn placement(value: pb::Placement, out: &mut InvalidList) -> Placement {
    // Counted before parsing, because each may compile a regular expression.
    let count = value.constraints.len();
    if count > MAX_ITEMS {
        out.push("placement.constraints", format!("too many entries: {count}, at most {MAX_ITEMS}"));
        return Placement::default();
    }
    let mut constraints = Vec::with_capacity(count);
    for (i, text) in value.constraints.iter().enumerate() {
        match Constraint::parse(&format!("placement.constraints[{i}]"), text) {
            Ok(constraint) => constraints.push(constraint),
            Err(invalid) => out.0.push(invalid),
        }
    }
    let strategy = match choice("placement.strategy", value.strategy, out) {
        pb::PlacementStrategy::Unspecified => None,
        pb::PlacementStrategy::Spread => Some(Strategy::Spread),
        pb::PlacementStrategy::Binpack => Some(Strategy::Binpack),
    };
    Placement { constraints, max_per_node: value.max_per_node, strategy }
}

impl From<&JobSpec> for pb::JobSpec {
    fn from(value: &JobSpec) -> Self {
        let kind = match value.kind {
            JobKind::Service { replicas } => Kind::Service(pb::ServiceSpec { replicas }),
            JobKind::Global => Kind::Global(pb::GlobalSpec {}),
            JobKind::GlobalBatch => Kind::GlobalBatch(pb::GlobalBatchSpec {}),
            JobKind::Batch { completions, parallelism } => {
                Kind::Batch(pb::BatchSpec { completions, parallelism })
            }
        };
        let strategy = match value.placement.strategy {
            None => pb::PlacementStrategy::Unspecified,
            Some(Strategy::Spread) => pb::PlacementStrategy::Spread,
            Some(Strategy::Binpack) => pb::PlacementStrategy::Binpack,
        };
        Self {
            namespace: value.namespace.as_str().to_owned(),
            name: value.name.as_str().to_owned(),
            kind: Some(kind),
            priority: value.priority.into(),
            labels: value.labels.clone(),
            placement: Some(pb::Placement {
                constraints: value.placement.constraints.iter().map(ToString::to_string).collect(),
                max_per_node: value.placement.max_per_node,
                strategy: strategy.into(),
            }),
            restart: Some((&value.restart).into()),
            reschedule: Some((&value.reschedule).into()),
            ports: by_text(&value.ports),
            volumes: by_text(&value.volumes),
            containers: by_text(&value.containers),
            task_options: options::if_set(&value.task_options),
            job_options: options::if_set(&value.job_options),
        }
    }
}

impl From<&JobSpec> for TaskSpec {
    fn from(value: &JobSpec) -> Self {
        Self {
            containers: by_text(&value.containers),
            volumes: by_text(&value.volumes),
            ports: by_text(&value.ports),
            restart: Some((&value.restart).into()),
            options: options::if_set(&value.task_options),
            single_instance: value.single_instance(),
            network: None,
            image_volumes: None,
            awaited_ports: None,
            hostname: String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_constraints_are_refused_without_being_parsed() {
        let mut out = InvalidList::default();
        let constraints = vec!["invalid".to_owned(); MAX_ITEMS + 1];
        placement(pb::Placement { constraints, ..pb::Placement::default() }, &mut out);
        assert_eq!(out.to_string(), "placement.constraints: too many entries: 257, at most 256");
    }
}
