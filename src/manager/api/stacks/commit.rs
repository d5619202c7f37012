//! `ApplyStack`: writes a whole stack in one command.

use prost::Message as _;
use quorate_model::{JobStatus, Name, Revision, secret::DataKind};
use quorate_state::{
    Command, Receipt, State,
    pb::{ImageOperation, StackApply, StackWrite, stack_operation::Action},
    secret::DataId,
    stack::{STALE_BASIS, write_of},
};
use quorate_wire::{
    api::{self as pb, StackAction},
    status::{ApiError, Reason},
};

use super::{draft::Step, fingerprints, input::Stack, operations, origin, prepare::Writes, sources};
use crate::{
    access::principal,
    api::{JobApi, common::replayed, survival},
    core::proposer::WriteError,
    keys,
    request::request_hash_of,
};

/// How often a stack is planned again because another request has changed it first.
pub(super) const MAX_ATTEMPTS: usize = 16;

pub(super) fn keeps_changing(name: &Name) -> ApiError {
    let text = format!("other requests keep changing stack {name}, so this one changed nothing: repeat it");
    ApiError::new(quorate_state::ErrorKind::Conflict.into(), text)
}

impl JobApi {
    pub(super) async fn apply_whole(
        &self,
        request: pb::ApplyStackRequest,
    ) -> Result<pb::ApplyStackResponse, ApiError> {
        let stack = Stack::accept(request.spec, &request.etags)?;
        // The keyed hashes of secrets exist only once the cluster has a key, which the first attempt may create.
        let hash = || self.request_hash(&stack);
        for _ in 0..MAX_ATTEMPTS {
            let view = self.core.view(None).await?;
            if !stack.rest.secrets.is_empty() && view.keyring_in_use() {
                keys::ensure_key(&self.core).await?;
            }
            // A retry is not planned again: its own writes would make its etags stale.
            if let Some(record) = replayed(&view, request_hash_of(&request.request_id, hash)?.as_ref()) {
                let record = record?;
                let receipt = record.answer.clone()?;
                let is_requested = |job: &Name| stack.job_names().any(|name| name == job);
                let changes =
                    changes_at(&view, (&stack.namespace, &stack.name), record.revision, is_requested);
                return Ok(self.stack_response(
                    (&stack.namespace, &stack.name),
                    changes,
                    record.revision,
                    &receipt,
                ));
            }
            if let Some(response) =
                Box::pin(self.try_commit(stack.clone(), view, &request.request_id, &hash)).await?
            {
                return Ok(response);
            }
        }
        Err(keeps_changing(&stack.name))
    }

    /// The hash is stored, so it must not allow guessing a secret or the sources.
    pub(super) fn request_hash(&self, stack: &Stack) -> u64 {
        let jobs = stack.jobs.iter().map(Into::into).collect();
        let mut hashed = pb::StackSpec { jobs, sources: None, ..stack.rest.clone() };
        hashed.fingerprints.clear();
        let key = keys::data_key(&self.core).ok();
        for secret in &mut hashed.secrets {
            let id =
                DataId { kind: DataKind::Secret, namespace: stack.namespace.as_str(), name: &secret.name };
            secret.value =
                key.as_ref().map(|key| key.fingerprint(&id.key(), &secret.value)).unwrap_or_default().into();
        }
        pb::fingerprint("ApplyStack", &hashed)
    }

    /// Plans and writes a stack. Returns `None`, with nothing written, if the stack has changed since `view`.
    pub(super) async fn try_commit(
        &self,
        stack: Stack,
        view: State,
        request_id: &str,
        hash: &(dyn Fn() -> u64 + Sync),
    ) -> Result<Option<pb::ApplyStackResponse>, ApiError> {
        let mut prepared = self.prepare(stack, view, &[StackAction::Create, StackAction::Update]).await?;
        if prepared.changes_objects() {
            if !prepared.stack.rest.secrets.is_empty() {
                prepared.key = Some(keys::shared_key(&self.core).await?);
            }
            // Resolving images can take seconds, and permissions depend on jobs outside the stack too.
            prepared.view = self.core.node.view();
        }
        let Writes { steps, follow_up, is_needed, after } = prepared.writes(self.core.clock.now())?;
        let stack = &prepared.stack;
        let is_edited = sources::are_edited(&self.core, &prepared.view, stack).await;
        // The state machine makes a revision of any files that a user's request brings.
        let stores_sources = is_edited
            || stack.rest.origin.is_some()
            || !quorate_state::stack::is_recorded(&after, &stack.namespace, stack.name.as_str());
        let forecast = if is_needed { Box::pin(self.forecast(&prepared, after)).await? } else { None };
        let images = (prepared.images != ImageOperation::default()).then(|| prepared.images.into());
        if !is_needed && !is_edited && images.is_none() && stack.restore.is_none() {
            return Ok(Some(self.unchanged(&prepared.view, stack, steps)));
        }
        let changed = steps.iter().filter(|step| step.writes()).filter_map(|step| step.spec.as_deref());
        let devices = changed.flat_map(|spec| spec.device_paths()).map(str::to_owned).collect();
        self.relays.record_devices(devices).await?;
        let (sources, warning) =
            if stores_sources { sources::seal(&self.core, stack).await } else { (None, None) };
        // Sealing the sources may just have created the key.
        let key = keys::data_key(&self.core).ok();
        let change = StackApply {
            namespace: stack.namespace.to_string(),
            stack: stack.name.to_string(),
            basis: Some(prepared.basis),
            writes: in_order(images.as_ref(), &steps, follow_up.iter().chain(&stack.restore))?,
            sources,
            restores: stack.restores,
            origin: stack.rest.origin,
            fingerprints: key.map(|key| fingerprints::sealed(&key, stack)).unwrap_or_default(),
        };
        let bytes = change.encoded_len();
        let idempotency = request_hash_of(request_id, hash)?;
        let committed = match self
            .core
            .proposer
            .submit(principal(), idempotency, Action::Apply(change).into(), bytes)
            .await
        {
            Err(WriteError::Rejected(rejection)) if rejection == STALE_BASIS => return Ok(None),
            result => result.map_err(|error| self.core.write_failed(error))?,
        };
        let mut response = self.stack_response(
            (&stack.namespace, &stack.name),
            Step::changes(steps),
            committed.revision,
            &committed.receipt,
        );
        response.warnings.extend(warning);
        response.warnings.extend(origin::drift_warning(&prepared.view, stack));
        response.warnings.extend(forecast.as_ref().and_then(survival::warning));
        Ok(Some(response))
    }

    fn unchanged(&self, view: &State, stack: &Stack, steps: Vec<Step>) -> pb::ApplyStackResponse {
        let newest = view.stack_revision(&stack.namespace, stack.name.as_str());
        pb::ApplyStackResponse {
            meta: Some(self.core.meta(view)),
            changes: Step::changes(steps),
            revision: view.applied().index.0,
            stack_revision: newest.map_or(0, |newest| newest.number),
            ..Default::default()
        }
    }

    /// The response to a command that was committed at `revision`.
    pub(super) fn stack_response(
        &self,
        (namespace, name): (&Name, &Name),
        mut changes: Vec<pb::StackChange>,
        revision: Revision,
        receipt: &Receipt,
    ) -> pb::ApplyStackResponse {
        let view = self.core.node.view();
        for change in changes.iter_mut().filter(|change| change.kind == "job") {
            let Some(job) = change.name.parse().ok().and_then(|job| view.job_named(namespace, &job)) else {
                continue;
            };
            // With the etag of a later write, the caller could overwrite changes that it has not seen.
            let etag = pb::etag(job.edited.min(revision));
            change.job = Some(pb::Job { spec: None, etag, ..pb::job(&view, job) });
        }
        let stack_revision = match receipt {
            Receipt::Resource { version, .. } => u32::try_from(*version).unwrap_or(u32::MAX),
            _ => 0,
        };
        pb::ApplyStackResponse {
            meta: Some(self.core.meta(&view)),
            changes,
            revision: revision.0,
            operation: operations::recorded_at(
                &view,
                namespace,
                name.as_str(),
                revision.0,
                self.core.clock.now(),
            ),
            stack_revision,
            warnings: Vec::new(),
        }
    }
}

/// The jobs are checked against the platforms of their images, and the `last` commands refer to the jobs.
fn in_order<'a>(
    images: Option<&Command>,
    steps: &[Step],
    last: impl Iterator<Item = &'a Command>,
) -> Result<Vec<StackWrite>, ApiError> {
    let mut writes = Vec::from_iter(images.map(|command| write_of(command, None)));
    for step in steps {
        writes.extend(step.commands.iter().map(|command| write_of(command, step.audit.clone())));
    }
    writes.extend(last.map(|command| write_of(command, None)));
    let all: Option<Vec<StackWrite>> = writes.into_iter().collect();
    all.ok_or_else(|| ApiError::new(Reason::Internal, "a step of the stack is not a write of a user"))
}

/// What the command at `revision` did to the jobs of a stack, as far as they still show it.
pub(super) fn changes_at(
    view: &State,
    (namespace, name): (&Name, &Name),
    revision: Revision,
    is_requested: impl Fn(&Name) -> bool,
) -> Vec<pb::StackChange> {
    let changes = view.stack_jobs(namespace, name.as_str()).filter_map(|job| {
        let action = match job.status {
            _ if job.created == revision => StackAction::Create,
            JobStatus::Purging if job.edited == revision => StackAction::Remove,
            _ if view.is_retiring(job) => StackAction::Remove,
            _ if !is_requested(&job.name) => return None,
            _ if job.edited >= revision => StackAction::Update,
            _ => StackAction::Unchanged,
        };
        Some(Step::new("job", job.name.as_str(), action).change)
    });
    changes.collect()
}
