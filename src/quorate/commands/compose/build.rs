//! Builds images with the user's `docker` command, which knows their context, builder and registry logins.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::{Output, Stdio};

use quorate_compose::{Build, Project};
use quorate_model::ImagePull;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;

use crate::cli::context::Context;
use crate::cli::wait::display::Display;
use crate::commands::job::warn;
use crate::failure::Failure;
use crate::images;
use crate::render::words::printable;

/// How many of the last lines of a failed build are shown.
const TAIL_LINES: usize = 30;

/// An image on the user's engine.
struct Built {
    job: String,
    id: String,
}

/// The built images of a project.
pub(super) struct Images {
    built: Vec<Built>,
    /// The cluster's name for each tag.
    references: BTreeMap<String, String>,
}

impl Images {
    /// Makes the jobs refer to the images by content.
    pub(super) fn apply(&self, project: &mut Project) {
        for container in project.services.iter_mut().flat_map(|service| service.spec.containers.values_mut())
        {
            if let Some(reference) =
                container.image.as_deref().and_then(|image| self.references.get(&tagged(image)))
            {
                (container.image, container.pull) = (Some(reference.clone()), ImagePull::Never);
            }
        }
    }
}

/// Where the images of services with `build` come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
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
pub(super) async fn all(context: &Context, project: &Project, source: Source) -> Result<Images, Failure> {
    let (mut built, mut references) = (Vec::new(), BTreeMap::new());
    for build in &project.builds {
        // The tag that a service gets without `image` has neither a repository nor a version.
        let may_be_published = build.image.contains(['/', ':']);
        if source == Source::Existing && may_be_published && is_absent(build).await {
            let image = printable(&build.image);
            warn(&context.global, &format!("this machine has no image {image}, so the nodes pull it"));
            continue;
        }
        let id = match source {
            Source::Existing => existing(build).await,
            Source::Build | Source::Trial => run(context, build, source).await,
        };
        let id = id.unwrap_or_else(|error| {
            Err(failed(build, &format!("cannot run docker: {error}; install it, or use a registry image")))
        })?;
        let reference = images::reference(project.namespace.as_str(), build.job.as_str(), &id);
        // Another service may name the image without building it.
        references
            .extend(build.tags.iter().chain([&build.image]).map(|tag| (tagged(tag), reference.clone())));
        built.push(Built { job: build.job.to_string(), id });
    }
    Ok(Images { built, references })
}

/// Sends the images that the cluster lacks.
pub(super) async fn push(context: &Context, namespace: &str, all: &Images) -> Result<(), Failure> {
    for Built { job, id } in &all.built {
        let mut display = Display::new(context);
        let mut progress = |sent: u64, total: u64| {
            display.line(context, format!("sending the image of {job}: {}%", sent * 10 / total.max(1) * 10));
        };
        images::push(&context.client, namespace, job, id, &mut progress).await?;
        display.frame(context, Vec::new());
    }
    Ok(())
}

fn tagged(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    if name.contains(':') { image.to_owned() } else { format!("{image}:latest") }
}

fn failed(build: &Build, why: &str) -> Failure {
    Failure::new(1, format!("cannot build service {}; nothing was deployed", build.service))
        .with_problems(vec![build.origin.problem(why)])
}

/// Whether this machine certainly lacks the image. An engine that does not answer may have it.
async fn is_absent(build: &Build) -> bool {
    match inspect(build).await {
        Ok(output) => String::from_utf8_lossy(&output.stderr).contains("No such image"),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

async fn inspect(build: &Build) -> io::Result<Output> {
    let arguments = ["image", "inspect", "--format={{.Id}}", "--", &build.image];
    Command::new("docker").args(arguments).stdin(Stdio::null()).output().await
}

async fn existing(build: &Build) -> io::Result<Result<String, Failure>> {
    let output = inspect(build).await?;
    if output.status.success() {
        return Ok(Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()));
    }
    let why = printable(String::from_utf8_lossy(&output.stderr).trim());
    Ok(Err(failed(build, &why).hint("omit --no-build to build the image")))
}

/// Returns the ID of the image.
async fn run(context: &Context, build: &Build, source: Source) -> io::Result<Result<String, Failure>> {
    let scratch = tempfile::tempdir()?;
    let (id_file, inline) = (scratch.path().join("id"), scratch.path().join("Dockerfile"));
    std::fs::write(&inline, build.dockerfile_inline.as_deref().unwrap_or_default())?;
    let (reader, writer) = io::pipe()?;
    let mut child = Command::new("docker")
        .args(["build", "--force-rm", "--iidfile"])
        .arg(&id_file)
        .args(arguments(build, source))
        // An attestation has a timestamp, which would give every build a new ID.
        .env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1")
        .stdin(std::fs::File::open(&inline)?)
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?).split(b'\n');
    let (mut display, mut tail) = (Display::new(context), Vec::new());
    display.line(context, format!("building {}", build.service));
    while let Some(line) = lines.next_segment().await? {
        let line = printable(String::from_utf8_lossy(&line).trim_end());
        if !line.is_empty() {
            display.frame(context, vec![format!("building {}: {line}", build.service)]);
            tail.push(format!("| {line}"));
            tail.drain(..tail.len().saturating_sub(TAIL_LINES));
        }
    }
    display.frame(context, Vec::new());
    let status = child.wait().await?;
    if !status.success() {
        return Ok(Err(failed(build, &format!("docker build ended with {status}")).detail(tail.join("\n"))));
    }
    Ok(Ok(std::fs::read_to_string(id_file)?.trim().to_owned()))
}

/// The arguments of `docker build`. Each value is joined to its flag, so that none can be read as another flag.
fn arguments(build: &Build, source: Source) -> Vec<String> {
    let context = Path::new(&build.context);
    let dockerfile = match (&build.dockerfile_inline, &build.dockerfile) {
        (Some(_), _) => Some("-".to_owned()),
        (None, Some(file)) if context.is_absolute() => Some(context.join(file).display().to_string()),
        (None, file) => file.clone(),
    };
    let shm_size = build.shm_size.map(|bytes| bytes.to_string());
    let tags = [&build.image].into_iter().chain(&build.tags);
    let tags: Vec<String> = tags.filter(|_| source == Source::Build).cloned().collect();
    let lists = [
        ("file", dockerfile.as_slice()),
        ("tag", tags.as_slice()),
        ("target", build.target.as_slice()),
        ("network", build.network.as_slice()),
        ("platform", build.platform.as_slice()),
        ("cache-from", build.cache_from.as_slice()),
        ("add-host", build.extra_hosts.as_slice()),
        ("shm-size", shm_size.as_slice()),
    ];
    let mut arguments = Vec::new();
    for (flag, values) in lists {
        arguments.extend(values.iter().map(|value| format!("--{flag}={value}")));
    }
    for (flag, pairs) in [("build-arg", &build.args), ("label", &build.labels)] {
        arguments.extend(pairs.iter().map(|(name, value)| format!("--{flag}={name}={value}")));
    }
    arguments.extend(build.no_cache.then(|| "--no-cache".to_owned()));
    arguments.extend(build.pull.then(|| "--pull".to_owned()));
    arguments.extend(["--".to_owned(), build.context.clone()]);
    arguments
}
