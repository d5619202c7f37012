//! The paths of a project that hold data instead of project files. Their volumes are filled once, and never from the managers.

use std::collections::BTreeSet;

use quorate_compose::{Project, SOURCE_LABEL, Upload};
use quorate_model::stack::{DATA_LABEL, STACK_LABEL};
use quorate_model::{JobSpec, Volume, VolumeOptions};
use quorate_wire::api::{self, CreateVolumeRequest, FileLocation, PlanStackResponse};
use quorate_wire::status::Reason;

use super::deployed::Deployed;
use super::files::cache_dir;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::display::Display;
use crate::cli::wait::has_reason;
use crate::commands::job::warn;
use crate::project_files::data::{is_too_large, take_news};
use crate::render::words::printable;
use crate::transfer;

/// Paths as the project names them, such as `./uploads`.
#[derive(Debug, Default)]
pub(super) struct DataDirectories {
    pub(super) all: BTreeSet<String>,
    /// Those that are too large for project files on this machine.
    large: BTreeSet<String>,
    /// Those whose volumes this command fills.
    pub(super) new: BTreeSet<String>,
}

/// The cluster volume behind each mount of a path. `None` stands for a mount without one.
fn volumes_of<'a>(
    spec: &'a JobSpec,
    source: &'a str,
) -> impl Iterator<Item = Option<(&'a str, &'a VolumeOptions)>> {
    spec.containers.values().flat_map(move |container| {
        let options = container.options.mount_options.iter();
        let of_source =
            options.filter(move |one| one.files.as_ref().is_some_and(|files| files.source == source));
        of_source.map(move |options| {
            let mount = container.mounts.iter().find(|mount| mount.target == options.target)?;
            match spec.volumes.get(&mount.volume)? {
                Volume::Named { source, options } if options.is_managed() => Some((source.as_str(), options)),
                _ => None,
            }
        })
    })
}

fn is_deployed(deployed: &Deployed, source: &str) -> bool {
    deployed.0.iter().any(|spec| volumes_of(spec, source).flatten().next().is_some())
}

/// A job that mounts the path, and the path's volume.
fn user_of<'a>(project: &'a Project, source: &'a str) -> Option<(&'a JobSpec, &'a str, &'a VolumeOptions)> {
    project.services.iter().find_map(|service| {
        let (name, options) = volumes_of(&service.spec, source).flatten().next()?;
        Some((&service.spec, name, options))
    })
}

/// Whether a path is about to be copied into a volume for the first time.
pub(super) fn is_first_copy(project: &Project, deployed: &Deployed, source: &str) -> bool {
    user_of(project, source).is_some() && !is_deployed(deployed, source)
}

impl DataDirectories {
    /// Those that the stack's volumes are labelled with, and those that are too large. Without `may_fill`, a large one
    /// counts only if the stack has its data already.
    pub(super) async fn find(
        project: &Project,
        volumes: &[api::Volume],
        deployed: &Deployed,
        may_fill: bool,
    ) -> Result<Self, Failure> {
        let labelled = volumes.iter().filter(|volume| volume.labels.contains_key(DATA_LABEL));
        let mut all: BTreeSet<String> =
            labelled.filter_map(|volume| volume.labels.get(SOURCE_LABEL).cloned()).collect();
        let needs_look = |upload: &&Upload| {
            if is_deployed(deployed, &upload.source) { !all.contains(&upload.source) } else { may_fill }
        };
        let uploads: Vec<Upload> = project.uploads.iter().filter(needs_look).cloned().collect();
        let look = move || {
            let large = uploads.into_iter().filter(|upload| is_too_large(&upload.path, &upload.skipped));
            large.map(|upload| upload.source).collect::<BTreeSet<String>>()
        };
        let large = tokio::task::spawn_blocking(look).await;
        let large = large.map_err(|error| Failure::new(exit::ERROR, error.to_string()))?;
        all.extend(large.iter().cloned());
        let new = large.iter().filter(|source| !is_deployed(deployed, source)).cloned().collect();
        Ok(Self { all, large, new })
    }

    /// Notes that a takeover provides the data of a path.
    pub(super) fn take_from_node(&mut self, source: &str) {
        self.all.insert(source.to_owned());
        self.new.insert(source.to_owned());
        self.large.remove(source);
    }

    /// Leaves out the paths that some service does not get from a cluster volume. That one would see nothing.
    pub(super) fn keep_those_in_volumes(&mut self, project: &Project) {
        self.all.retain(|source| {
            let mut mounts =
                project.services.iter().flat_map(|service| volumes_of(&service.spec, source)).peekable();
            mounts.peek().is_some() && mounts.all(|volume| volume.is_some())
        });
        self.new.retain(|source| self.all.contains(source));
    }

    /// Whether a path goes from this machine into a volume, as project files or as a large directory.
    pub(super) fn is_read_here(&self, project: &Project, source: &str) -> bool {
        user_of(project, source).is_some() && (!self.all.contains(source) || self.large.contains(source))
    }

    /// Sends each large directory straight to the node on which `plan` puts a task that mounts it.
    pub(super) async fn send(
        &self,
        context: &Context,
        project: &Project,
        plan: &PlanStackResponse,
    ) -> Result<(), Failure> {
        let is_due =
            |upload: &&Upload| self.large.contains(&upload.source) && self.new.contains(&upload.source);
        for upload in project.uploads.iter().filter(is_due) {
            let Some((spec, name, options)) = user_of(project, &upload.source) else { continue };
            let source = printable(&upload.source);
            let planned = plan
                .changes
                .iter()
                .filter(|change| change.kind == "job" && change.name == spec.name.as_str());
            let mut tasks = planned.filter_map(|change| change.plan.as_ref()).flat_map(|job| &job.tasks);
            let node =
                tasks.find(|task| !task.node.is_empty()).map(|task| task.node.clone()).unwrap_or_default();
            let sent = async {
                create_volume(context, project, name, options, node).await?;
                Display::new(context).note(context, &format!("sending {source} to volume {name}, as data"));
                let namespace = project.namespace.to_string();
                let volume = FileLocation { namespace, volume: name.to_owned(), ..FileLocation::default() };
                transfer::fill_volume(context, volume, &upload.path).await
            };
            let not_sent = |failure: Failure| {
                let failure = failure.detail(format!("{source} was not sent, and nothing was deployed"));
                failure.hint("repeat the command within 10 minutes to continue where it has stopped")
            };
            if Box::pin(sent).await.map_err(not_sent)?.is_none() {
                warn(
                    &context.global,
                    &format!("{source} is not sent, because volume {name} has data already"),
                );
            }
        }
        Ok(())
    }

    /// Warns once of files on this machine that no container is going to see.
    pub(super) fn warn_of_unsent_files(&self, context: &Context, project: &Project) {
        let cache = cache_dir();
        for upload in project.uploads.iter().filter(|upload| self.all.contains(&upload.source)) {
            let has_news = take_news(&upload.path, cache.as_deref()) && !self.new.contains(&upload.source);
            if let Some((_, name, _)) = user_of(project, &upload.source).filter(|_| has_news) {
                let source = printable(&upload.source);
                let warning = format!(
                    "{source} holds data, which is kept in volume {name}, so its files on this machine are not sent: \
                     add some with `quorate cp FILE volume:{name}:/`, or mount a directory that is filled from outside \
                     by its absolute path on the node"
                );
                warn(&context.global, &warning);
            }
        }
    }
}

async fn create_volume(
    context: &Context,
    project: &Project,
    name: &str,
    options: &VolumeOptions,
    node: String,
) -> Result<(), Failure> {
    let mut labels = options.labels.clone();
    labels.insert(STACK_LABEL.to_owned(), project.name.to_string());
    labels.insert(DATA_LABEL.to_owned(), "true".to_owned());
    let namespace = project.namespace.to_string();
    let request =
        CreateVolumeRequest { namespace, name: name.to_owned(), node, labels, ..Default::default() };
    match context.client.create_volume(request).await {
        Err(error) if !has_reason(&error, Reason::ResourceExists) => Err(error.into()),
        _ => Ok(()),
    }
}
