//! `StackService`.

mod draft;
mod images;
mod input;
mod removal;
mod survey;

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use quorate_base::time::Timestamp;
use quorate_model::{JobSpec, Name};
use quorate_pki::keyring::DataKey;
use quorate_state::{State, pb::ImageOperation};
use quorate_wire::{
    api::{
        self as pb, StackAction,
        stack_service_client::StackServiceClient,
        stack_service_server::{StackService, StackServiceServer},
    },
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use self::{
    draft::{Draft, Step},
    images::Tags,
    input::Stack,
    survey::Survey,
};
use crate::{
    access::principal,
    api::{
        Context, JobApi,
        common::{
            apply_to, version_gate,
            written::{self, with_request_id},
        },
        jobs::plan,
    },
    keys::{self, sealing},
    request::{
        MAX_RESPONSE_BYTES,
        leader::{LeaderRequest, writes},
        request_hash_of,
    },
    transport::intake::MAX_API_MESSAGE,
};

/// What a command adds to the size of its object, in bytes.
const COMMAND_BYTES: usize = 512;

pub(super) fn server(context: &Context<'_>) -> StackServiceServer<JobApi> {
    let api = JobApi::new(context.core.clone(), context.router.clone(), context.relays.clone());
    StackServiceServer::new(api).max_decoding_message_size(MAX_API_MESSAGE).accept_compressed(Gzip)
}

writes!(ApplyStackRequest);
impl LeaderRequest for pb::PlanStackRequest {}

/// A stack that has passed validation, with its images resolved.
struct Prepared {
    stack: Stack,
    /// The state to start from, which knows `key`.
    view: State,
    key: Option<DataKey>,
    /// The warnings of each job.
    warnings: BTreeMap<String, Vec<String>>,
    survey: Survey,
    /// What is recorded about the images before the jobs are written.
    images: ImageOperation,
}

impl Prepared {
    fn steps(&self, now: Timestamp) -> Result<Vec<Step>, ApiError> {
        let mut steps = Draft::new(&self.stack, &self.view, self.key.as_ref(), &self.survey, now)?.steps;
        for change in steps.iter_mut().map(|step| &mut step.change).filter(|change| change.kind == "job") {
            change.warnings.extend(self.warnings.get(&change.name).cloned().unwrap_or_default());
            let job =
                change.name.parse().ok().and_then(|name| self.view.job_named(&self.stack.namespace, &name));
            change.job = job.map(|job| pb::Job { spec: None, ..pb::job(&self.view, job) });
        }
        Ok(steps)
    }
}

impl JobApi {
    /// The checks that must pass before a stack is forwarded to the leader.
    async fn admit_stack(&self, spec: Option<&pb::StackSpec>) -> Result<(), ApiError> {
        if spec.is_some_and(|spec| !spec.secrets.is_empty()) {
            keys::require_private(&self.core, None)?;
        }
        version_gate::require(&self.core, "stacks").await?;
        for job in spec.map(|spec| spec.jobs.as_slice()).unwrap_or_default() {
            version_gate::check(&self.core, Some(job)).await?;
        }
        Ok(())
    }

    /// Validates a stack, then resolves the images of the jobs whose action is in `resolve`. Unchanged jobs ask no
    /// registry unless they are to be pulled.
    async fn prepare(
        &self,
        mut stack: Stack,
        mut view: State,
        resolve: &[StackAction],
    ) -> Result<Prepared, ApiError> {
        let now = self.core.clock.now();
        let mut key = keys::data_key(&self.core).ok();
        if !stack.rest.secrets.is_empty() {
            let (found, init) = sealing::dry_run_key(&self.core, &view).await?;
            init.map(|init| apply_to(&mut view, now, init)).transpose()?;
            key = Some(found);
        }
        let tags = Tags::fill_in(&view, &mut stack);
        let Draft { state, steps, .. } = Draft::new(&stack, &view, key.as_ref(), &Survey::default(), now)?;
        // The draft has checked that the caller may mount what the nodes are asked about.
        let survey = self.survey(&view, &steps).await;
        let changed: BTreeSet<String> = steps
            .into_iter()
            .filter(|step| step.spec.is_some() && resolve.contains(&step.change.action()))
            .map(|step| step.change.name)
            .collect();
        let (warnings, images) = Box::pin(tags.resolve(&self.relays, &state, &mut stack, &changed)).await?;
        Ok(Prepared { stack, view, key, warnings, survey, images })
    }

    /// Asks the nodes about the data of the jobs that change.
    async fn survey(&self, view: &State, steps: &[Step]) -> Survey {
        let changed = steps.iter().filter(|step| !step.commands.is_empty());
        let jobs: Vec<&JobSpec> = changed.filter_map(|step| step.spec.as_deref()).collect();
        match survey::question(view, &jobs) {
            Some(locations) => Survey(self.relays.locate(&survey::nodes(view), locations).await),
            None => Survey::default(),
        }
    }

    async fn plan_whole(&self, request: pb::PlanStackRequest) -> Result<pb::PlanStackResponse, ApiError> {
        let stack = Stack::accept(request.spec, &BTreeMap::new())?;
        let view = self.core.view(request.read.as_ref()).await?;
        let meta = Some(self.core.meta(&view));
        let now = self.core.clock.now();
        let capabilities = survey::common_capabilities(&view);
        let prepared = self.prepare(stack, view, &[StackAction::Update]).await?;
        let steps = prepared.steps(now)?;
        let place = move |view: &State| with_placement(view.clone(), steps, now);
        let changes =
            self.core.plans.compute(&prepared.view, Some(&prepared.stack.namespace), place).await??;
        Ok(pb::PlanStackResponse { meta, changes, capabilities })
    }

    async fn apply_whole(&self, request: pb::ApplyStackRequest) -> Result<pb::ApplyStackResponse, ApiError> {
        let stack = Stack::accept(request.spec, &request.etags)?;
        request_hash_of(&request.request_id, || 0)?;
        let view = self.core.view(None).await?;
        let mut prepared = self.prepare(stack, view, &[StackAction::Create, StackAction::Update]).await?;
        if !prepared.stack.rest.secrets.is_empty() {
            prepared.key = Some(keys::shared_key(&self.core).await?);
        }
        // Resolving images can take seconds.
        prepared.view = self.core.node.view();
        let mut changes = Vec::new();
        let steps = prepared.steps(self.core.clock.now())?;
        self.core.record_images(std::mem::take(&mut prepared.images)).await?;
        for step in steps {
            changes.push(self.commit_step(&prepared.stack.namespace, step, &request.request_id).await?);
        }
        let meta = self.core.meta(&self.core.node.view());
        Ok(pb::ApplyStackResponse { revision: meta.applied_revision, meta: Some(meta), changes })
    }

    async fn commit_step(
        &self,
        namespace: &Name,
        step: Step,
        request_id: &str,
    ) -> Result<pb::StackChange, ApiError> {
        let Step { mut change, commands, hash, bytes, audit, .. } = step;
        let proposer = &self.core.proposer;
        let bytes = bytes + COMMAND_BYTES;
        for (part, command) in commands {
            let id = step_id(request_id, &format!("{part} {} {}", change.kind, change.name));
            let idempotency = request_hash_of(&id, || hash)?;
            let committed = match audit.clone() {
                Some(audit) => proposer.submit_audited(principal(), idempotency, command, bytes, audit).await,
                None => proposer.submit(principal(), idempotency, command, bytes).await,
            };
            let committed = committed.map_err(|error| {
                let error = self.core.write_failed(error);
                let message = format!(
                    "{} {}: {}; the stack may be partly applied, so repeat the request",
                    change.kind, change.name, error.message
                );
                ApiError { message, ..error }
            })?;
            if let Some(name) = change.name.parse::<Name>().ok().filter(|_| change.kind == "job") {
                let job = written::job(&self.core.node.view(), (namespace, &name), &committed.receipt).job;
                change.job = Some(pb::Job { spec: None, ..job });
            }
        }
        Ok(change)
    }
}

/// The request ID of one write of a stack.
fn step_id(request_id: &str, write: &str) -> String {
    if request_id.is_empty() {
        return String::new();
    }
    let hash = pb::fingerprint(write, &request_id.to_owned());
    format!("{}~{hash:016x}", request_id.get(..40).unwrap_or(request_id))
}

/// Simulates the rollouts one after another, so that each job sees the capacity that the earlier ones leave.
fn with_placement(
    mut state: State,
    steps: Vec<Step>,
    now: Timestamp,
) -> Result<Vec<pb::StackChange>, ApiError> {
    let view = state.clone();
    let mut planned = Vec::new();
    let mut diff_bytes = pb::MAX_ITEMS_BYTES / 2;
    for Step { mut change, commands, spec, .. } in steps {
        let spec = spec.filter(|_| !commands.is_empty());
        for (_, command) in commands {
            apply_to(&mut state, now, command)?;
        }
        if let Some(spec) = spec {
            let outcome = quorate_orchestrator::dry_run(&state, spec.clone(), now)?;
            let mut plan = plan::response(&view, &spec, &outcome)?;
            // The diffs of all jobs share one message.
            pb::fit_diff(&mut plan.diff, diff_bytes);
            diff_bytes = diff_bytes.saturating_sub(plan.diff.iter().map(prost::Message::encoded_len).sum());
            change.plan = Some(plan);
            state = outcome.state;
        }
        planned.push(change);
    }
    Ok(planned)
}

#[quorate_service_macro::service]
impl StackService for JobApi {
    async fn plan_stack(
        &self,
        request: Request<pb::PlanStackRequest>,
    ) -> Result<Response<pb::PlanStackResponse>, Status> {
        self.admit_stack(request.get_ref().spec.as_ref()).await?;
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .plan_stack(request)
                .await
        };
        self.router.write(request, |body| self.plan_whole(body).boxed(), forward).await
    }

    async fn plan_stack_removal(
        &self,
        request: Request<pb::PlanStackRemovalRequest>,
    ) -> Result<Response<pb::PlanStackRemovalResponse>, Status> {
        Ok(Response::new(removal::plan(&self.core, request.into_inner()).await?))
    }

    async fn apply_stack(
        &self,
        request: Request<pb::ApplyStackRequest>,
    ) -> Result<Response<pb::ApplyStackResponse>, Status> {
        self.admit_stack(request.get_ref().spec.as_ref()).await?;
        let forward = async |channel, request| StackServiceClient::new(channel).apply_stack(request).await;
        let id = request.get_ref().request_id.clone();
        self.router
            .write(request, |body| self.apply_whole(body).boxed(), forward)
            .await
            .map_err(with_request_id(id))
    }
}
