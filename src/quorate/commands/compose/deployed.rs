//! Finds the objects of a deployed stack.

use std::collections::BTreeMap;
use std::fmt;

use futures::{StreamExt as _, stream};
use quorate_model::stack::guests;
use quorate_model::{JobSpec, Name};
use quorate_wire::api::removal::{self, UnknownService};
use quorate_wire::api::{
    GetServiceRequest, Job, ListJobsRequest, ListTasksRequest, ListVolumesRequest, Task, Volume,
};
use quorate_wire::status::Reason;

use super::containers::CONCURRENCY;
use super::project::ProjectArgs;
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::render::stack::{published, service_name, volume_location};

/// The name of a stack.
pub(crate) struct Stack {
    pub(super) namespace: String,
    pub(super) name: String,
}

/// A deployed service.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) job: Job,
    /// Its container, if it shares the network of another service and so runs in that one's job. Otherwise empty.
    pub(super) container: String,
}

/// The service of each job, followed by those that share its network.
pub(super) fn services_of(jobs: &[Job]) -> Vec<Service> {
    let mut services = Vec::new();
    for job in jobs {
        let service = |name: &str, container: &str| Service {
            name: name.to_owned(),
            job: job.clone(),
            container: container.to_owned(),
        };
        services.push(service(service_name(job), ""));
        let spec = job.spec.clone().and_then(|spec| JobSpec::try_from(spec).ok());
        services
            .extend(spec.iter().flat_map(guests).map(|(name, container)| service(name, container.as_str())));
    }
    services
}

impl Service {
    /// Whether `name` means this one of `all`. The name of a job stands for its service, unless a service has it too.
    pub(super) fn is_named(&self, name: &str, all: &[Self]) -> bool {
        let is_own_job = self.container.is_empty() && self.job.name == name;
        self.name == name || (is_own_job && all.iter().all(|other| other.name != name))
    }
}

/// The specs of a stack's jobs.
pub(super) struct Deployed(pub(super) Vec<JobSpec>);

impl Deployed {
    pub(super) fn spec(&self, job: &str) -> Option<&JobSpec> {
        self.0.iter().find(|spec| spec.name.as_str() == job)
    }
}

impl fmt::Display for Stack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Stack {
    /// The stack that the flags or the Compose file name.
    pub(super) fn select(context: &Context, project: &ProjectArgs) -> Result<Self, Failure> {
        let name = quorate_compose::stack_name(&project.options(context.namespace.clone())?)?;
        let namespace = context.namespace.clone().unwrap_or_else(Name::default_namespace);
        Ok(Self { namespace: namespace.to_string(), name: name.to_string() })
    }

    pub(super) fn of(project: &quorate_compose::Project) -> Self {
        Self { namespace: project.namespace.to_string(), name: project.name.to_string() }
    }

    pub(super) async fn deployed(&self, context: &Context) -> Result<Deployed, Failure> {
        let specs = self.jobs(context, &[]).await?.into_iter().filter_map(|job| job.spec);
        Ok(Deployed(specs.filter_map(|spec| JobSpec::try_from(spec).ok()).collect()))
    }

    pub(super) fn key(&self, job: &str) -> JobKey {
        JobKey { namespace: self.namespace.clone(), name: job.to_owned() }
    }

    /// The jobs of the named services, or all of them if none is named.
    pub(super) async fn jobs(&self, context: &Context, services: &[String]) -> Result<Vec<Job>, Failure> {
        let namespace = self.namespace.clone();
        let stack = self.name.clone();
        let request = ListJobsRequest { namespace, stack, read: context.read(), ..Default::default() };
        let jobs = pages::jobs(context, request).await?.jobs;
        removal::select(jobs, services).map_err(|unknown| self.lacks(unknown))
    }

    /// The named services, or all of them if none is named.
    pub(super) async fn services(
        &self,
        context: &Context,
        names: &[String],
    ) -> Result<Vec<Service>, Failure> {
        let all = services_of(&self.jobs(context, &[]).await?);
        if let Some(unknown) =
            names.iter().find(|name| !all.iter().any(|service| service.is_named(name, &all)))
        {
            return Err(self.lacks(UnknownService(unknown.clone())));
        }
        let is_wanted =
            |service: &&Service| names.is_empty() || names.iter().any(|name| service.is_named(name, &all));
        Ok(all.iter().filter(is_wanted).cloned().collect())
    }

    /// The tasks of one of its jobs, ordered by slot and then by age.
    pub(super) async fn tasks(
        &self,
        context: &Context,
        job: &str,
        include_ended: bool,
    ) -> Result<Vec<Task>, Failure> {
        let namespace = self.namespace.clone();
        let job = job.to_owned();
        let request =
            ListTasksRequest { namespace, job, include_ended, read: context.read(), ..Default::default() };
        match pages::tasks(context, request).await {
            // A job that has just been purged has no tasks.
            Err(Failure { missing: Some((Reason::JobNotFound, _)), .. }) => Ok(Vec::new()),
            listed => Ok(listed?.tasks),
        }
    }

    pub(super) fn lacks(&self, UnknownService(service): UnknownService) -> Failure {
        let failure = Failure::new(exit::NOT_FOUND, format!("stack {self} has no service {service:?}"));
        failure.hint(format!("quorate compose -p {} ps    list its services", self.name))
    }

    pub(super) async fn volumes(&self, context: &Context) -> Result<Vec<Volume>, Failure> {
        let namespace = self.namespace.clone();
        let stack = self.name.clone();
        let request = ListVolumesRequest { namespace, stack, read: context.read(), ..Default::default() };
        Ok(pages::volumes(context, request).await?.volumes)
    }

    /// The published ports and routes of these jobs, by name. Empty if the caller may not read them.
    pub(super) async fn ports(&self, context: &Context, jobs: &[Job]) -> BTreeMap<String, Vec<String>> {
        let is_exposed = |job: &&Job| {
            job.spec.as_ref().is_some_and(|spec| {
                !spec.ports.is_empty() || spec.job_options.iter().any(|options| !options.routes.is_empty())
            })
        };
        // A listing would cost as much as the whole namespace.
        let calls = jobs.iter().filter(is_exposed).map(|job| {
            let JobKey { namespace, name } = self.key(&job.name);
            context.client.get_service(GetServiceRequest { namespace, name, read: context.read() })
        });
        let responses = stream::iter(calls).buffered(CONCURRENCY).collect::<Vec<_>>();
        let (responses, gateway) = tokio::join!(responses, context.gateway_ports());
        let services = responses.into_iter().filter_map(|response| response.ok()?.service);
        services.map(|service| (service.name.clone(), published(&service, gateway))).collect()
    }

    /// Where the stack can be reached and where the data of some jobs is, as far as that can be read. `--verbose` adds the
    /// data of the other jobs.
    pub(super) async fn locations(&self, context: &Context, jobs_with_new_volumes: &[String]) -> Vec<String> {
        let jobs = self.jobs(context, &[]).await.unwrap_or_default();
        let (ports, volumes) = tokio::join!(self.ports(context, &jobs), self.volumes(context));
        let mut lines = Vec::new();
        for job in jobs {
            let ports = ports.get(&job.name).filter(|ports| !ports.is_empty());
            lines
                .extend(ports.map(|ports| format!("  service {}: {}", service_name(&job), ports.join(", "))));
        }
        let is_new = |volume: &Volume| volume.jobs.iter().any(|job| jobs_with_new_volumes.contains(job));
        let mut volumes = volumes.unwrap_or_default();
        volumes.retain(|volume| context.global.verbose > 0 || is_new(volume));
        lines.extend(volumes.iter().map(|volume| format!("  {}", volume_location(volume))));
        lines
    }
}
