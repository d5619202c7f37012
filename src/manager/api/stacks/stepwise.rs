//! Writes a stack object by object, while some manager does not support cluster version 4.

use quorate_model::Name;
use quorate_wire::{api as pb, status::ApiError};

use super::draft::Step;
use crate::{access::principal, api::common::written, core::Core, request::request_hash_of};

/// What a command adds to the size of its object, in bytes.
const COMMAND_BYTES: usize = 512;

pub(super) async fn commit(
    core: &Core,
    namespace: &Name,
    steps: Vec<Step>,
    request_id: &str,
) -> Result<pb::ApplyStackResponse, ApiError> {
    let mut changes = Vec::new();
    for step in steps {
        changes.push(commit_step(core, namespace, step, request_id).await?);
    }
    let meta = core.meta(&core.node.view());
    Ok(pb::ApplyStackResponse {
        revision: meta.applied_revision,
        meta: Some(meta),
        changes,
        ..Default::default()
    })
}

async fn commit_step(
    core: &Core,
    namespace: &Name,
    step: Step,
    request_id: &str,
) -> Result<pb::StackChange, ApiError> {
    let Step { mut change, commands, hash, bytes, audit, .. } = step;
    let proposer = &core.proposer;
    let bytes = bytes + COMMAND_BYTES;
    for (part, command) in commands {
        let id = step_id(request_id, &format!("{part} {} {}", change.kind, change.name));
        let idempotency = request_hash_of(&id, || hash)?;
        let committed = match audit.clone() {
            Some(audit) => proposer.submit_audited(principal(), idempotency, command, bytes, audit).await,
            None => proposer.submit(principal(), idempotency, command, bytes).await,
        };
        let committed = committed.map_err(|error| {
            let error = core.write_failed(error);
            let message = format!(
                "{} {}: {}; the stack may be partly applied, so repeat the request",
                change.kind, change.name, error.message
            );
            ApiError { message, ..error }
        })?;
        if let Some(name) = change.name.parse::<Name>().ok().filter(|_| change.kind == "job") {
            let job = written::job(&core.node.view(), (namespace, &name), &committed.receipt).job;
            change.job = Some(pb::Job { spec: None, ..job });
        }
    }
    Ok(change)
}

/// The request ID of one write of a stack.
fn step_id(request_id: &str, write: &str) -> String {
    if request_id.is_empty() {
        return String::new();
    }
    let hash = pb::fingerprint(write, &request_id.to_owned());
    format!("{}~{hash:016x}", request_id.get(..40).unwrap_or(request_id))
}
