//! Loads Compose and Swarm stack files, and converts them to jobs. See this crate's README.

mod cluster;
mod convert;
mod decrypt;
pub mod extension_reference;
mod files;
mod given;
mod inputs;
mod inspect;
mod keys;
mod load;
mod names;
mod one_off;
mod project;
mod report;
mod root;
mod secrecy;
mod settings;
mod sources;
#[cfg(test)]
mod tests;
mod tree;
mod watch;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

pub use cluster::{Cluster, Form};
pub use decrypt::AgeIdentity;
use files::Files;
pub use files::{is_placeholder, is_secret_content};
pub use given::{Edit, Given, load_given};
pub use inspect::{read_variables, variables};
use load::discover;
pub use names::{anonymous_volume, job_name};
pub use one_off::{OneOff, Overrides};
pub use project::{
    Build, BuildSecret, Data, Network, Project, RouteLoss, Service, SwarmSign, UnconvertedRouter, Upload,
    Volume,
};
use quorate_jobfile::document::{Format, Problem, Problems, Source};
use quorate_model::Name;
pub use quorate_model::job::SERVICE_LABEL;
pub use quorate_model::redactor::Redactor;
pub use quorate_model::stack::SOURCE_LABEL;
use report::Report;
pub use report::{Diagnostic, Level};
pub use root::AccessLog;
pub use sources::Sources;
pub use tree::Origin;
pub use watch::{WatchAction, WatchCommand, WatchRule};

/// A label of every converted job. Deployed jobs that release 0.2.0 converted lack it.
pub const FORM_LABEL: &str = "quorate.form";
/// The container label with Compose's name of the project.
pub const CONTAINER_PROJECT_LABEL: &str = "com.docker.compose.project";
const MAX_TEXT_BYTES: usize = 1 << 20;

/// What the command line contributes to a project.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Files or directories in merge order; `-` is standard input. If empty, the files are found as Compose does.
    pub files: Vec<String>,
    /// Overrides the project's name.
    pub project_name: Option<String>,
    /// The base of relative paths. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// Files to read instead of `.env`.
    pub env_files: Vec<String>,
    /// The enabled profiles.
    pub profiles: Vec<String>,
    /// Selects only these services and their dependencies, unless it is empty.
    pub services: Vec<String>,
    /// The variables. The project never sees the process's own.
    pub environment: BTreeMap<String, String>,
    /// The absolute base of the paths in these options.
    pub working_directory: PathBuf,
    /// The namespace of the stack.
    pub namespace: Option<Name>,
    /// Makes it a warning if a file that only deploying needs is missing or cannot be decrypted.
    pub allow_missing_files: bool,
    /// Leaves it to [`Project::for_cluster`] to refuse a mounted directory or data file that is missing, since a node may have it.
    pub defer_missing_paths: bool,
    /// Makes every unsupported key an error.
    pub strict: bool,
    /// A further file that is merged last, such as the one that stands for the flags of `compose run`.
    pub overlay: Option<Source>,
    /// Further variables in the syntax of `.env`. Those of `environment` take precedence.
    pub env_text: Option<Source>,
    /// An absolute directory that contains the working directory. A reference to a local path outside it is an error.
    pub root: Option<PathBuf>,
    /// Gets the paths inside `root` that the project looks for.
    pub access_log: AccessLog,
    /// The only key for encrypted files. Without it, `sops` looks for the user's keys, unless there is a `root`.
    /// `sops` is found through the `PATH` of `environment`, or else that of the process.
    pub age_identity: Option<AgeIdentity>,
}

impl Options {
    fn access(&self, enabled: bool) -> Files {
        let working_directory = if enabled { self.working_directory.clone() } else { "/".into() };
        Files {
            enabled,
            allow_missing: self.allow_missing_files,
            needs_keys: !self.allow_missing_files,
            is_stack_named: self.project_name.is_some(),
            working_directory,
            root: self.root.clone(),
            access_log: self.access_log.clone(),
            decryptor: decrypt::Decryptor::new(self),
            given: given::Store::default(),
        }
    }

    /// For commands that need no values, and so work without the keys of encrypted files.
    fn access_without_keys(&self) -> Files {
        Files { needs_keys: false, ..self.access(true) }
    }
}

/// Whether `text` is meant as a Compose file, and not as a job file.
#[must_use]
pub fn is_compose(text: &str) -> bool {
    if !text.contains("services") && !text.contains("include") {
        return false;
    }
    let Ok(source) = source("", text) else { return false };
    let documents = load::yaml::parse(&source.into(), &mut Report::default());
    let has = |key: &str| {
        documents.iter().any(|root| root.entry(key).is_some())
            || (documents.is_empty() && text.lines().any(|line| line.split(':').next() == Some(key)))
    };
    (has("services") || has("include")) && !has("apiVersion")
}

/// Loads and converts the project that `options` select.
///
/// # Errors
/// What is wrong, with file and line.
pub fn load(options: &Options) -> Result<Project, Problems> {
    run(options, None, options.access(true))
}

/// Like [`load()`], for a file that has been read already. Its paths start at the project or working directory.
///
/// # Errors
/// As [`load()`].
pub fn load_text(file_name: &str, text: &str, options: &Options) -> Result<Project, Problems> {
    run(options, Some(source(file_name, text)?), options.access(true))
}

/// Like [`load_given`], for a project of one file.
///
/// # Errors
/// As [`load()`], and every reference to a local file.
pub fn load_isolated(file_name: &str, text: &str, options: &Options) -> Result<Project, Problems> {
    let given = Given { files: [(file_name.to_owned(), text.to_owned())].into(), edit: None };
    load_given(&given, &Options { files: vec![file_name.to_owned()], ..options.clone() })
}

/// The project after interpolation and merging, in Compose's long syntax.
///
/// # Errors
/// As [`load()`], without the errors of conversion.
pub fn resolve(options: &Options) -> Result<serde_json::Value, Problems> {
    Ok(load::model(options, None, &options.access_without_keys(), &mut Report::default())?.to_json())
}

/// The name of the stack. It reads no file if the name is given, and interprets nothing but `name` otherwise.
///
/// # Errors
/// There is no readable Compose file.
pub fn stack_name(options: &Options) -> Result<Name, Problems> {
    let given = options.project_name.as_ref().or(options.environment.get(discover::PROJECT_NAME));
    Ok(names::slug(&match given.map(|name| names::project(name)).filter(|name| !name.is_empty()) {
        Some(name) => name,
        None => discover::input(options, None, &options.access_without_keys(), &mut Report::default())?.name,
    }))
}

/// Whether `options` name a Compose file, or one is found where they lead. It need not be valid.
#[must_use]
pub fn has_files(options: &Options) -> bool {
    discover::has_files(options, &options.access_without_keys())
}

fn source(name: &str, text: &str) -> Result<Source, Problem> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(Problem::of_file(name, "the file is larger than 1 MiB: split it"));
    }
    Ok(Source {
        name: name.to_owned(),
        text: text.trim_start_matches('\u{feff}').to_owned(),
        format: Format::Yaml,
    })
}

/// A loaded project, from which it can be converted again.
struct Input {
    model: load::Model,
    options: Options,
    files: Arc<Files>,
    /// What loading has reported.
    report: Report,
}

impl std::fmt::Debug for Input {
    /// The variables may be confidential.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Input")
    }
}

impl Input {
    fn convert(self: &Arc<Self>, cluster: &Cluster, earlier: &[Service]) -> Result<Project, Problems> {
        let mut report = self.report.clone();
        let project =
            convert::project(&self.model, &self.options, &self.files, cluster, earlier, &mut report);
        Ok(Project {
            redactor: report.redactor.clone(),
            diagnostics: report.finish(self.options.strict)?,
            input: Some(Arc::clone(self)),
            ..project
        })
    }
}

impl Project {
    /// A variable of the caller or of `.env`.
    #[must_use]
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.input.as_ref()?.model.environment.get(name).map(String::as_str)
    }

    /// The project with these services selected too, whatever their profiles. `None` if it has all that the files define.
    ///
    /// # Errors
    /// As [`load()`].
    pub fn with_services(&self, names: &[&str]) -> Result<Option<Self>, Problems> {
        let Some(input) = &self.input else { return Ok(None) };
        let mut report = input.report.clone();
        let Some(model) = input.model.with_services(names, &input.files, &mut report) else {
            return Ok(None);
        };
        report.check()?;
        let widened =
            Input { model, options: input.options.clone(), files: Arc::clone(&input.files), report };
        Arc::new(widened).convert(&Cluster::default(), &[]).map(Some)
    }

    /// Converts the project again, for a particular cluster. Changes to `self` are not carried over.
    ///
    /// # Errors
    /// As [`load()`].
    pub fn for_cluster(&self, cluster: &Cluster) -> Result<Self, Problems> {
        self.input.as_ref().map_or_else(|| Ok(self.clone()), |input| input.convert(cluster, &self.services))
    }
}

fn run(options: &Options, given: Option<Source>, files: Files) -> Result<Project, Problems> {
    let mut report = Report::default();
    report.deployed_variables = files.given.deployed_variables();
    let model = load::model(options, given, &files, &mut report)?;
    files.given.record(&model, &mut report);
    Arc::new(Input { model, options: options.clone(), files: Arc::new(files), report })
        .convert(&Cluster::default(), &[])
}
