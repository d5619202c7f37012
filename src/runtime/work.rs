//! A container's spec, with everything else that a runtime needs to run it.

use std::collections::BTreeMap;

use quorate_model::{ContainerSpec, Name, NodeFacts, Port, TaskOptions, Volume, template};
use quorate_wire::agent::Workload;

use crate::fault::Fault;
use crate::sandbox::Sandbox;
use crate::secrets::Delivered;
use crate::unit::Unit;

/// A container to run.
#[derive(Debug, Clone, PartialEq)]
pub struct Work {
    /// Its identity.
    pub unit: Unit,
    /// Its spec. Runtime variables are expanded only for `Runtime::create`.
    pub spec: ContainerSpec,
    /// The job's volumes by name.
    pub volumes: BTreeMap<Name, Volume>,
    /// The job's ports by name.
    pub ports: BTreeMap<Name, Port>,
    /// The options of the whole task.
    pub options: TaskOptions,
    /// The values of its secrets and configs.
    pub secrets: Delivered,
    /// What it shares with the task's other containers.
    pub sandbox: Sandbox,
}

impl Work {
    /// Copies the container that `unit` names out of its task's workload.
    pub fn new(unit: Unit, workload: &Workload) -> Self {
        Self {
            spec: workload.container(&unit.container).unwrap_or_default(),
            unit,
            volumes: workload.volumes(),
            ports: workload.ports(),
            options: workload.spec.options.clone(),
            secrets: Delivered::default(),
            sandbox: Sandbox::of(workload),
        }
    }

    /// A key for a volume that the agent adds to those of the job.
    pub fn unused_volume_key(&self) -> Result<Name, Fault> {
        let mut keys =
            (0..=self.volumes.len()).filter_map(|number| format!("added-{number}").parse::<Name>().ok());
        keys.find(|key| !self.volumes.contains_key(key)).ok_or_else(|| Fault::permanent("too many volumes"))
    }

    /// A copy with the runtime variables expanded and the devices attached for this node.
    ///
    /// # Errors
    /// A permanent fault if a variable has no value or a device is gone.
    pub fn expand(&self, facts: &NodeFacts) -> Result<Self, Fault> {
        let unit = &self.unit;
        let context = template::Context {
            namespace: &unit.namespace,
            job: &unit.job,
            version: unit.version,
            task: unit.task,
            slot: unit.slot,
            node: &unit.owner.node,
            facts,
            ports: &self.ports,
        };
        let spec = template::expand(&self.spec, &context)
            .map_err(|errors| Fault::permanent(format!("cannot expand variables: {errors}")))?;
        Ok(Self { spec: crate::devices::attach(spec, &facts.devices)?, ..self.clone() })
    }
}
