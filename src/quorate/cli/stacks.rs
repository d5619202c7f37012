//! Reads the status of stacks, also from managers that do not derive one.

use std::collections::BTreeMap;

use quorate_wire::api::verdict::{self, words};
use quorate_wire::api::{GetStackRequest, Job, ListJobsRequest, ListStacksRequest, StackStatus};
use quorate_wire::status::Reason;

use super::context::Context;
use super::failure::Failure;
use super::pages;
use super::wait::{has_reason, is_from_older_manager};
use crate::render::stack::{is_one_off, stack_name};

/// `None` if the stack does not exist, or the manager is too old.
pub(crate) async fn get(
    context: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<StackStatus>, Failure> {
    let request = GetStackRequest {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        read: context.read(),
        ..GetStackRequest::default()
    };
    match context.client.get_stack(request).await {
        Err(error) if is_from_older_manager(&error) || has_reason(&error, Reason::ResourceNotFound) => {
            Ok(None)
        }
        response => Ok(response?.stack),
    }
}

/// The stacks of the namespaces that a listing of jobs covers.
pub(crate) async fn list(context: &Context, jobs: ListJobsRequest) -> Result<Vec<StackStatus>, Failure> {
    let request = ListStacksRequest {
        namespace: jobs.namespace.clone(),
        read: context.read(),
        ..ListStacksRequest::default()
    };
    match context.client.list_stacks(request.clone()).await {
        Ok(first) if first.next_page_token.is_empty() => Ok(first.stacks),
        Ok(_) => Ok(pages::stacks(context, request).await?.stacks),
        Err(error) if is_from_older_manager(&error) => {
            Ok(of_jobs(context, &pages::jobs(context, jobs).await?.jobs))
        }
        Err(error) => Err(error.into()),
    }
}

/// What jobs alone show of their stacks: the services, but neither health nor conditions.
pub(crate) fn of_jobs(context: &Context, jobs: &[Job]) -> Vec<StackStatus> {
    let mut all = BTreeMap::new();
    for job in jobs.iter().filter(|job| !stack_name(job).is_empty() && !is_one_off(job)) {
        for service in verdict::services(&[(job.clone(), Vec::new())], 0, context.now()) {
            let stack = all.entry((&job.namespace, stack_name(job))).or_insert_with(|| StackStatus {
                namespace: job.namespace.clone(),
                name: stack_name(job).to_owned(),
                ..StackStatus::default()
            });
            words::count(stack, job, &service);
            stack.services.push(service);
        }
    }
    all.into_values().collect()
}
