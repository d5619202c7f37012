//! The deployed services that a command acts on.

use quorate_compose::Options;
use quorate_wire::api::lifecycle::is_stopped;
use quorate_wire::api::removal::UnknownService;
use quorate_wire::api::{Job, JobStatus};
use serde_json::Value;

use super::deployed::{Service, Stack, services_of};
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::job::warn;
use crate::render::stack::is_one_off;

pub(super) struct Selection {
    pub(super) stack: Stack,
    /// All the stack's services.
    pub(super) all: Vec<Service>,
    /// Those that were named. Without names, those that the Compose file enables, or all if there is no file.
    pub(super) chosen: Vec<Service>,
    /// The named services that are in the file, but not deployed.
    pub(super) absent: Vec<String>,
    /// Whether all services were chosen only because the Compose file could not be read.
    pub(super) is_guess: bool,
    /// The resolved Compose file, if there is one.
    file: Option<Value>,
}

/// The jobs that stand for the stack's services, and not for single runs.
pub(super) async fn jobs(context: &Context, stack: &Stack) -> Result<Vec<Job>, Failure> {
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
        let all = services_of(&jobs(context, &stack).await?);
        let is_declared = |name: &str| file.as_ref().is_some_and(|file| file["services"].get(name).is_some());
        let mut chosen = all.clone();
        let mut absent: Vec<String> = Vec::new();
        if names.is_empty() {
            chosen.retain(|service| file.is_none() || is_declared(&service.name));
        } else {
            // A service of the file may have the name of another one's job.
            let means = |name: &str, service: &Service| {
                service.name == name || (!is_declared(name) && service.is_named(name, &all))
            };
            absent
                .extend(names.iter().filter(|name| !all.iter().any(|service| means(name, service))).cloned());
            if let Some(unknown) = absent.iter().find(|name| !is_declared(name)) {
                return Err(stack.lacks(UnknownService(unknown.clone())));
            }
            chosen.retain(|service| names.iter().any(|name| means(name, service)));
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

    pub(super) fn names(&self) -> Vec<String> {
        self.chosen.iter().map(|service| service.name.clone()).collect()
    }

    /// The services that were not chosen.
    fn others(&self) -> impl Iterator<Item = &Service> {
        self.all.iter().filter(|service| self.chosen.iter().all(|chosen| chosen.name != service.name))
    }

    /// Without names, the user may expect the whole stack to stop.
    pub(super) fn warn_of_others(&self, context: &Context) {
        for service in self.others().filter(|service| !is_stopped(&service.job)) {
            let why = "it is not in the file, or its profile is off";
            warn(&context.global, &format!("service {} keeps running, because {why}", service.name));
        }
    }

    /// Adds the services whose `depends_on` entry for a chosen one has `restart: true`, and theirs in turn. The jobs of
    /// earlier releases do not record that, so the leader cannot always tell.
    pub(super) fn add_restarting_dependents(&mut self) {
        let Some(file) = &self.file else { return };
        let follows = |dependent: &Service, dependency: &Service| {
            let entry = &file["services"][&dependent.name]["depends_on"][&dependency.name];
            entry["restart"] == true
        };
        loop {
            let next = self.others().find(|other| self.chosen.iter().any(|chosen| follows(other, chosen)));
            let Some(next) = next.cloned() else { return };
            self.chosen.push(next);
        }
    }
}

/// As for Docker Compose, `-p` without `-f` means that no file is read.
pub(super) fn has_file(project: &ProjectArgs) -> bool {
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
