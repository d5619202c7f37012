//! The job of `compose run`.
//!
//! Flags that a Compose file could express become a file that is merged last, so they mean exactly what its keys mean. The
//! converted service then becomes a batch that runs once, and that nothing else can reach.

#[cfg(test)]
mod tests;

use quorate_jobfile::document::{Format, Source};
use quorate_model::options::{HealthOptions, OneOffOptions};
use quorate_model::volume::Request;
use quorate_model::{
    ContainerSpec, ImagePull, JobKind, JobOptions, JobSpec, Name, RestartCondition, Slot, Volume,
    VolumeOptions, group,
};
use serde_json::{Value, json};

use crate::{SERVICE_LABEL, Service, names};

/// The flags of `compose run` that change the service, each in the short syntax of its Compose key.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// Replaces the command, unless it is empty.
    pub command: Vec<String>,
    /// Replaces the entry point, and discards the service's command.
    pub entrypoint: Option<String>,
    /// Further variables.
    pub environment: Vec<String>,
    /// Further container labels.
    pub labels: Vec<String>,
    /// Replaces the user.
    pub user: Option<String>,
    /// Replaces the working directory.
    pub working_dir: Option<String>,
    /// Further mounts.
    pub volumes: Vec<String>,
    /// Replaces the published ports, unless it is empty.
    pub ports: Vec<String>,
    /// Capabilities to add.
    pub cap_add: Vec<String>,
    /// Capabilities to drop.
    pub cap_drop: Vec<String>,
}

impl Overrides {
    /// The file for [`crate::Options::overlay`].
    #[must_use]
    pub fn to_source(&self, service: &str) -> Source {
        // The shell has expanded what the user wanted expanded.
        let literal = |text: &String| Value::from(text.replace('$', "$$"));
        let list = |items: &[String]| items.iter().map(literal).collect::<Value>();
        let mut keys = Vec::new();
        if !self.command.is_empty() || self.entrypoint.is_some() {
            keys.push(format!("command: {}", list(&self.command)));
        }
        for (key, value) in
            [("entrypoint", &self.entrypoint), ("user", &self.user), ("working_dir", &self.working_dir)]
        {
            keys.extend(value.as_ref().map(|value| format!("{key}: {}", literal(value))));
        }
        for (key, items) in [
            ("environment:", &self.environment),
            ("labels:", &self.labels),
            ("volumes:", &self.volumes),
            ("ports: !override", &self.ports),
            ("cap_add:", &self.cap_add),
            ("cap_drop:", &self.cap_drop),
        ] {
            keys.extend((!items.is_empty()).then(|| format!("{key} {}", list(items))));
        }
        let text = format!("services:\n  {}: {{\n    {}\n    }}\n", json!(service), keys.join(",\n    "));
        Source { name: "<flags>".to_owned(), text, format: Format::Yaml }
    }
}

/// How a service is run once.
#[derive(Clone, Debug, Default)]
pub struct OneOff {
    /// The name that the user has chosen for the job.
    pub name: Option<String>,
    /// Makes the job's name unique otherwise.
    pub suffix: String,
    /// Whether it runs without a client.
    pub detach: bool,
    /// Whether the job is purged afterwards.
    pub remove: bool,
    /// Whether the container has a terminal.
    pub tty: bool,
    /// Whether its standard input is open.
    pub stdin: bool,
    /// Whether it publishes the service's ports.
    pub keeps_ports: bool,
    /// Whether the service's names lead to it too.
    pub keeps_aliases: bool,
}

impl OneOff {
    /// The job, and warnings about it. `deployed` is the service's current job, if it has one.
    #[must_use]
    pub fn job(&self, service: &Service, deployed: Option<&JobSpec>) -> (JobSpec, Vec<String>) {
        let original = &service.spec;
        let mut spec = original.clone();
        spec.name = names::slug(
            &self.name.clone().unwrap_or_else(|| format!("{}-run-{}", original.name, self.suffix)),
        );
        spec.labels.remove(SERVICE_LABEL);
        spec.kind = JobKind::Batch { completions: 1, parallelism: 1 };
        spec.restart.condition = RestartCondition::Never;
        spec.reschedule.attempts = Some(0);
        spec.job_options = self.job_options(original);
        if !self.keeps_ports {
            spec.ports.clear();
        }
        if !self.keeps_aliases {
            spec.task_options.networks.iter_mut().for_each(|network| network.aliases.clear());
        }

        // The other containers are services of their own, which are running already.
        let main = group::main(&original.containers).map(|(name, _)| name);
        spec.containers.retain(|name, _| Some(name) == main);
        let mut anonymous_volumes = Vec::new();
        let mut warnings = Vec::new();
        for container in spec.containers.values_mut() {
            self.adapt(container, deployed.and_then(JobSpec::main_container));
            anonymous_volumes = take_anonymous_mounts(service, container);
            spec.volumes.retain(|key, _| container.mounts.iter().any(|mount| mount.volume == *key));
            for request in
                original.volume_requests().filter(|request| has_one_writer(original, deployed, request))
            {
                let Some(volume) = spec.volumes.get_mut(request.key) else { continue };
                let name = request.name(original, Slot(0));
                warnings.push(format!(
                    "volume {name} is mounted read-only, because only its replica may write to it"
                ));
                *volume = Volume::Named {
                    source: name,
                    options: VolumeOptions { external: true, ..Default::default() },
                };
                mount_read_only(container, request.key);
            }
        }
        spec.task_options.one_off = Some(OneOffOptions {
            job: original.name.to_string(),
            attach: !self.detach,
            remove: self.remove && !self.detach,
            anonymous_volumes,
        });
        (spec, warnings)
    }

    /// Only what decides where and when the task runs. Routes, names and backups stay with the service.
    fn job_options(&self, original: &JobSpec) -> JobOptions {
        let options = &original.job_options;
        let mut placement = options.placement.clone();
        if let Some(placement) = &mut placement {
            // It must be where the service's volumes are.
            placement.job_anti_affinities.retain(|rule| rule.job != original.name.as_str());
        }
        JobOptions {
            stack: options.stack.clone(),
            depends_on: options.depends_on.clone(),
            on_node_loss: options.on_node_loss.clone(),
            placement,
            keep_finished: if self.remove && self.detach { "5s".to_owned() } else { String::new() },
            ..JobOptions::default()
        }
    }

    fn adapt(&self, container: &mut ContainerSpec, deployed: Option<&ContainerSpec>) {
        // The tag may have moved since the service was deployed.
        let same_image =
            deployed.filter(|old| old.image == container.image && container.pull != ImagePull::Always);
        container.digest = container.digest.take().or_else(|| same_image?.digest.clone());
        let options = &mut container.options;
        options.tty = self.tty;
        let engine = options.engine.get_or_insert_default();
        engine.stdin_open = self.stdin;
        engine.container_name.clear();
        // Checks and hooks are written for the service's own program.
        options.health = Some(Box::new(HealthOptions { ignore_image: true, ..HealthOptions::default() }));
        options.stop = None;
        options.post_start.clear();
        options.container_labels.insert("com.docker.compose.oneoff".to_owned(), "True".to_owned());
    }
}

/// Removes the mounts of the service's anonymous volumes, and returns their paths. As in Compose, the task gets new ones.
fn take_anonymous_mounts(service: &Service, container: &mut ContainerSpec) -> Vec<String> {
    let anonymous = container.mounts.extract_if(.., |mount| {
        let is_volume = matches!(service.spec.volumes.get(&mount.volume), Some(Volume::Named { .. }));
        is_volume && mount.volume == names::of_path(&format!("{}{}", service.name, mount.target))
    });
    let paths: Vec<String> = anonymous.map(|mount| mount.target).collect();
    container.options.mount_options.retain(|options| !paths.contains(&options.target));
    paths
}

/// Whether a volume belongs to one replica, or is storage that a single instance must have to itself across nodes.
fn has_one_writer(spec: &JobSpec, deployed: Option<&JobSpec>, request: &Request<'_>) -> bool {
    // Only the cluster knows which storage classes are shared.
    let stored =
        deployed.into_iter().flat_map(JobSpec::volume_requests).filter(|old| old.source == request.source);
    let is_shared = stored.chain([*request]).any(|one| !one.options.is_local());
    request.options.per_slot || (spec.single_instance() && is_shared)
}

fn mount_read_only(container: &mut ContainerSpec, volume: &Name) {
    container
        .mounts
        .iter_mut()
        .filter(|mount| mount.volume == *volume)
        .for_each(|mount| mount.read_only = true);
}
