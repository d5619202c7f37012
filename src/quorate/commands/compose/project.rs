//! Selects and loads a Compose project.

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use quorate_compose::{Diagnostic, Level, Options, Project};
use quorate_jobfile::Variables;
use quorate_jobfile::document::{Problem, Problems, Source};
use quorate_model::Name;

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::render::style::Tint;
use crate::render::words::printable;

// These flags are accepted before and after the subcommand.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ProjectArgs {
    /// Compose file, or - for standard input; repeat to merge files [default: compose.yaml here or in a parent directory]
    #[arg(short, long = "file", id = "compose_files", value_name = "FILE", value_hint = ValueHint::AnyPath)]
    pub(crate) files: Vec<String>,
    /// Name of the stack [default: the file's name key, or its directory]
    #[arg(short, long, value_name = "NAME")]
    pub(crate) project_name: Option<String>,
    /// Base of relative paths [default: the directory of the first file]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) project_directory: Option<PathBuf>,
    /// Read variables from this file instead of .env; repeatable
    #[arg(long = "env-file", value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) env_files: Vec<String>,
    /// Enable a profile; repeatable
    #[arg(long = "profile", value_name = "NAME")]
    pub(crate) profiles: Vec<String>,
    /// Fail if the file has a key that is not supported
    #[arg(long)]
    pub(crate) strict: bool,
}

impl ProjectArgs {
    /// Adds the flags that follow the subcommand.
    pub(super) fn merge(self, inner: Self) -> Self {
        Self {
            files: [self.files, inner.files].concat(),
            project_name: inner.project_name.or(self.project_name),
            project_directory: inner.project_directory.or(self.project_directory),
            env_files: [self.env_files, inner.env_files].concat(),
            profiles: [self.profiles, inner.profiles].concat(),
            strict: self.strict || inner.strict,
        }
    }

    pub(super) fn options(&self, namespace: Option<Name>) -> Result<Options, Failure> {
        let Self { files, project_name, project_directory, env_files, profiles, strict } = self.clone();
        let working_directory = std::env::current_dir().map_err(|error| {
            Failure::new(exit::ERROR, format!("cannot read the current directory: {error}"))
        })?;
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        Ok(Options {
            files,
            project_name,
            project_directory,
            env_files,
            profiles,
            environment,
            working_directory,
            namespace,
            strict,
            ..Options::default()
        })
    }
}

pub(crate) fn is_note(diagnostic: &Diagnostic) -> bool {
    diagnostic.level == Level::Note
}

/// Prints all that the conversion changed or left out.
pub(crate) fn report(global: &Global, project: &Project) {
    report_each(global, &project.diagnostics);
}

/// Leaves out the notes, which wait for the plan to show whether they are new.
pub(crate) fn report_warnings(global: &Global, project: &Project) {
    report_each(global, project.diagnostics.iter().filter(|diagnostic| !is_note(diagnostic)));
}

/// No output format hides a key that is not supported.
pub(crate) fn report_each<'a>(global: &Global, diagnostics: impl IntoIterator<Item = &'a Diagnostic>) {
    let quiet = global.quiet || global.output().is_document();
    for diagnostic in diagnostics {
        let tint = match diagnostic.level {
            Level::Note | Level::Warning if quiet => continue,
            Level::Note => Tint::Dim,
            Level::Warning | Level::Unsupported => Tint::Warn,
        };
        let level = global.style().tint(tint, &format!("{}:", diagnostic.level.as_str()));
        say(&format!("{level} {}", printable(&diagnostic.to_string())));
    }
}

/// Loads the arguments of `run`, `plan` or `job validate` as a project, if `sources`, their contents, are Compose files.
pub(crate) fn recognize(
    paths: &[String],
    sources: &[&Source],
    variables: &Variables,
    namespace: Option<Name>,
) -> Result<Option<Project>, Failure> {
    let (compose, others): (Vec<&Source>, Vec<&Source>) =
        sources.iter().copied().partition(|source| quorate_compose::is_compose(&source.text));
    let Some(first) = compose.first() else { return Ok(None) };
    if let Some(job) = others.iter().find(|source| source.text.contains("quorate/v1")) {
        let message = format!(
            "a job file cannot be combined with the Compose file {}: pass them separately",
            first.name
        );
        return Err(Problems::from(Problem::of_file(&job.name, message)).into());
    }
    let mut options = ProjectArgs::default().options(namespace)?;
    options.environment.extend(variables.given().map(|(name, value)| (name.clone(), value.clone())));
    // Standard input and pipes have been read already.
    let consumed =
        |path: &String| path == "-" || Path::new(path).metadata().is_ok_and(|m| !m.is_file() && !m.is_dir());
    match paths {
        [path] if consumed(path) => Ok(Some(quorate_compose::load_text(&first.name, &first.text, &options)?)),
        _ if paths.iter().any(consumed) => Err(Failure::new(
            exit::USAGE,
            "to merge a pipe with other Compose files, use quorate compose -f FILE -f -",
        )),
        _ => Ok(Some(quorate_compose::load(&Options { files: paths.to_vec(), ..options })?)),
    }
}
