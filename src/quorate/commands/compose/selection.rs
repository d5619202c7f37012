//! The deployed services that a command acts on.

use quorate_compose::Options;
use quorate_wire::api::removal::{self, UnknownService};
use quorate_wire::api::{Job, JobStatus};
use serde_json::Value;

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::job::warn;
use crate::render::stack::{is_one_off, service_name};

pub(super) struct Selection {
    pub(super) stack: Stack,
    /// The jobs of all the stack's services.
    pub(super) all: Vec<Job>,
    /// Those that were named. Without names, those that the Compose file enables, or all if there is no file.
    pub(super) chosen: Vec<Job>,
    /// The named services that are in the file, but not deployed.
    pub(super) absent: Vec<String>,
    /// Whether all services were chosen only because the Compose file could not be read.
    pub(super) is_guess: bool,
    /// The resolved Compose file, if there is one.
    file: Option<Value>,
}

/// The jobs that stand for the stack's services, and not for single runs.
pub(super) async fn services(context: &Context, stack: &Stack) -> Result<Vec<Job>, Failure> {
    let mut jobs = stack.jobs(context, &[]).await?;
    jobs.retain(|job| job.run_of.is_empty() && !is_one_off(job) && job.status() != JobStatus::Purging);
    Ok(jobs)
}

impl Selection {
    pub(super) async fn of(
        context: &Context,
        project: &ProjectArgs,
        names: &[String],
    ) -> Result<Self, Failure> {
        let (stack, file) = read_file(context, project, names)?;
        let all = services(context, &stack).await?;
        let is_declared = |name: &str| file.as_ref().is_some_and(|file| file["services"].get(name).is_some());
        let mut chosen = all.clone();
        let mut absent = Vec::new();
        if names.is_empty() {
            chosen.retain(|job| file.is_none() || is_declared(service_name(job)));
        } else {
            // A service of the file may have the name of another one's job.
            let is_deployed = |name: &str| {
                all.iter().any(|job| service_name(job) == name || (job.name == name && !is_declared(name)))
            };
            let (present, missing): (Vec<String>, _) =
                names.iter().cloned().partition(|name| is_deployed(name));
            absent = missing;
            if let Some(unknown) = absent.iter().find(|name| !is_declared(name)) {
                return Err(stack.lacks(UnknownService(unknown.clone())));
            }
            chosen.retain(|_| !present.is_empty());
            chosen = removal::select(chosen, &present).map_err(|unknown| stack.lacks(unknown))?;
        }
        let is_guess = names.is_empty() && file.is_none() && has_file(project);
        Ok(Self { stack, all, chosen, absent, is_guess, file })
    }

    /// Fails unless there is a service to act on, and each named one is deployed.
    pub(super) fn require_deployed(&self) -> Result<(), Failure> {
        let stack = &self.stack;
        let message = match self.absent.first() {
            Some(service) => format!("service {service:?} of stack {stack} is not deployed"),
            None if self.chosen.is_empty() => format!("stack {stack} has no deployed services"),
            None => return Ok(()),
        };
        Err(Failure::new(exit::NOT_FOUND, message).hint("quorate compose up    deploy it"))
    }

    /// The jobs that were not chosen.
    pub(super) fn others(&self) -> impl Iterator<Item = &Job> {
        self.all.iter().filter(|job| !self.has(job))
    }

    pub(super) fn has(&self, job: &Job) -> bool {
        self.chosen.iter().any(|chosen| chosen.name == job.name)
    }

    /// Adds the services whose `depends_on` entry for a chosen one has `restart: true`, and theirs in turn.
    pub(super) fn add_restarting_dependents(&mut self) {
        let Some(file) = &self.file else { return };
        let follows = |dependent: &Job, dependency: &Job| {
            let entry = &file["services"][service_name(dependent)]["depends_on"][service_name(dependency)];
            entry["restart"] == true
        };
        loop {
            let next = self.others().find(|job| self.chosen.iter().any(|chosen| follows(job, chosen)));
            let Some(next) = next.cloned() else { return };
            self.chosen.push(next);
        }
    }
}

/// As for Docker Compose, `-p` without `-f` means that no file is read.
fn has_file(project: &ProjectArgs) -> bool {
    project.project_name.is_none() || !project.files.is_empty()
}

/// The stack and its Compose file.
fn read_file(
    context: &Context,
    project: &ProjectArgs,
    names: &[String],
) -> Result<(Stack, Option<Value>), Failure> {
    if !has_file(project) {
        return Ok((Stack::select(context, project)?, None));
    }
    let mut options = Options { allow_missing_files: true, ..project.options(context.namespace.clone())? };
    // Naming a service enables it.
    options.profiles.extend((!names.is_empty()).then(|| "*".to_owned()));
    match quorate_compose::resolve(&options) {
        Ok(file) => {
            let project_name = file["name"].as_str().map(str::to_owned);
            Ok((Stack::select(context, &ProjectArgs { project_name, ..project.clone() })?, Some(file)))
        }
        // A mistake in the file must not keep anyone from stopping what runs.
        Err(problems) => {
            let stack = Stack::select(context, project)?;
            let why = problems.0.first().map(ToString::to_string).unwrap_or_default();
            warn(&context.global, &format!("going by the deployed services, without a Compose file: {why}"));
            Ok((stack, None))
        }
    }
}
