//! What the containers of a task share.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use quorate_base::Timestamp;
use quorate_model::{Name, group};
use quorate_wire::agent::{ImageVolumes, TaskNetwork, Workload};
use quorate_wire::common::NetworkMembership;

use crate::unit::Unit;

/// A task's network, and the container that its other containers belong to. The default is a single container on the
/// runtime's own network.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Sandbox {
    /// The main container, if the task has several.
    pub main: Option<Name>,
    /// The task's networks, if it joins any.
    pub network: Option<TaskNetwork>,
    /// The volumes that every container mounts read-only, if at all.
    pub unwritten: BTreeSet<Name>,
    /// What the task inherits for the `VOLUME`s of its images, if its job keeps them.
    pub image_volumes: Option<ImageVolumes>,
    /// Whether the restart policy runs the task again after a failure, such as a power cut.
    pub may_repeat: bool,
}

/// A running holder: the container that owns a task's network namespace before the task's programs start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    /// Its process on the engine's machine.
    pub pid: u32,
    /// When it started.
    pub since: Timestamp,
}

/// The result of starting a task's holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderState {
    /// Its namespace can be attached.
    Running(Holder),
    /// There is none.
    Missing,
    /// The container could not be its own holder, and was removed unused. Creating it again gives it a separate one.
    Needed,
}

impl Sandbox {
    /// What the containers of this workload share.
    pub fn of(workload: &Workload) -> Self {
        let main = group::main(&workload.spec.containers).filter(|_| workload.spec.containers.len() > 1);
        let mounts = || workload.spec.containers.values().flat_map(|container| &container.mounts);
        let is_written = |volume: &Name| mounts().any(|mount| mount.volume == *volume && !mount.read_only);
        Self {
            main: main.map(|(name, _)| name.clone()),
            network: workload.network.clone(),
            image_volumes: workload.image_volumes.clone(),
            may_repeat: workload.spec.restart.covers(true),
            unwritten: workload.spec.volumes.keys().filter(|volume| !is_written(volume)).cloned().collect(),
        }
    }

    /// The task's address in overlay mode.
    pub fn address(&self) -> Option<Ipv4Addr> {
        self.network.as_ref()?.address.parse().ok()
    }

    /// The stable address of the task's slot, which its containers see instead of [`Self::address`].
    pub fn replica_address(&self) -> Option<Ipv4Addr> {
        self.network.as_ref()?.replica_address.parse().ok()
    }

    /// The replica's own name, if its job gives it one.
    pub fn replica_name(&self) -> Option<&str> {
        Some(self.network.as_ref()?.replica_name.as_str()).filter(|name| !name.is_empty())
    }

    /// The task's networks in bridge mode.
    pub fn bridges(&self) -> &[NetworkMembership] {
        self.network
            .as_ref()
            .filter(|network| network.address.is_empty())
            .map_or(&[], |network| &network.networks)
    }

    /// If the task of `unit` needs a holder or a gate, its main container, after which the holder is named.
    pub fn holder(&self, unit: &Unit) -> Option<Unit> {
        match &self.main {
            Some(main) => Some(unit.sibling(main)),
            None => self.address().map(|_| unit.clone()),
        }
    }

    /// Whether removing a container may leave a network or a tmpfs volume unused.
    pub fn shares_engine_objects(&self) -> bool {
        self.main.is_some() || !self.bridges().is_empty()
    }
}
