//! Job file arguments shared by `run`, `plan` and `validate`.

use clap::{Args, ValueEnum as _, ValueHint};
use quorate_client::ClientError;
use quorate_compose::Project;
use quorate_jobfile::document::{Format, Source};
use quorate_jobfile::{JobFiles, LoadOptions, Loaded, Variables};
use quorate_model::Name;

use super::warn;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::commands::compose::project;

#[derive(Debug, Args)]
pub(crate) struct JobFileArgs {
    /// Job files, directories of job files, Compose files, or - for standard input
    #[arg(required_unless_present = "more", value_name = "FILE", value_hint = ValueHint::AnyPath)]
    pub(crate) files: Vec<String>,
    /// Same as the FILE argument
    #[arg(short = 'f', long = "file", value_name = "FILE", id = "more")]
    pub(crate) more: Vec<String>,
    /// File format [default: from the file extension]
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Set a job file variable; repeatable, overrides --var-file
    #[arg(long = "var", value_name = "NAME=VALUE")]
    vars: Vec<String>,
    /// Read variables from a dotenv, YAML, TOML or JSON file; repeatable, overrides --env
    #[arg(long = "var-file", value_name = "FILE", value_hint = ValueHint::FilePath)]
    var_files: Vec<String>,
    /// Read variables from the environment
    #[arg(long)]
    env: bool,
}

/// What the files contain.
pub(super) enum Input {
    Jobs(JobFiles),
    Stack(Box<Project>),
}

impl JobFileArgs {
    /// Loads and validates the jobs, and prints any warnings.
    pub(super) fn load(&self, global: &Global, namespace: Option<Name>) -> Result<Input, Failure> {
        let variables = Variables::from_flags(&self.vars, &self.var_files, self.env)?;
        let paths = self.paths();
        let mut sources = Vec::new();
        for path in &paths {
            match Source::read_all(path, self.format) {
                Ok(found) => sources.extend(found.into_iter().map(Ok)),
                Err(problems) => sources.push(Err(problems)),
            }
        }
        let readable: Vec<&Source> = sources.iter().flatten().collect();
        if let Some(stack) = project::recognize(&paths, &readable, &variables, namespace.clone())? {
            project::report_warnings(global, &stack);
            return Ok(Input::Stack(Box::new(stack)));
        }
        let options = LoadOptions { format: self.format, namespace, variables };
        let loaded = quorate_jobfile::load_sources(sources, &options)?;
        for warning in &loaded.warnings {
            warn(global, &warning.to_string());
        }
        super::order::check(&loaded.jobs)?;
        Ok(Input::Jobs(loaded))
    }

    /// The arguments that make another command load the same jobs.
    pub(super) fn to_arguments(&self) -> Vec<String> {
        let mut arguments = self.paths();
        let format = self.format.and_then(|format| format.to_possible_value());
        arguments.extend(format.map(|format| format!("--format={}", format.get_name())));
        for (flag, values) in [("--var", &self.vars), ("--var-file", &self.var_files)] {
            arguments.extend(values.iter().flat_map(|value| [flag.to_owned(), value.clone()]));
        }
        arguments.extend(self.env.then(|| "--env".to_owned()));
        arguments
    }

    fn paths(&self) -> Vec<String> {
        self.files.iter().chain(&self.more).cloned().collect()
    }
}

/// Maps a manager's validation errors to locations in the job file.
pub(super) fn refused(job: &Loaded, error: ClientError) -> Failure {
    let mut violations = error.api().map(|api| api.violations.0.clone()).unwrap_or_default();
    // The etag comes from a flag, not from the file.
    if let Some(at) = violations.iter().position(|one| one.path == "etag") {
        let message = format!("--etag: {}", violations.swap_remove(at).reason);
        if violations.is_empty() {
            return Failure::new(exit::INVALID, message)
                .hint("quorate status JOB    show the job's current etag");
        }
    }
    let problems = violations.iter().map(|one| job.problem(&one.path, &one.reason)).collect();
    Failure::from(error).with_problems(problems)
}

/// Checks for project files that were never uploaded, as in the output of `compose convert`. A whole volume just lacks them, but
/// any other mount could not start.
pub(super) fn check_uploads(global: &Global, jobs: &[Loaded]) -> Result<(), Failure> {
    let mut problems = Vec::new();
    for job in jobs {
        for container in job.spec.containers.values() {
            for options in &container.options.mount_options {
                let Some(files) = options.files.as_ref().filter(|files| files.version.is_empty()) else {
                    continue;
                };
                let mount = container.mounts.iter().find(|mount| mount.target == options.target);
                let volume = mount.and_then(|mount| job.spec.volumes.get(&mount.volume));
                let message = format!("the files of {} are only sent by quorate compose up", files.source);
                let problem = job.problem("mountOptions", &message);
                if files.path.is_empty() && matches!(volume, Some(quorate_model::Volume::Named { .. })) {
                    warn(global, &problem.to_string());
                } else {
                    problems.push(problem);
                }
            }
        }
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(exit::INVALID, "the jobs cannot run").with_problems(problems))
    }
}
