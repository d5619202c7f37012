//! A task's spec in an agent's memory: one copy per job version, and what each task has of its own.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{
    ContainerSpec, InvalidList, Name, Port, RestartCondition, RestartPolicy, TaskOptions, Volume, group,
    options,
    proto::{by_text, containers, ports, restart, volumes},
};

use crate::generated::agent as pb;

/// The part of a job's specification that an agent needs.
#[derive(Debug, Clone, PartialEq)]
pub struct SharedSpec {
    /// Containers by name. See [`Workload::container`].
    pub containers: BTreeMap<Name, Box<ContainerSpec>>,
    /// Volumes by name. See [`Workload::volumes`].
    pub volumes: BTreeMap<Name, Volume>,
    /// Ports by name. See [`Workload::ports`].
    pub ports: BTreeMap<Name, Port>,
    /// Restarts in place.
    pub restart: RestartPolicy,
    /// Settings of the task as a whole.
    pub options: TaskOptions,
    /// Whether the task must stop when the agent's lease lapses.
    pub single_instance: bool,
}

impl SharedSpec {
    /// See [`quorate_model::JobSpec::shares_node_network`].
    #[must_use]
    pub fn shares_node_network(&self) -> bool {
        self.options.network.as_ref().is_some_and(|network| network.mode == "host")
            || self
                .containers
                .values()
                .any(|container| container.runtime == quorate_model::RuntimeKind::Process)
    }
}

/// What one task runs.
#[derive(Debug, Clone, PartialEq)]
pub struct Workload {
    /// What it has in common with the other tasks of its job version.
    pub spec: Arc<SharedSpec>,
    /// How the task is connected; `None` if it joins no network. If it shares the node's, this is empty when the overlay's
    /// map lists the task, and `None` otherwise.
    pub network: Option<pb::TaskNetwork>,
    /// What it inherits for the `VOLUME`s of its images; `None` if its job does not keep them.
    pub image_volumes: Option<pb::ImageVolumes>,
    /// The ports that its readiness depends on.
    pub awaited_ports: Option<Box<pb::AwaitedPorts>>,
    hostname: String,
    devices: Vec<pb::DeviceVariable>,
    volume_sources: BTreeMap<String, String>,
    ports: BTreeMap<Name, Port>,
}

impl Workload {
    /// One task of `spec`.
    ///
    /// # Errors
    /// A port is malformed.
    pub fn new(spec: Arc<SharedSpec>, bindings: pb::TaskBindings) -> Result<Self, InvalidList> {
        let mut out = InvalidList::default();
        let workload = Self {
            spec,
            network: bindings.network,
            image_volumes: bindings.image_volumes,
            awaited_ports: bindings.awaited_ports.map(Box::new),
            hostname: bindings.hostname,
            devices: bindings.devices,
            volume_sources: bindings.volume_sources,
            ports: ports(bindings.ports, &mut out),
        };
        out.into_result().map(|()| workload)
    }

    /// What the task has of its own.
    #[must_use]
    pub fn bindings(&self) -> pb::TaskBindings {
        pb::TaskBindings {
            devices: self.devices.clone(),
            volume_sources: self.volume_sources.clone(),
            ports: by_text(&self.ports),
            network: self.network.clone(),
            image_volumes: self.image_volumes.clone(),
            awaited_ports: self.awaited_ports.as_deref().cloned(),
            hostname: self.hostname.clone(),
        }
    }

    /// A copy of a container, with the task's devices and host name.
    #[must_use]
    pub fn container(&self, name: &Name) -> Option<ContainerSpec> {
        let mut container = (**self.spec.containers.get(name)?).clone();
        let own = self.devices.iter().filter(|variable| variable.container == name.as_str());
        container.env.extend(own.map(|variable| (variable.name.clone(), variable.value.clone())));
        let is_main = group::main(&self.spec.containers).is_some_and(|(main, _)| main == name);
        if is_main && container.options.hostname.is_empty() {
            container.options.hostname.clone_from(&self.hostname);
        }
        Some(container)
    }

    /// A copy of the volumes, with the engine's names of the task's cluster volumes.
    #[must_use]
    pub fn volumes(&self) -> BTreeMap<Name, Volume> {
        let mut volumes = self.spec.volumes.clone();
        for (key, engine_name) in &self.volume_sources {
            if let Some(Volume::Named { source, .. }) = volumes.get_mut(key.as_str()) {
                source.clone_from(engine_name);
            }
        }
        volumes
    }

    /// A copy of the ports, as the runtime must publish them.
    #[must_use]
    pub fn ports(&self) -> BTreeMap<Name, Port> {
        self.spec.ports.clone().into_iter().chain(self.ports.clone()).collect()
    }
}

impl TryFrom<pb::TaskSpec> for SharedSpec {
    type Error = InvalidList;

    fn try_from(value: pb::TaskSpec) -> Result<Self, InvalidList> {
        let mut out = InvalidList::default();
        let spec = Self {
            containers: containers(value.containers, &mut out),
            volumes: volumes(value.volumes, &mut out),
            ports: ports(value.ports, &mut out),
            restart: restart(value.restart, RestartCondition::Any, &mut out),
            options: value.options.unwrap_or_default(),
            single_instance: value.single_instance,
        };
        out.into_result().map(|()| spec)
    }
}

impl From<&SharedSpec> for pb::TaskSpec {
    fn from(value: &SharedSpec) -> Self {
        Self {
            containers: by_text(&value.containers),
            volumes: by_text(&value.volumes),
            ports: by_text(&value.ports),
            restart: Some((&value.restart).into()),
            options: options::if_set(&value.options),
            single_instance: value.single_instance,
            network: None,
            image_volumes: None,
            awaited_ports: None,
            hostname: String::new(),
        }
    }
}

impl TryFrom<pb::TaskSpec> for Workload {
    type Error = InvalidList;

    fn try_from(mut value: pb::TaskSpec) -> Result<Self, InvalidList> {
        let bindings = pb::TaskBindings {
            network: value.network.take(),
            image_volumes: value.image_volumes.take(),
            awaited_ports: value.awaited_ports.take(),
            hostname: std::mem::take(&mut value.hostname),
            ..pb::TaskBindings::default()
        };
        Self::new(Arc::new(value.try_into()?), bindings)
    }
}

impl From<&Workload> for pb::TaskSpec {
    fn from(value: &Workload) -> Self {
        let mut spec = Self::from(&*value.spec);
        super::assignment::bind(&mut spec, value.bindings());
        spec
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_spec_with_bindings_equals_the_whole_spec() {
        let name = |text: &str| text.parse::<Name>().unwrap();
        let env = [("GPUS".to_owned(), "mine".to_owned())].into();
        let container =
            Box::new(ContainerSpec { image: Some("web:1".to_owned()), env, ..Default::default() });
        let port = |host| Port { container: 80, host, udp: false, options: Default::default() };
        let shared = SharedSpec {
            containers: [(name("main"), container.clone()), (name("side"), container)].into(),
            volumes: [(
                name("data"),
                Volume::Named { source: "data".to_owned(), options: Default::default() },
            )]
            .into(),
            ports: [(name("http"), port(None)), (name("admin"), port(None))].into(),
            restart: RestartPolicy::default(),
            options: TaskOptions::default(),
            single_instance: false,
        };
        let bindings = pb::TaskBindings {
            devices: vec![pb::DeviceVariable {
                container: "main".into(),
                name: "GPUS".into(),
                value: "0,1".into(),
            }],
            volume_sources: [("data".to_owned(), "shop_data.1".to_owned())].into(),
            ports: [("http".to_owned(), (&port(Some(30_000))).into())].into(),
            network: Some(pb::TaskNetwork { address: "10.210.0.2".to_owned(), ..Default::default() }),
            image_volumes: None,
            awaited_ports: None,
            hostname: String::new(),
        };
        let bound = Workload::new(Arc::new(shared), bindings).unwrap();
        let whole = Workload::try_from(pb::TaskSpec::from(&bound)).unwrap();
        assert_eq!(whole.spec.containers["main"].env["GPUS"], "0,1");
        for (name, container) in &whole.spec.containers {
            assert_eq!(bound.container(name).as_ref(), Some(&**container));
        }
        assert_ne!(bound.volumes(), bound.spec.volumes);
        assert_eq!(bound.volumes(), whole.spec.volumes);
        assert_eq!(bound.ports()["http"].host, Some(30_000));
        assert_eq!(bound.ports(), whole.spec.ports);
        assert_eq!(bound.network, whole.network);
    }
}
