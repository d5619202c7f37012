//! Builds images with the user's `docker` command, which knows their context, builder and registry logins.

mod arguments;
pub(super) mod command;
pub(super) mod inputs;
mod obstacle;
pub(super) mod on_node;
pub(super) mod publish;

use std::collections::BTreeMap;
use std::io;

use quorate_compose::{Build, Project};
use quorate_model::platform::Platform;
use quorate_model::{ImagePull, JobSpec, Name, Placement};
use quorate_wire::api::{ListNodesRequest, Node};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;

use self::arguments::Arguments;
use super::deployed::Deployed;
use super::plan::service_of;
use super::platform::{Architectures, Fit};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::print::say;
use crate::cli::redact;
use crate::cli::wait::display::Display;
use crate::commands::job::warn;
use crate::images::engine::{self, LocalImage};
use crate::images::{self, Upload};
use crate::render::words::printable;

/// How many of the last lines of a failed build are shown.
const TAIL_LINES: usize = 30;

/// The result of a build.
struct Built {
    /// The digest of the image's configuration.
    digest: String,
    /// `None` if the engine cannot look it up, because a trial gave it no tag.
    local: Option<LocalImage>,
}

/// The built images of a project.
#[derive(Default)]
pub(super) struct Images {
    uploads: Vec<Upload>,
    /// The cluster's name for each tag.
    references: BTreeMap<String, String>,
    /// Further labels, by job.
    labels: BTreeMap<Name, BTreeMap<String, String>>,
}

impl Images {
    /// Gives the result of a build the cluster's name `reference`.
    fn refer(&mut self, build: &Build, reference: &str) {
        // Another service may name the image without building it.
        let tags = build.tags.iter().chain([&build.image]);
        self.references.extend(tags.map(|tag| (tagged(tag), reference.to_owned())));
    }

    /// Like [`Self::refer`], for an image that the cluster may lack.
    fn add(&mut self, build: &Build, built: Built, reference: String) {
        self.refer(build, &reference);
        let id = built.local.map_or(built.digest, |local| local.id);
        self.uploads.push(Upload { name: build.job.to_string(), id, reference });
    }

    /// Makes the jobs refer to the images by content.
    pub(super) fn apply(&self, project: &mut Project) {
        for spec in project.services.iter_mut().map(|service| &mut service.spec) {
            spec.labels.extend(self.labels.get(&spec.name).cloned().unwrap_or_default());
        }
        for container in project.services.iter_mut().flat_map(|service| service.spec.containers.values_mut())
        {
            if let Some(reference) =
                container.image.as_deref().and_then(|image| self.references.get(&tagged(image)))
            {
                container.image = Some(reference.clone());
                container.pull = ImagePull::Never;
            }
        }
    }
}

/// Whether a job runs the result of a build: its own, or that of another service whose tag it names.
pub(super) fn provides(build: &Build, spec: &JobSpec) -> bool {
    let tags: Vec<String> = build.tags.iter().chain([&build.image]).map(|tag| tagged(tag)).collect();
    let mut images = spec.containers.values().filter_map(|container| container.image.as_deref());
    build.job == spec.name || images.any(|image| tags.contains(&tagged(image)))
}

/// Where the images of services with `build` come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A build, whose result gets the service's tags.
    Build,
    /// A build that moves no tag. Only its result shows whether a plan changes the service.
    Trial,
    /// An earlier build, or else the registry.
    Existing,
}

/// Builds or looks up the project's images.
///
/// Builds run one at a time: two that share steps would otherwise miss each other's cache, and a later run would get
/// different image IDs.
pub(super) async fn all(
    context: &Context,
    project: &Project,
    deployed: &Deployed,
    source: Source,
) -> Result<Images, Failure> {
    let mut images = Images::default();
    if project.builds.is_empty() {
        return Ok(images);
    }
    let nodes = nodes(context).await?;
    let builder = Builder::new(context, source, Vec::new()).await;
    for build in &project.builds {
        if source == Source::Existing && may_be_published(build) && is_absent(build).await {
            let image = printable(&build.image);
            warn(&context.global, &format!("this machine has no image {image}, so the nodes pull it"));
            continue;
        }
        let built = Box::pin(builder.provide(build, &architectures(project, build, &nodes))).await?;
        let reference = name(context, project, deployed, build, &built).await?;
        images.add(build, built, reference);
    }
    Ok(images)
}

/// The tag that a service gets without `image` has neither a repository nor a version.
fn may_be_published(build: &Build) -> bool {
    build.image.contains(['/', ':'])
}

/// The architectures of the nodes that may run an image.
fn architectures(project: &Project, build: &Build, nodes: &[Node]) -> Architectures {
    // A run may apply only another service that names the image.
    let other_user = || project.services.iter().find(|service| provides(build, &service.spec));
    let placement =
        service_of(project, build.job.as_str()).or_else(other_user).map(|service| &service.spec.placement);
    Architectures::of(nodes, placement.unwrap_or(&Placement::default()))
}

/// The cluster's nodes, or none if the caller may not read them.
async fn nodes(context: &Context) -> Result<Vec<Node>, Failure> {
    match pages::nodes(context, ListNodesRequest { read: context.read(), ..Default::default() }).await {
        Ok(listed) => Ok(listed.nodes),
        Err(failure) if failure.exit == exit::DENIED => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

/// The cluster's name for an image.
async fn name(
    context: &Context,
    project: &Project,
    deployed: &Deployed,
    build: &Build,
    built: &Built,
) -> Result<String, Failure> {
    let namespace = project.namespace.as_str();
    let named_after = |digest: &str| images::reference(namespace, build.job.as_str(), digest);
    // Release 0.2.0 used the engine's ID, which differs in the containerd store. Renaming would replace the tasks.
    if let Some(local) = built.local.as_ref().filter(|local| local.id != built.digest) {
        let released = named_after(&local.id);
        let mut containers = deployed.0.iter().flat_map(|spec| spec.containers.values());
        let is_deployed = containers.any(|container| container.image.as_ref() == Some(&released));
        if is_deployed && images::exists(&context.client, namespace, &released).await? {
            return Ok(released);
        }
    }
    Ok(named_after(&built.digest))
}

/// Sends the images that the cluster lacks.
pub(super) async fn push(context: &Context, namespace: &str, all: &Images) -> Result<(), Failure> {
    for upload in &all.uploads {
        let job = &upload.name;
        let mut display = Display::new(context);
        let mut progress = |sent: u64, total: u64| {
            display.line(context, format!("sending the image of {job}: {}%", sent * 10 / total.max(1) * 10));
        };
        images::push(&context.client, namespace, upload, &mut progress).await?;
        display.frame(context, Vec::new());
    }
    Ok(())
}

fn tagged(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    if name.contains(':') { image.to_owned() } else { format!("{image}:latest") }
}

fn failed(build: &Build, why: &str) -> Failure {
    Failure::new(exit::ERROR, format!("cannot build service {}; nothing was deployed", build.service))
        .with_problems(vec![build.origin.problem(why)])
}

fn cannot_run(build: &Build, error: &io::Error) -> Failure {
    let remedy =
        if error.kind() == io::ErrorKind::NotFound { "; install it, or use a registry image" } else { "" };
    let failure = failed(build, &format!("cannot run docker: {}{remedy}", printable(&error.to_string())));
    let is_of_arguments =
        matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::ArgumentListTooLong);
    if is_of_arguments { failure } else { failure.local() }
}

/// Whether this machine certainly lacks the image. An engine that does not answer may have it.
async fn is_absent(build: &Build) -> bool {
    match LocalImage::inspect(&build.image).await {
        Ok(found) => found.is_err_and(|why| why.contains("No such image")),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// The user's `docker build`.
struct Builder<'a> {
    context: &'a Context,
    source: Source,
    default_platform: Option<String>,
    has_load_flag: bool,
    /// Whether all output is printed, and not only the end of a build that fails.
    logs_output: bool,
    /// Flags from the command line, which follow those of the file.
    flags: Vec<String>,
}

impl<'a> Builder<'a> {
    async fn new(context: &'a Context, source: Source, flags: Vec<String>) -> Self {
        let default_platform = engine::default_platform().await;
        let has_load_flag = engine::build_has_load_flag().await;
        Self { context, source, default_platform, has_load_flag, logs_output: false, flags }
    }

    /// Builds or looks up an image, and checks that the nodes can run it.
    async fn provide(&self, build: &Build, nodes: &Architectures) -> Result<Built, Failure> {
        let default = self.default_platform.as_deref().filter(|_| build.platform.is_none());
        let platform = default.and_then(|default| nodes.platform_instead_of(default));
        let built = if self.source == Source::Existing {
            let found = LocalImage::inspect(&build.image).await.map_err(|error| cannot_run(build, &error))?;
            let missing =
                |why: String| failed(build, &printable(&why)).hint("omit --no-build to build the image");
            described(build, found.map_err(missing)?).await?
        } else {
            // The builder finds these only by their tags.
            for base in &build.bases {
                let platform = platform.as_deref().filter(|_| base.platform.is_none());
                self.run(base, platform, true).await.map_err(|error| cannot_run(base, &error))??;
            }
            let reported = self.run(build, platform.as_deref(), self.source == Source::Build).await;
            self.locate(build, reported.map_err(|error| cannot_run(build, &error))??).await?
        };
        let requested = build.platform.as_deref().or(platform.as_deref()).or(default).unwrap_or_default();
        let requested = Platform::parse(requested).architecture;
        let architecture = built.local.as_ref().map_or(&requested, |local| &local.architecture);
        match nodes.fit(architecture, build.platform.is_some()) {
            Fit::AllNodes => {}
            Fit::Doubtful(why) => {
                warn(&self.context.global, &printable(&format!("service {}: {why}", build.service)))
            }
            Fit::NoNode(why) => return Err(failed(build, &printable(&why))),
        }
        Ok(built)
    }

    /// Finds the image for the ID that the builder has `reported`.
    async fn locate(&self, build: &Build, reported: String) -> Result<Built, Failure> {
        let inspect =
            async |name: &str| LocalImage::inspect(name).await.map_err(|error| cannot_run(build, &error));
        if let Ok(local) = inspect(&reported).await? {
            return described(build, local).await;
        }
        // buildx has reported the digest of the configuration, by which the containerd store finds no image.
        if self.source == Source::Trial {
            return Ok(Built { digest: reported, local: None });
        }
        let local = inspect(&build.image).await?.map_err(|why| failed(build, &printable(&why)))?;
        Ok(Built { digest: reported, local: Some(local) })
    }

    /// Returns the ID that the builder reports. `platform` is the nodes', if the build would get another.
    async fn run(
        &self,
        build: &Build,
        platform: Option<&str>,
        sets_tags: bool,
    ) -> io::Result<Result<String, Failure>> {
        let arguments = match Arguments::of(build, sets_tags) {
            Ok(arguments) => arguments,
            Err(why) => return Ok(Err(failed(build, &printable(&why)))),
        };
        let scratch = tempfile::tempdir()?;
        let id_file = scratch.path().join("id");
        let inline = scratch.path().join("Dockerfile");
        std::fs::write(&inline, build.dockerfile_inline.as_deref().unwrap_or_default())?;
        let (reader, writer) = io::pipe()?;
        let mut child = Command::new("docker")
            .args(["build", "--force-rm", "--iidfile"])
            .arg(&id_file)
            .args(self.has_load_flag.then_some("--load"))
            .args(platform.map(|platform| format!("--platform={platform}")))
            .args(arguments.flags)
            .envs(arguments.variables)
            .args(&self.flags)
            .args(["--", build.context.as_str()])
            // An attestation has a timestamp, which would give every build a new ID.
            .env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1")
            .stdin(std::fs::File::open(&inline)?)
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .kill_on_drop(true)
            .spawn()?;
        let target = platform.map(|platform| format!(" for {}", printable(platform))).unwrap_or_default();
        let tail = follow(self, &format!("building {}{target}", build.service), reader).await?;
        let status = child.wait().await?;
        if status.success() {
            let id = std::fs::read_to_string(id_file).map(|id| id.trim().to_owned());
            return Ok(id.map_err(|error| failed(build, &format!("docker build reported no image: {error}"))));
        }
        let mut failure = failed(build, &format!("docker build{target} ended with {status}"));
        if let Some(obstacle) = tail.iter().find_map(|line| obstacle::named_in(line)) {
            failure = failed(build, &format!("docker build{target} failed: {obstacle}")).local();
        }
        if !self.logs_output {
            failure = failure.detail(tail.join("\n"));
        }
        Ok(Err(match platform {
            Some(_) => failure
                .hint("the nodes have another architecture, so the build needs buildx and a QEMU emulator"),
            None => failure,
        }))
    }
}

async fn described(build: &Build, local: LocalImage) -> Result<Built, Failure> {
    let digest = local.configuration_digest().await.map_err(|error| cannot_run(build, &error))?;
    Ok(Built { digest, local: Some(local) })
}

/// Shows a build's output as progress, and returns its last lines.
async fn follow(builder: &Builder<'_>, activity: &str, output: io::PipeReader) -> io::Result<Vec<String>> {
    let context = builder.context;
    let mut lines = BufReader::new(pipe::Receiver::from_owned_fd(output.into())?).split(b'\n');
    let mut display = Display::new(context);
    let mut tail = Vec::new();
    display.line(context, activity.to_owned());
    while let Some(line) = lines.next_segment().await? {
        let line = printable(redact::output(&String::from_utf8_lossy(&line)).trim_end());
        if !line.is_empty() {
            if builder.logs_output {
                say(&format!("| {line}"));
            }
            display.frame(context, vec![format!("{activity}: {line}")]);
            tail.push(format!("| {line}"));
            tail.drain(..tail.len().saturating_sub(TAIL_LINES));
        }
    }
    display.frame(context, Vec::new());
    Ok(tail)
}
