//! The names of containers in the engine.
//!
//! A container is created under its unit's name, which makes creating it idempotent. One with `engine.containerName` takes
//! that name before each run, and is addressed by its ID.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;

use bollard::Docker;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::{
    InspectImageOptions, ListContainersOptionsBuilder, RenameContainerOptionsBuilder,
};
use quorate_base::sync::lock;

use super::create;
use super::fault::{Operation, is_status};
use crate::fault::Fault;
use crate::unit::Unit;
use crate::work::Work;

/// The label with the name that a container's job has chosen.
pub(super) const LABEL: &str = "quorate.name";

/// The IDs of the containers that have a chosen name.
#[derive(Debug, Default)]
pub(super) struct Names(Mutex<BTreeMap<Unit, String>>);

impl Names {
    /// What identifies a container in a call to the engine.
    pub(super) fn of(&self, unit: &Unit) -> String {
        lock(&self.0).get(unit).cloned().unwrap_or_else(|| unit.to_string())
    }

    /// Records a container's ID if its labels show a chosen name. Returns whether they do.
    pub(super) fn learn(&self, id: Option<&str>, labels: Option<&HashMap<String, String>>) -> bool {
        let unit = labels.filter(|labels| labels.contains_key(LABEL)).and_then(create::read_labels);
        let Some((unit, id)) = unit.zip(id) else { return false };
        lock(&self.0).insert(unit, id.to_owned());
        true
    }

    pub(super) fn has_id(&self, unit: &Unit) -> bool {
        lock(&self.0).contains_key(unit)
    }

    pub(super) fn forget(&self, unit: &Unit) {
        lock(&self.0).remove(unit);
    }

    /// Finds a renamed container by its labels, so that [`Self::of`] identifies it again. Returns false if there is none.
    pub(super) async fn recover(&self, engine: &Docker, unit: &Unit) -> Result<bool, Fault> {
        let labels: Vec<String> =
            create::labels(unit).iter().map(|(key, value)| format!("{key}={value}")).collect();
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&HashMap::from([("label", labels)]))
            .build();
        let listed =
            engine.list_containers(Some(options)).await.map_err(|error| Operation::List.fault(&error))?;
        for container in listed {
            let (Some(id), Some(image)) = (container.id, container.image_id) else { continue };
            // `docker commit` copies the labels to an image, whose containers are not the agent's.
            let inherited = engine
                .inspect_image(&image, None::<InspectImageOptions>)
                .await
                .ok()
                .and_then(|image| image.config?.labels);
            if inherited.is_some_and(|labels| create::read_labels(&labels).as_ref() == Some(unit)) {
                continue;
            }
            if !self.learn(Some(&id), container.labels.as_ref()) {
                rename(engine, &id, &unit.to_string()).await?;
                tracing::warn!(%unit, "the container was renamed; restored its name");
            }
            return Ok(true);
        }
        self.forget(unit);
        Ok(false)
    }

    /// Gives a container its chosen name. An earlier task's container, which is kept for its logs, gives the name up.
    pub(super) async fn claim(&self, engine: &Docker, work: &Work) -> Result<(), Fault> {
        let Some(name) = work.spec.engine_name() else { return Ok(()) };
        if let Some(owner) = owner_of(engine, work, name).await? {
            let is_same_job = owner.unit.namespace == work.unit.namespace && owner.unit.job == work.unit.job;
            let is_other_replica = owner.unit.slot != work.unit.slot;
            if owner.unit == work.unit || (is_same_job && is_other_replica && owner.is_running) {
                return Ok(());
            }
            // A predecessor may still run, but its successor would have no later chance to take the name.
            if owner.is_running && !is_same_job {
                return Err(Fault::transient(format!(
                    "another job on this node has the container name {name}"
                )));
            }
            rename(engine, &owner.id, &owner.unit.to_string()).await?;
        }
        rename(engine, &self.of(&work.unit), name).await
    }
}

/// The container of this cluster that has a name.
pub(super) struct NameOwner {
    unit: Unit,
    id: String,
    is_running: bool,
}

/// `None` if the name is free.
///
/// # Errors
/// A permanent fault if a container from outside the cluster has it.
pub(super) async fn owner_of(engine: &Docker, work: &Work, name: &str) -> Result<Option<NameOwner>, Fault> {
    let found = match engine.inspect_container(name, None).await {
        Ok(found) => found,
        Err(error) if is_status(&error, 404) => return Ok(None),
        Err(error) => return Err(Operation::Inspect.fault(&error)),
    };
    // The engine also takes a name such as `db` for the start of an ID.
    if found.name.as_deref().map(|own| own.trim_start_matches('/')) != Some(name) {
        return Ok(None);
    }
    let unit = labels_of(&found).and_then(create::read_labels);
    let Some(unit) = unit.filter(|unit| unit.owner.cluster == work.unit.owner.cluster) else {
        return Err(Fault::permanent(format!(
            "a container outside the cluster has the name {name}: remove or rename it with docker on this node"
        )));
    };
    let is_running = found.state.is_some_and(|state| state.running == Some(true));
    Ok(Some(NameOwner { unit, id: found.id.unwrap_or_default(), is_running }))
}

pub(super) fn labels_of(container: &ContainerInspectResponse) -> Option<&HashMap<String, String>> {
    container.config.as_ref()?.labels.as_ref()
}

pub(super) async fn rename(engine: &Docker, id: &str, name: &str) -> Result<(), Fault> {
    match engine.rename_container(id, RenameContainerOptionsBuilder::new().name(name).build()).await {
        // A concurrent call has given it the name, or the container is gone.
        Err(error) if is_status(&error, 400) || is_status(&error, 404) => Ok(()),
        result => result.map_err(|error| Operation::Inspect.fault(&error)),
    }
}
