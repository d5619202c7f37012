//! Finds, stops and starts the containers of a project that Docker Compose has created.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bollard::models::{
    ContainerInspectResponse, ContainerUpdateBody, HealthStatusEnum, MountPoint, RestartPolicy,
};
use bollard::query_parameters::ListContainersOptionsBuilder;
use quorate_model::stack::CONTAINER_SERVICE_LABEL;
use quorate_model::volume::is_system_path;
use quorate_wire::common::{ComposeContainer, ComposeMount, ComposeProject};

use super::fault::{Operation, is_status};
use super::names::rename;
use super::volumes::{PROJECT_LABEL, fault, unit};
use super::{DockerRuntime, EngineVolume};
use crate::fault::Fault;

const DIRECTORY_LABEL: &str = "com.docker.compose.project.working_dir";
const NUMBER_LABEL: &str = "com.docker.compose.container-number";
const DEPENDENCIES_LABEL: &str = "com.docker.compose.depends_on";
const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";
/// The engine ends a stop by itself, after the container's own grace period.
const STOP_TIMEOUT: Duration = Duration::from_secs(3600);
/// The engine's, for a container that has no stop timeout.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);

/// Whether a project has the name that becomes this stack's.
fn is_named(project: &str, stack: &str) -> bool {
    project.replace('_', "-").trim_matches('-') == stack
}

fn label<'a>(container: &'a ContainerInspectResponse, key: &str) -> &'a str {
    container.config.as_ref().and_then(|config| config.labels.as_ref()?.get(key)).map_or("", String::as_str)
}

fn describe_volume(name: &str, volume: Option<&EngineVolume>) -> ComposeMount {
    let path = volume.and_then(|volume| volume.data.as_ref()).map(|path| path.to_string_lossy().into_owned());
    ComposeMount { volume: name.to_owned(), path: path.unwrap_or_default(), ..ComposeMount::default() }
}

fn describe_mount(mount: &MountPoint, volumes: &BTreeMap<String, EngineVolume>) -> Option<ComposeMount> {
    let source = match &mount.name {
        Some(name) => describe_volume(name, volumes.get(name)),
        None => {
            let path = mount.source.clone().filter(|path| path.starts_with('/') && !is_system_path(path))?;
            ComposeMount { path, ..ComposeMount::default() }
        }
    };
    Some(ComposeMount { target: mount.destination.clone()?, read_only: mount.rw == Some(false), ..source })
}

fn describe(found: &ContainerInspectResponse, volumes: &BTreeMap<String, EngineVolume>) -> ComposeContainer {
    let state = found.state.clone().unwrap_or_default();
    let policy = found.host_config.as_ref().and_then(|host| host.restart_policy.clone()).unwrap_or_default();
    let restart = policy.name.map(|name| name.to_string()).filter(|name| name != "no");
    // Each is SERVICE:CONDITION:RESTART.
    let dependencies = label(found, DEPENDENCIES_LABEL).split(',').filter_map(|one| one.split(':').next());
    let mut mounts: Vec<ComposeMount> =
        found.mounts.iter().flatten().filter_map(|mount| describe_mount(mount, volumes)).collect();
    mounts.sort_by(|one, other| one.target.cmp(&other.target));
    ComposeContainer {
        id: found.id.clone().unwrap_or_default(),
        name: found.name.as_deref().unwrap_or_default().trim_start_matches('/').to_owned(),
        service: label(found, CONTAINER_SERVICE_LABEL).to_owned(),
        number: label(found, NUMBER_LABEL).parse().unwrap_or(1),
        running: state.running == Some(true) || state.restarting == Some(true),
        restart: restart.unwrap_or_default(),
        restart_attempts: policy.maximum_retry_count.and_then(|count| count.try_into().ok()).unwrap_or(0),
        depends_on: dependencies.filter(|service| !service.is_empty()).map(str::to_owned).collect(),
        one_off: label(found, ONE_OFF_LABEL).eq_ignore_ascii_case("true"),
        mounts,
        started: state.started_at.unwrap_or_default(),
        hostname: found.config.as_ref().and_then(|config| config.hostname.clone()).unwrap_or_default(),
    }
}

impl DockerRuntime {
    /// The project that a stack of this name would replace, if the engine has containers or volumes of it.
    pub async fn compose_project(&self, stack: &str) -> Result<Option<ComposeProject>, Fault> {
        let engine = self.engine().await?;
        let filters = HashMap::from([("label", vec![PROJECT_LABEL])]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let listed = engine.list_containers(Some(options)).await;
        let listed = listed.map_err(|error| Operation::List.fault(&error))?;
        let volumes = self.all_volumes().await?;
        let mut project = ComposeProject::default();
        for container in listed.iter().filter(|container| unit(container).is_none()) {
            let name = container.labels.as_ref().and_then(|labels| labels.get(PROJECT_LABEL));
            let Some((name, id)) = name.filter(|name| is_named(name, stack)).zip(container.id.as_ref())
            else {
                continue;
            };
            let found = match engine.inspect_container(id, None).await {
                Err(error) if is_status(&error, 404) => continue,
                found => found.map_err(|error| Operation::Inspect.fault(&error))?,
            };
            // An image that Docker Compose has built passes the project's label on to any container.
            let is_from_compose = !label(&found, ONE_OFF_LABEL).is_empty();
            if is_from_compose {
                project.name.clone_from(name);
                label(&found, DIRECTORY_LABEL).clone_into(&mut project.directory);
                project.containers.push(describe(&found, &volumes));
            }
        }
        project.containers.sort_by(|one, other| one.name.cmp(&other.name));
        for (name, volume) in volumes.iter().filter(|(_, volume)| is_named(&volume.compose_project, stack)) {
            if project.mounts().all(|mount| mount.volume != *name) {
                project.name.clone_from(&volume.compose_project);
                project.unmounted_volumes.push(describe_volume(name, Some(volume)));
            }
        }
        Ok(Some(project).filter(|project| !project.name.is_empty()))
    }

    /// Stops a container as it is configured, so that it does not return with the engine, and gives it `name`.
    pub async fn retire_container(&self, container: &ComposeContainer, name: &str) -> Result<(), Fault> {
        // First, because the policy `always` ignores a stop at the next boot.
        if !container.restart.is_empty() && !self.set_restart(&container.id, "no", 0).await? {
            return Ok(());
        }
        let engine = self.engine().await?.with_timeout(STOP_TIMEOUT);
        match engine.stop_container(&container.id, None).await {
            Err(error) if is_status(&error, 404) => Ok(()),
            Err(error) => Err(fault(&error)),
            Ok(_) if name == container.name => Ok(()),
            Ok(_) => self.ensure_name(&container.id, name).await,
        }
    }

    /// How long a container may take to stop. `None` if it does not run.
    pub async fn grace_if_running(&self, id: &str) -> Result<Option<Duration>, Fault> {
        let found = match self.engine().await?.inspect_container(id, None).await {
            Err(error) if is_status(&error, 404) => return Ok(None),
            found => found.map_err(|error| fault(&error))?,
        };
        let is_running = found.state.and_then(|state| state.running) == Some(true);
        let seconds = found.config.and_then(|config| u64::try_from(config.stop_timeout?).ok());
        Ok(is_running.then(|| seconds.map_or(DEFAULT_GRACE, Duration::from_secs)))
    }

    /// Undoes [`Self::retire_container`]. Returns false if the container no longer exists.
    pub async fn reinstate_container(&self, container: &ComposeContainer) -> Result<bool, Fault> {
        let policy = if container.restart.is_empty() { "no" } else { &container.restart };
        if !self.set_restart(&container.id, policy, container.restart_attempts).await? {
            return Ok(false);
        }
        self.ensure_name(&container.id, &container.name).await?;
        if !container.running {
            return Ok(true);
        }
        self.engine().await?.start_container(&container.id, None).await.map_err(|error| fault(&error))?;
        Ok(true)
    }

    /// Whether a container has a health check that has not given its first verdict.
    pub async fn is_starting(&self, id: &str) -> Result<bool, Fault> {
        let found = self.engine().await?.inspect_container(id, None).await.map_err(|error| fault(&error))?;
        Ok(found.state.and_then(|state| state.health?.status) == Some(HealthStatusEnum::STARTING))
    }

    async fn ensure_name(&self, id: &str, name: &str) -> Result<(), Fault> {
        let engine = self.engine().await?;
        let found = engine.inspect_container(id, None).await.map_err(|error| fault(&error))?;
        let has_name = found.name.as_deref().map(|own| own.trim_start_matches('/')) == Some(name);
        if has_name { Ok(()) } else { rename(&engine, id, name).await }
    }

    /// Returns false if there is no such container.
    async fn set_restart(&self, id: &str, policy: &str, attempts: u32) -> Result<bool, Fault> {
        let restart_policy =
            Some(RestartPolicy { name: policy.parse().ok(), maximum_retry_count: Some(attempts.into()) });
        let update = ContainerUpdateBody { restart_policy, ..ContainerUpdateBody::default() };
        match self.engine().await?.update_container(id, update).await {
            Ok(()) => Ok(true),
            Err(error) if is_status(&error, 404) => Ok(false),
            Err(error) => Err(fault(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_project_is_found_under_the_name_that_its_stack_gets() {
        assert!(is_named("shop", "shop") && is_named("my_shop", "my-shop"));
        assert!(!is_named("shop2", "shop") && !is_named("", "shop"));
    }

    #[test]
    fn a_container_is_described_without_its_system_paths() {
        let found = json!({
            "Id": "1f", "Name": "/shop-web-2",
            "State": {"Running": false, "Restarting": true},
            "HostConfig": {"RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3}},
            "Config": {"Labels": {
                CONTAINER_SERVICE_LABEL: "web", NUMBER_LABEL: "2", ONE_OFF_LABEL: "False",
                DEPENDENCIES_LABEL: "db:service_healthy:false,cache:service_started:true",
            }},
            "Mounts": [
                {"Source": "/var/run/docker.sock", "Destination": "/var/run/docker.sock", "RW": true},
                {"Source": "/srv/shop/site", "Destination": "/site", "RW": false},
                {"Name": "on_nfs", "Source": "/var/lib/docker/volumes/on_nfs/_data", "Destination": "/media", "RW": true},
            ],
        });
        let described = describe(&serde_json::from_value(found).unwrap(), &BTreeMap::new());
        assert!(described.running && !described.one_off);
        assert_eq!((described.name.as_str(), described.number), ("shop-web-2", 2));
        assert_eq!((described.restart.as_str(), described.restart_attempts), ("on-failure", 3));
        assert_eq!(described.depends_on, ["db", "cache"]);
        let mounts: Vec<_> =
            described.mounts.iter().map(|one| (&*one.volume, &*one.path, one.read_only)).collect();
        assert_eq!(mounts, [("on_nfs", "", false), ("", "/srv/shop/site", true)]);
    }
}
