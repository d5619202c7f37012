//! `RestoreStack`: starts all restores in one write, with the stack's jobs if they are sent.

use std::collections::BTreeSet;

use quorate_model::{Invalid, Name, protection::check_rate};
use quorate_state::{Command, ErrorKind, State, pb::stack_operation::Action, stack::transfers_started_at};
use quorate_wire::{
    api::{self as pb, namespace},
    common::moment,
    status::ApiError,
};

use super::{
    optional_node, placement,
    plan::{Plan, plan},
    scope::{self, Scope},
};
use crate::{
    api::{
        JobApi,
        common::{replayed, written},
        stacks::{
            commit::{MAX_ATTEMPTS, changes_at, keeps_changing},
            input::Stack,
        },
        volumes::backups::choice::Wish,
    },
    keys,
    request::{invalid, name, request_hash_of},
};

/// Longer than any ID of a cluster.
const MAX_CLUSTER_BYTES: usize = 64;

impl JobApi {
    pub(in crate::api::stacks) async fn restore_whole(
        &self,
        request: pb::RestoreStackRequest,
    ) -> Result<pb::RestoreStackResponse, ApiError> {
        let namespace = namespace(&request.namespace)?;
        let stack = name("name", &request.name)?;
        let deployment = scope::accept(&namespace, &stack, request.spec.clone())?;
        let node = optional_node(&request.node)?;
        let wish = wish(&request)?;
        // As in ApplyStack, the hash must not allow guessing a secret.
        let hash = || {
            let rest = pb::RestoreStackRequest { spec: None, ..request.clone() };
            pb::fingerprint("RestoreStack", &rest)
                ^ deployment.as_ref().map_or(0, |sent| self.request_hash(sent))
        };
        for _ in 0..MAX_ATTEMPTS {
            let view = self.core.view(None).await?;
            if deployment.as_ref().is_some_and(|sent| !sent.rest.secrets.is_empty()) && view.keyring_in_use()
            {
                keys::ensure_key(&self.core).await?;
            }
            let key = request_hash_of(&request.request_id, hash)?;
            if let Some(record) = replayed(&view, key.as_ref()).transpose()? {
                let receipt = record.answer.clone()?;
                let applied = deployment.as_ref().map(|sent| {
                    let is_requested = |job: &Name| sent.job_names().any(|name| name == job);
                    let changes = changes_at(&view, (&namespace, &stack), record.revision, is_requested);
                    self.stack_response((&namespace, &stack), changes, record.revision, &receipt)
                });
                return Ok(self.started(&namespace, record.revision.0, applied, Default::default()));
            }

            let scope = Box::pin(self.scope(&request.namespace, &request.name, request.spec.clone())).await?;
            let (command, planned) =
                Box::pin(self.plan_restore(&scope, &request, node.as_ref(), &wish)).await?;
            if request.validate_only {
                return Ok(planned);
            }
            let Some(sent) = scope.deployment else {
                let done = Box::pin(written::operation(&self.core, command, key, false)).await?;
                return Ok(self.started(&namespace, done.revision, None, planned));
            };
            let sent = Stack { restore: Some(command), ..sent };
            if let Some(applied) =
                Box::pin(self.try_commit(sent, scope.stored, &request.request_id, &hash)).await?
            {
                return Ok(self.started(&namespace, applied.revision, Some(applied), planned));
            }
        }
        Err(keeps_changing(&stack))
    }

    /// The response to a restore that was committed at `revision`.
    fn started(
        &self,
        namespace: &Name,
        revision: u64,
        applied: Option<pb::ApplyStackResponse>,
        planned: pb::RestoreStackResponse,
    ) -> pb::RestoreStackResponse {
        let view = self.core.node.view();
        let transfers = transfers_started_at(&view, namespace.as_str(), revision);
        pb::RestoreStackResponse {
            meta: Some(self.core.meta(&view)),
            transfers,
            applied,
            revision,
            ..planned
        }
    }

    /// The command that starts the restores, and its description.
    async fn plan_restore(
        &self,
        scope: &Scope,
        request: &pb::RestoreStackRequest,
        node: Option<&Name>,
        wish: &Wish,
    ) -> Result<(Command, pb::RestoreStackResponse), ApiError> {
        let now = self.core.clock.now();
        let repositories = Box::pin(self.read_repositories(scope, node, wish.at)).await?;
        let plan = plan(scope, &repositories, wish, now)?;
        require_expected(&plan, request)?;
        let new_jobs = scope.deployment.as_ref().map(|sent| sent.jobs.clone()).unwrap_or_default();
        let place = move |state: &State| placement::with_tasks(state, &new_jobs, now);
        let placed = self.core.plans.compute(&plan.state, Some(&scope.namespace), place).await?;

        let (start, restores) = placement::place(scope, &plan, &placed, node, request.limit_rate, now)?;
        let described = pb::RestoreStackResponse {
            meta: Some(self.core.meta(&scope.stored)),
            restores,
            omitted: plan.omitted.clone(),
            paths: scope.paths(),
            ..Default::default()
        };
        Ok((Action::StartTransfers(start).into(), described))
    }
}

fn wish(request: &pb::RestoreStackRequest) -> Result<Wish, ApiError> {
    check_rate("limit_rate", request.limit_rate).map_err(invalid)?;
    let choice = request.choice.clone().unwrap_or_default();
    if choice.cluster.len() > MAX_CLUSTER_BYTES || !choice.cluster.chars().all(|c| c.is_ascii_graphic()) {
        return Err(invalid(Invalid::new(
            "choice.cluster",
            "expected an ID that quorate compose backups lists",
        )));
    }
    Ok(Wish {
        at: choice.time.as_ref().map(moment),
        cluster: choice.cluster,
        allow_unverified: choice.allow_unverified,
        adopt: true,
    })
}

/// Refuses to restore other backups than those that the user has confirmed.
fn require_expected(plan: &Plan<'_>, request: &pb::RestoreStackRequest) -> Result<(), ApiError> {
    let expected: BTreeSet<&String> = request.choice.iter().flat_map(|choice| &choice.expected_ids).collect();
    let chosen: BTreeSet<&String> = plan.groups.iter().flatten().map(|part| &part.backup.id).collect();
    if expected.is_empty() || expected == chosen {
        return Ok(());
    }
    let text = "the backups have changed since the restore was planned, so nothing was restored: repeat it";
    Err(ApiError::new(ErrorKind::Conflict.into(), text))
}
