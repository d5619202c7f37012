//! Reads the status of stacks.

use std::collections::BTreeMap;

use quorate_wire::api::verdict::{self, words};
use quorate_wire::api::{GetStackRequest, Job, ListStacksRequest, StackStatus};
use quorate_wire::status::Reason;

use super::context::Context;
use super::failure::Failure;
use super::pages;
use super::wait::has_reason;
use crate::render::stack::{is_one_off, stack_name};

/// `None` if the stack does not exist.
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
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => Ok(None),
        response => Ok(response?.stack),
    }
}

/// The stacks of the listed namespaces.
pub(crate) async fn list(context: &Context) -> Result<Vec<StackStatus>, Failure> {
    let request = ListStacksRequest {
        namespace: context.listed_namespace(),
        read: context.read(),
        ..ListStacksRequest::default()
    };
    Ok(pages::stacks(context, request).await?.stacks)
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
