//! Completes an edit of a stack's stored files, which lacks what only the deploying machine had.
//!
//! The stored files are converted too. A service that comes out the same from both keeps its deployed job. Any other is what
//! the edit says, with the deployed uploads, built images and values.

use std::collections::{BTreeMap, BTreeSet};

use quorate_compose::{Build, Data, Diagnostic, Level, Project, Service, Upload};
use quorate_jobfile::document::Problem;
use quorate_model::image::PREFIX;
use quorate_model::options::DataReference;
use quorate_model::{ContainerSpec, ImagePull, JobSpec, Name, Volume};

use crate::service_of;

/// What every error here ends with.
const UP: &str = "or deploy with `quorate compose up`";
/// What the job labels start with in which a source records the inputs of an image.
const BUILD_LABEL: &str = "quorate.build.";

/// What an edit is compared with.
#[derive(Clone, Copy)]
pub struct Baseline<'a> {
    /// The stack's jobs.
    pub deployed: &'a [JobSpec],
    /// The stored files, converted like the edit. Without them, what the edit lacks is matched by its name alone.
    pub stored: Option<&'a Project>,
    /// Whether an earlier release stored them, which left out some variables without a trace.
    pub may_lack_variables: bool,
}

/// Puts what is deployed in the place of what `project` leaves alone or lacks. Returns the jobs that it does not change.
///
/// # Errors
/// What cannot be kept.
pub fn keep_deployed(project: &mut Project, baseline: Baseline<'_>) -> Result<Vec<Name>, Vec<Problem>> {
    let mut problems = baseline.changed_builds(project);
    problems.extend(baseline.changed_uploads(project));
    problems.extend(baseline.keep_data(project));
    let has_unset_variables = project.sources().is_some_and(|sources| !sources.unset.is_empty());
    let mut unchanged = Vec::new();
    let mut services = std::mem::take(&mut project.services);
    for service in &mut services {
        let deployed = baseline.job(&service.spec.name);
        let stored = baseline.stored.and_then(|stored| service_of(stored, service.spec.name.as_str()));
        if let Some((deployed, stored)) = deployed.zip(stored) {
            if stored.spec == service.spec {
                service.spec.clone_from(deployed);
                let gets_data = project.data.iter().any(|data| !data.external && uses(deployed, data));
                unchanged.extend((!gets_data).then(|| deployed.name.clone()));
                continue;
            }
            problems.extend(lost_volume(service, &stored.spec, deployed));
            if baseline.may_lack_variables {
                problems.extend(keep_variables(service, &stored.spec, deployed, has_unset_variables));
            }
        }
        problems.extend(baseline.keep_uploads(project, &mut service.spec));
        problems.extend(baseline.keep_images(project, &mut service.spec));
    }
    project.services = services;
    problems.dedup();
    if problems.is_empty() { Ok(unchanged) } else { Err(problems) }
}

impl<'a> Baseline<'a> {
    fn job(&self, name: &Name) -> Option<&'a JobSpec> {
        self.deployed.iter().find(|spec| spec.name == *name)
    }

    fn changed_builds(&self, project: &Project) -> Vec<Problem> {
        let Some(stored) = self.stored.filter(|_| !project.builds.is_empty()) else { return Vec::new() };
        let before = stored.resolved();
        let after = project.resolved();
        let is_changed = |build: &&Build| {
            let service = build.service.as_str();
            let differs = |key: &str| before["services"][service][key] != after["services"][service][key];
            ["build", "image", "platform"].into_iter().any(differs)
        };
        project.builds.iter().filter(is_changed).map(cannot_build).collect()
    }

    fn changed_uploads(&self, project: &Project) -> Vec<Problem> {
        let is_changed = |upload: &&Upload| {
            let mut stored = self.stored.into_iter().flat_map(|stored| &stored.uploads);
            stored.any(|old| old.source == upload.source && old.decrypts != upload.decrypts)
        };
        let problem = |upload: &Upload| {
            upload
                .origin
                .problem(format!("its files cannot be sent again from here: leave decrypt as it was, {UP}"))
        };
        project.uploads.iter().filter(is_changed).map(problem).collect()
    }

    /// Makes the secrets and configs external that are to stay as they are, so that the request leaves them out.
    fn keep_data(&self, project: &mut Project) -> Vec<Problem> {
        let mut problems = Vec::new();
        for data in project.data.iter_mut().filter(|data| !data.external) {
            let is_it = |old: &Data| {
                (old.kind, &old.name, &old.content, &old.labels)
                    == (data.kind, &data.name, &data.content, &data.labels)
            };
            let is_unchanged = self.stored.is_some_and(|stored| stored.data.iter().any(is_it));
            let is_in_use = self.deployed.iter().any(|spec| uses(spec, data));
            let is_kept_by_name = self.stored.is_none() && is_in_use && data.is_kept();
            let what = format!("{} {}", data.kind, data.name);
            if is_kept_by_name {
                let problem = data.origin.problem(format!("{what} keeps its deployed value"));
                let key = String::new();
                project.diagnostics.push(Diagnostic {
                    level: Level::Warning,
                    key,
                    problem,
                    is_repeated: false,
                });
            }
            if is_kept_by_name || (is_unchanged && (is_in_use || data.is_kept())) {
                data.external = true;
                data.content = None;
            } else if data.is_kept() {
                problems.push(data.origin.problem(format!(
                    "{what} is new or has changed, and needs a value that is not stored: add its file or variable in \
                     plain text, {UP}"
                )));
            }
        }
        problems
    }

    /// Makes a job refer to the deployed upload of each path that it mounts: its own, or else another job's.
    fn keep_uploads(&self, project: &Project, spec: &mut JobSpec) -> Vec<Problem> {
        let jobs = self.job(&spec.name).into_iter().chain(self.deployed);
        let containers: Vec<&ContainerSpec> =
            jobs.flat_map(|job| job.containers.values()).map(AsRef::as_ref).collect();
        let mut problems = Vec::new();
        for upload in &project.uploads {
            let found = containers.iter().find_map(|container| {
                let mut mounted =
                    container.options.mount_options.iter().filter_map(|mount| mount.files.as_ref());
                let files = mounted.find(|files| files.source == upload.source)?;
                Some((files, container.options.secrets.iter().find(|secret| secret.name == files.secret)))
            });
            for options in spec.containers.values_mut().map(|container| &mut container.options) {
                let mounted = options.mount_options.iter_mut().filter_map(|mount| mount.files.as_mut());
                let mut mounted = mounted.filter(|files| files.source == upload.source).peekable();
                if mounted.peek().is_none() {
                    continue;
                }
                let Some((deployed, sealed)) = found else {
                    let source = &upload.source;
                    let remedy = format!("use a named volume, a config or a path of the node, {UP}");
                    let message = format!("{source} is not deployed, and cannot be sent from here: {remedy}");
                    problems.push(upload.origin.problem(message));
                    continue;
                };
                for files in mounted {
                    files.version.clone_from(&deployed.version);
                    files.size = deployed.size;
                    files.secret.clone_from(&deployed.secret);
                }
                options.secrets.extend(sealed.cloned());
            }
        }
        problems
    }

    /// Makes a job refer to the deployed result of each build whose image it names.
    fn keep_images(&self, project: &Project, spec: &mut JobSpec) -> Vec<Problem> {
        let mut problems = Vec::new();
        for container in spec.containers.values_mut() {
            let is_named =
                |tag: &String| container.image.as_deref().is_some_and(|image| is_same_tag(image, tag));
            let builds_it = |build: &&Build| build.tags.iter().chain([&build.image]).any(is_named);
            let Some(build) = project.builds.iter().rfind(builds_it) else { continue };
            let built =
                self.job(&build.job).and_then(|job| job.containers.get(&build.container)?.image.as_ref());
            match built {
                Some(image) if image.starts_with(PREFIX) => {
                    container.image = Some(image.clone());
                    container.pull = ImagePull::Never;
                }
                // `--no-build` has left it to the nodes to pull it.
                Some(image) if *image == build.image => {}
                _ => problems.push(cannot_build(build)),
            }
        }
        let labels = self.job(&spec.name).into_iter().flat_map(|job| job.labels.clone());
        spec.labels.extend(labels.filter(|(key, _)| key.starts_with(BUILD_LABEL)));
        problems
    }
}

fn cannot_build(build: &Build) -> Problem {
    build.origin.problem(format!(
        "the image is new or has changed, and cannot be built here: remove the build to use a published image, {UP}"
    ))
}

fn is_same_tag(one: &str, other: &str) -> bool {
    one.trim_end_matches(":latest") == other.trim_end_matches(":latest")
}

fn uses(spec: &JobSpec, data: &Data) -> bool {
    let mut references = spec.containers.values().flat_map(|container| container.references());
    references.any(|one| one.kind == data.kind && one.name() == data.name)
}

/// An error if the job has data that the stored files do not account for. The edit would drop it unasked.
fn lost_volume(edited: &Service, stored: &JobSpec, deployed: &JobSpec) -> Option<Problem> {
    fn places(spec: &JobSpec) -> BTreeSet<&String> {
        let places = spec.volumes.values().filter_map(|volume| match volume {
            Volume::Bind { source } | Volume::Named { source, .. } => Some(source),
            Volume::Tmpfs { .. } => None,
        });
        places.collect()
    }
    let known = &places(stored) | &places(&edited.spec);
    let lost = places(deployed).into_iter().find(|place| !known.contains(place))?;
    let message =
        format!("the deployed service mounts {lost}, which these files do not give it: mount it, {UP}");
    Some(edited.problem("name", &message))
}

/// How a container gets a variable.
#[derive(Clone, PartialEq)]
enum Setting<'a> {
    Plain(&'a String),
    Secret(&'a DataReference),
}

fn environment(container: &ContainerSpec) -> BTreeMap<&String, Setting<'_>> {
    let plain = container.env.iter().map(|(name, value)| (name, Setting::Plain(value)));
    let secrets = container.options.secrets.iter().filter(|secret| !secret.env.is_empty());
    plain.chain(secrets.map(|secret| (&secret.env, Setting::Secret(secret)))).collect()
}

/// Keeps the deployed variables that the stored files do not give, unless the edit changes them.
fn keep_variables(
    edited: &mut Service,
    stored: &JobSpec,
    deployed: &JobSpec,
    has_unset_variables: bool,
) -> Vec<Problem> {
    let mut at_risk = Vec::new();
    for (name, container) in &mut edited.spec.containers {
        let Some((stored, deployed)) = stored.containers.get(name).zip(deployed.containers.get(name)) else {
            continue;
        };
        let before = environment(stored);
        for (variable, setting) in environment(deployed) {
            if before.get(variable) == Some(&setting) {
                continue;
            }
            let now = environment(container).remove(variable);
            if now.as_ref() != before.get(variable) {
                at_risk.extend((now.is_some() && has_unset_variables).then_some(variable));
                continue;
            }
            container.env.remove(variable);
            container.options.secrets.retain(|secret| secret.env != *variable);
            if let Some(engine) = &mut container.options.engine {
                engine.unset_env.retain(|unset| unset != variable);
            }
            match setting {
                Setting::Plain(value) => drop(container.env.insert(variable.clone(), value.clone())),
                Setting::Secret(secret) => container.options.secrets.push(secret.clone()),
            }
        }
    }
    let problem = |variable: &String| {
        let why = "its deployed value has a part that is not stored, and some variables are not set";
        edited.problem(
            &format!("env.{variable}"),
            &format!("{variable} cannot be changed: {why}; enter them, {UP}"),
        )
    };
    at_risk.into_iter().map(problem).collect()
}
