//! Deletes volumes of a stack.

use quorate_wire::api::{DeleteVolumeRequest, ListVolumeDeletionsRequest};
use quorate_wire::status::Reason;

use super::deployed::Stack;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::has_reason;
use crate::commands::job::warn;
use crate::commands::volume::erasure::{self, Deleted};

/// The names of the volumes that are gone, and why the others are not.
pub(super) type Outcome = (Vec<String>, Vec<Failure>);

/// Deletes the volumes, and waits until their data is erased, and any that an earlier command has left of the stack.
pub(super) async fn erase(context: &Context, stack: &Stack, names: &[String]) -> Outcome {
    let (mut volumes, mut failures) = request(context, stack, names).await;
    let namespace = stack.namespace.clone();
    let of_stack = ListVolumeDeletionsRequest { namespace, stack: stack.name.clone(), ..Default::default() };
    match erasure::unfinished(context, of_stack).await {
        Ok(earlier) => volumes.extend(earlier.into_iter().filter(|volume| !names.contains(&volume.name))),
        Err(error) => failures.push(error.into()),
    }
    failures.extend(erasure::wait(context, &mut volumes).await.err());
    volumes.retain(|volume| !volume.is_pending());
    (conclude(context, volumes), failures)
}

/// Deletes volumes whose names are needed for new ones. Their services are stopped, and must not wait for the old data.
pub(super) async fn discard(context: &Context, stack: &Stack, names: &[String]) -> Outcome {
    let (volumes, failures) = request(context, stack, names).await;
    (conclude(context, volumes), failures)
}

async fn request(context: &Context, stack: &Stack, names: &[String]) -> (Vec<Deleted>, Vec<Failure>) {
    let mut volumes = Vec::new();
    let mut failures = Vec::new();
    for name in names {
        let namespace = stack.namespace.clone();
        let request = DeleteVolumeRequest { namespace, name: name.clone(), ..Default::default() };
        match Deleted::request(context, request).await {
            Ok(volume) => volumes.push(volume),
            // Another client has deleted it.
            Err(error) if has_reason(&error, Reason::ResourceNotFound) => {}
            Err(error) => failures.push(error.into()),
        }
    }
    (volumes, failures)
}

/// Warns of the data that is left, and returns the names.
fn conclude(context: &Context, volumes: Vec<Deleted>) -> Vec<String> {
    for volume in &volumes {
        if volume.is_pending() {
            warn(&context.global, &volume.describe());
        }
        for node in &volume.response.waiting_nodes {
            warn(
                &context.global,
                &format!("node {node} keeps the data of volume {} until it returns", volume.name),
            );
        }
    }
    volumes.into_iter().map(|volume| volume.name).collect()
}
