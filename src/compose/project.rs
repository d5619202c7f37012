//! A converted project.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_jobfile::Loaded;
use quorate_jobfile::document::Problem;
use quorate_model::secret::DataKind;
use quorate_model::{JobSpec, Name};

use crate::convert::Document;
use crate::{Diagnostic, Input, Level, Origin, Redactor};

/// The jobs of a Compose project and the resources that they use.
#[derive(Clone)]
pub struct Project {
    /// The stack's name.
    pub name: Name,
    /// The namespace of everything in it.
    pub namespace: Name,
    /// The selected services, dependencies first.
    pub services: Vec<Service>,
    /// The jobs of services that are in the files but not selected. They are not orphans.
    pub inactive: Vec<Name>,
    /// The networks in use.
    pub networks: Vec<Network>,
    /// The volumes in use. The jobs declare them too.
    pub volumes: Vec<Volume>,
    /// The secrets and configs in use.
    pub data: Vec<Data>,
    /// The images to build.
    pub builds: Vec<Build>,
    /// What the user should know, in source order.
    pub diagnostics: Vec<Diagnostic>,
    /// The directories and files to upload.
    pub uploads: Vec<Upload>,
    /// The Traefik routers that got no route.
    pub unconverted_routers: Vec<UnconvertedRouter>,
    pub(crate) input: Option<Arc<Input>>,
    pub(crate) redactor: Redactor,
}

impl fmt::Debug for Project {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, namespace, services, networks, volumes, data, builds, uploads, diagnostics, .. } =
            self;
        let parts = (services, networks, volumes, data, builds, uploads, diagnostics);
        f.write_str(&self.redactor.redact(&format!("Project {namespace}/{name} {parts:?}")))
    }
}

impl Project {
    /// The jobs as a job file, after a comment that lists what they need.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        let networks = self.networks.iter().map(|network| format!("network {}", network.name));
        let data = self.data.iter().map(|data| format!("{} {}", data.kind, data.name));
        let images = self.builds.iter().map(|build| format!("image {}", build.image.escape_debug()));
        let uploads = self.uploads.iter().map(|upload| format!("files {}", upload.source.escape_debug()));
        let needs: Vec<String> = networks
            .chain(data)
            .chain(images)
            .chain(uploads)
            .map(|need| format!("# Needs {need}\n"))
            .collect();
        let jobs: Vec<&str> = self.services.iter().map(|service| service.document.text.as_str()).collect();
        needs.concat() + &jobs.join("---\n")
    }

    /// One line with the counts of services and diagnostics.
    #[must_use]
    pub fn summary(&self) -> String {
        let count = |level| self.diagnostics.iter().filter(|one| one.level == level).count();
        let parts = [
            (self.services.len(), "service"),
            (count(Level::Warning), "warning"),
            (count(Level::Unsupported), "unsupported key"),
        ];
        parts
            .map(|(number, noun)| format!("{number} {noun}{}", if number == 1 { "" } else { "s" }))
            .join(", ")
    }
}

/// A service and its job.
#[derive(Clone, Debug)]
pub struct Service {
    /// The name as written.
    pub name: String,
    /// The valid, normalized job.
    pub spec: JobSpec,
    /// Whether it is not a batch, yet may exit with 0 and stay stopped.
    pub may_exit: bool,
    /// Why it counts as written for Swarm, if it does.
    pub swarm_sign: Option<SwarmSign>,
    pub(crate) document: Document,
    pub(crate) loaded: Loaded,
}

impl Service {
    /// Positions an error about the job's field `path` at the Compose key that set it.
    #[must_use]
    pub fn problem(&self, path: &str, message: &str) -> Problem {
        self.document.origin(self.loaded.problem(path, "").line).problem(message)
    }
}

/// What makes a service count as written for Swarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwarmSign {
    /// It has `deploy.endpoint_mode`.
    EndpointMode,
    /// Its file has an `overlay` network.
    OverlayNetwork,
    /// It has no `restart`, and a key of `deploy` that Compose ignores.
    DeployKey,
    /// It has no `restart`, any key of `deploy` but `resources`, and its file has `version: "3.x"`.
    Version,
}

/// Traefik labels that ask for a route, and cannot be converted.
#[derive(Clone, Debug)]
pub struct UnconvertedRouter {
    /// The job that would have had the route.
    pub job: Name,
    /// The service that has the labels.
    pub service: String,
    /// Which routes the job lacks.
    pub loss: RouteLoss,
    /// The rules that have no effect, as written.
    pub rules: String,
    /// What is wrong.
    pub reason: String,
    /// The label at fault.
    pub origin: Origin,
}

/// The routes that a job lacks because of an [`UnconvertedRouter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteLoss {
    /// All of its routes.
    All,
    /// Those of the hosts in the rules.
    Named,
    /// One whose host is empty, as after a variable was not set.
    Unnamed,
    /// Those of one of its sidecars, which may have been a job of its own.
    Sidecar,
}

/// A network that a service joins.
#[derive(Clone, Debug)]
pub struct Network {
    /// Its name in the namespace.
    pub name: Name,
    /// Whether it must exist already.
    pub external: bool,
    /// Whether it has no route out of the cluster.
    pub internal: bool,
    /// Whether its traffic between nodes must be encrypted.
    pub encrypted: bool,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Where it is declared.
    pub origin: Origin,
}

/// A volume that a service mounts.
#[derive(Clone, Debug)]
pub struct Volume {
    /// The `source` in the jobs.
    pub name: String,
    /// Whether it must exist already.
    pub external: bool,
    /// Whether it is a cluster volume, and not a volume of each node's engine.
    pub managed: bool,
    /// Where it is declared.
    pub origin: Origin,
}

/// A secret or config. Its name does not depend on its content.
#[derive(Clone)]
pub struct Data {
    /// Secret or config.
    pub kind: DataKind,
    /// Its name in the namespace.
    pub name: String,
    /// `None` if it is external, or if its file is missing and that is allowed.
    pub content: Option<Vec<u8>>,
    /// Whether it must exist already.
    pub external: bool,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Where it is declared.
    pub origin: Origin,
}

impl fmt::Debug for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, name, external, labels, .. } = self;
        write!(f, "{kind} {name} (external: {external}, labels: {labels:?})")
    }
}

/// A directory or file of the project that services mount.
#[derive(Clone, Debug)]
pub struct Upload {
    /// Its path from the project's directory, and the `files.source` of its mounts.
    pub source: String,
    /// Its absolute path.
    pub path: PathBuf,
    /// The absolute paths below it whose content no container sees there.
    pub skipped: Vec<PathBuf>,
    /// The name of its uploads.
    pub name: Name,
    /// The name of the secret for its confidential files.
    pub secret: String,
    /// Whether its encrypted files are decrypted, if a service that mounts it says so.
    pub decrypts: Option<bool>,
    /// The first mount of it.
    pub origin: Origin,
}

/// Where a build gets a secret from.
#[derive(Clone)]
pub enum BuildSecret {
    /// A file, by its absolute path.
    File(String),
    /// The value of a variable, or the content of a decrypted file.
    Value(String),
    /// Why it has no value. Only a build needs one.
    Missing(String),
}

impl fmt::Debug for BuildSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "File({path:?})"),
            Self::Value(_) => f.write_str("Value"),
            Self::Missing(why) => write!(f, "Missing({why:?})"),
        }
    }
}

/// An image to build.
#[derive(Clone, Debug)]
pub struct Build {
    /// The service's name as written.
    pub service: String,
    /// The job that runs the image.
    pub job: Name,
    /// The container of that job.
    pub container: Name,
    /// The tag, which is also the image in the job.
    pub image: String,
    /// An absolute path or a URL.
    pub context: String,
    /// Relative to the context, or absolute.
    pub dockerfile: Option<String>,
    /// The text of the Dockerfile.
    pub dockerfile_inline: Option<String>,
    /// Build arguments.
    pub args: BTreeMap<String, String>,
    /// The stage to build.
    pub target: Option<String>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// The network of `RUN` instructions.
    pub network: Option<String>,
    /// The platform to build for.
    pub platform: Option<String>,
    /// Cache sources.
    pub cache_from: Vec<String>,
    /// Entries of `/etc/hosts`, as `HOST:ADDRESS`.
    pub extra_hosts: Vec<String>,
    /// Further tags.
    pub tags: Vec<String>,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: Option<u64>,
    /// Further contexts by name: absolute paths and URLs.
    pub additional_contexts: BTreeMap<String, String>,
    /// The builds of the services whose images those contexts need, in the order in which they must run.
    pub bases: Vec<Build>,
    /// SSH agents and keys by ID. An empty path stands for the user's agent.
    pub ssh: BTreeMap<String, String>,
    /// Secrets by the ID that the Dockerfile uses.
    pub secrets: BTreeMap<String, BuildSecret>,
    /// Whether to ignore the cache.
    pub no_cache: bool,
    /// Whether to pull base images that are present.
    pub pull: bool,
    /// Where it is declared.
    pub origin: Origin,
}
