//! Finds the containers of a stack's services.

use clap::ValueEnum;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_client::ClientError;
use quorate_wire::api::{ListJobVersionsRequest, ListTasksRequest};
use quorate_wire::status::Reason;

use super::deployed::Service;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::render::stack::container::{Container, current};

/// How many calls run at a time. A credential may have 16 requests open on one node.
pub(super) const CONCURRENCY: usize = 8;

/// The values of `--format`, for commands without templates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum ListFormat {
    Table,
    Json,
}

/// The containers of these services, also the stopped ones, by service and replica.
pub(super) async fn of_services(context: &Context, services: &[Service]) -> Result<Vec<Container>, Failure> {
    let lists = stream::iter(services).map(|service| of_service(context, service)).buffered(CONCURRENCY);
    lists.map(empty_if_removed).try_concat().await
}

/// A job can be removed after it was listed, as that of every `compose run --rm` is.
pub(super) fn empty_if_removed<T: Default>(read: Result<T, Failure>) -> Result<T, Failure> {
    match read {
        Err(Failure { missing: Some((Reason::JobNotFound, _)), .. }) => Ok(T::default()),
        other => other,
    }
}

async fn of_service(context: &Context, service: &Service) -> Result<Vec<Container>, Failure> {
    let Service { name, job, container: guest } = service;
    let request = ListTasksRequest {
        namespace: job.namespace.clone(),
        job: job.name.clone(),
        include_ended: true,
        read: context.read(),
        ..ListTasksRequest::default()
    };
    let tasks = current(pages::tasks(context, request).await?.tasks);
    let mut containers: Vec<Container> =
        tasks.into_iter().map(|task| Container::of_service(job, name, guest, task)).collect();
    // The list of versions has only the images of main containers.
    if !guest.is_empty() || containers.iter().all(|container| container.task.job_version == job.version) {
        return Ok(containers);
    }
    // A task of an earlier version may have another image.
    let request = ListJobVersionsRequest {
        namespace: job.namespace.clone(),
        name: job.name.clone(),
        read: context.read(),
    };
    let versions = context.client.list_job_versions(request).await?.versions;
    for container in &mut containers {
        if let Some(version) = versions.iter().find(|one| one.version == container.task.job_version) {
            container.image.clone_from(&version.image);
        }
    }
    Ok(containers)
}

/// Fails with the first error of the containers that could not be asked, and names them all.
pub(super) fn conclude(errors: Vec<(String, ClientError)>) -> Result<(), Failure> {
    let names: Vec<&str> = errors.iter().map(|(name, _)| name.as_str()).collect();
    let missing = format!("no information about {}", names.join(", "));
    errors.into_iter().next().map_or(Ok(()), |(_, error)| Err(Failure::from(error).detail(missing)))
}
