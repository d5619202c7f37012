//! Validates a stack against the cluster, and asks the nodes what its writes depend on: images and the places of data.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::time::Timestamp;
use quorate_model::{JobSpec, NodeStatus, job::SERVICE_LABEL};
use quorate_orchestrator::volumes::standby;
use quorate_pki::keyring::DataKey;
use quorate_state::{
    Command, State,
    pb::{ImageOperation, StackBasis},
};
use quorate_wire::{
    agent::LocateOrder,
    api::{self as pb, StackAction},
    status::ApiError,
};

use super::{
    draft::{Draft, Step},
    fingerprints,
    images::{self, Tags},
    input::Stack,
    operations::{self, FollowUp, anonymous_volumes},
    origin,
    survey::{self, Survey},
};
use crate::{
    api::{
        JobApi,
        common::{apply_to, client_addresses},
        survival,
    },
    keys::{self, sealing},
};

/// A stack that has passed validation, with its images resolved.
pub(super) struct Prepared {
    pub(super) stack: Stack,
    /// The state to start from, which knows `key`.
    pub(super) view: State,
    pub(super) key: Option<DataKey>,
    /// What the images and the other lookups are based on.
    pub(super) basis: StackBasis,
    /// What is recorded about the images before the jobs are written.
    pub(super) images: ImageOperation,
    /// The warnings of each job.
    warnings: BTreeMap<String, Vec<String>>,
    pub(super) survey: Survey,
    /// The steps of a stack in which no object changes. They need not be worked out a second time.
    unchanged: Option<Vec<Step>>,
}

/// Everything that applying a stack does.
pub(super) struct Writes {
    pub(super) steps: Vec<Step>,
    /// Records the work that the leader goes on with.
    pub(super) follow_up: Option<Command>,
    /// Whether anything is written, be it only a revision.
    pub(super) is_needed: bool,
    /// The state after the steps.
    pub(super) after: State,
}

impl Prepared {
    pub(super) fn changes_objects(&self) -> bool {
        self.unchanged.is_none()
    }

    pub(super) fn writes(&mut self, now: Timestamp) -> Result<Writes, ApiError> {
        let stack = &self.stack;
        let (after, mut steps) = match self.unchanged.take() {
            Some(steps) => (self.view.clone(), steps),
            None => {
                let draft = Draft::new(stack, &self.view, self.key.as_ref(), &self.survey, now)?;
                (draft.state, draft.steps)
            }
        };
        for change in steps.iter_mut().map(|step| &mut step.change).filter(|change| change.kind == "job") {
            change.warnings.extend(self.warnings.get(&change.name).cloned().unwrap_or_default());
            let job = change.name.parse().ok().and_then(|name| self.view.job_named(&stack.namespace, &name));
            let next = change.name.parse().ok().and_then(|name| after.job_named(&stack.namespace, &name));
            change.warnings.extend(next.and_then(|next| client_addresses::warning(&after, next.spec()?)));
            change.job = job.map(|job| pb::Job { spec: None, ..pb::job(&self.view, job) });
        }
        name_renewed_volumes(&after, stack, &mut steps);
        warn_of_void_standby(&after, stack, &mut steps);
        let follow_up = follow_up(&self.view, &after, stack)?;
        let lacks_revision = || {
            !stack.jobs.is_empty()
                && !quorate_state::stack::is_recorded(&after, &stack.namespace, stack.name.as_str())
        };
        let is_needed = steps.iter().any(Step::writes)
            || follow_up.is_some()
            || origin::affects_source(&self.view, stack)
            || fingerprints::has_news(&self.view, self.key.as_ref(), stack)
            || lacks_revision();
        Ok(Writes { steps, follow_up, is_needed, after })
    }
}

/// A preview must name the data that goes. Jobs can share such a volume, so the first of them reports all.
fn name_renewed_volumes(after: &State, stack: &Stack, steps: &mut [Step]) {
    let renewed = stack.renewed_jobs();
    let is_renewed = |step: &&mut Step| step.spec.as_ref().is_some_and(|spec| renewed.contains(&spec.name));
    let Some(step) = steps.iter_mut().find(is_renewed) else { return };
    for volume in anonymous_volumes::of_jobs(after, &stack.namespace, &stack.name, &renewed) {
        step.change.warnings.push(format!("renewing anonymous volumes deletes volume {volume}"));
    }
}

/// Jobs can share a standby copy, so the first job reports all.
fn warn_of_void_standby(after: &State, stack: &Stack, steps: &mut [Step]) {
    let Some(step) = steps.iter_mut().find(|step| step.spec.is_some()) else { return };
    step.change.warnings.extend(standby::warnings::of_stack(after, &stack.namespace, stack.name.as_str()));
}

fn follow_up(before: &State, after: &State, stack: &Stack) -> Result<Option<Command>, ApiError> {
    let request = &stack.rest;
    let mut prune = request.prune.then(|| pb::StackPruning {
        keep_secrets: request.secrets.iter().map(|data| data.name.clone()).collect(),
        keep_configs: request.configs.iter().map(|data| data.name.clone()).collect(),
        keep_networks: request.networks.iter().map(|network| network.name.clone()).collect(),
    });
    if let Some(pruning) = prune.as_mut().filter(|_| request.origin.is_some()) {
        origin::keep_for_rollbacks(before, stack, pruning);
    }
    let work = FollowUp {
        jobs: stack.job_names().filter(|job| !stack.stopped.contains(*job)).cloned().collect(),
        start: !request.no_start,
        no_deps: request.no_deps || stack.is_rollback(),
        may_supersede: before
            .running_intents_of(stack.namespace.as_str(), stack.name.as_str())
            .next()
            .is_some(),
        renew_volumes: stack.renewed_jobs(),
        prune,
    };
    operations::follow_up(after, &stack.namespace, &stack.name, work)
}

impl JobApi {
    /// Validates a stack, then resolves the images of the jobs whose action is in `resolve`. Unchanged jobs ask no
    /// registry unless they are to be pulled.
    pub(super) async fn prepare(
        &self,
        mut stack: Stack,
        mut view: State,
        resolve: &[StackAction],
    ) -> Result<Prepared, ApiError> {
        origin::check(&view, &stack)?;
        super::revisions::check_base(&view, &stack)?;
        let now = self.core.clock.now();
        let mut key = keys::data_key(&self.core).ok();
        fingerprints::keep_recorded(&view, key.as_ref(), &mut stack);
        let basis =
            quorate_state::stack::basis(&view, &stack.namespace, stack.name.as_str(), stack.data_keys());
        if !stack.rest.secrets.is_empty() {
            let (found, init) = sealing::dry_run_key(&self.core, &view).await?;
            init.map(|init| apply_to(&mut view, now, init)).transpose()?;
            key = Some(found);
        }
        // A revision brings its own digests.
        let tags = (!stack.is_rollback()).then(|| Tags::fill_in(&view, &mut stack));
        let Draft { state, steps, .. } = Draft::new(&stack, &view, key.as_ref(), &Survey::default(), now)?;
        // The draft has checked that the caller may use the mounts and registries that the nodes are asked about.
        let survey = self.survey(&view, &stack, &steps).await;
        let changed: BTreeSet<String> = steps
            .iter()
            .filter(|step| step.writes() && step.spec.is_some() && resolve.contains(&step.change.action()))
            .map(|step| step.change.name.clone())
            .collect();
        let drafted = images::choices(&stack);
        let (warnings, images) = match tags {
            Some(tags) => Box::pin(tags.resolve(&self.relays, &state, &mut stack, &changed)).await?,
            None => (BTreeMap::new(), Box::pin(images::restore(&self.relays, &view, &stack)).await?),
        };
        Box::pin(origin::check_images(&self.relays, &view, &stack, &changed)).await?;
        let is_unchanged = !steps.iter().any(Step::writes) && images::choices(&stack) == drafted;
        let unchanged = is_unchanged.then_some(steps);
        Ok(Prepared { stack, view, key, basis, images, warnings, survey, unchanged })
    }

    /// What the loss of a machine would do to the stack in the state `after` its writes, if it promises to survive that.
    ///
    /// # Errors
    /// `PROMISE_UNMET`, except for a rollback or a restore, which may be the way out of an outage.
    pub(super) async fn forecast(
        &self,
        prepared: &Prepared,
        after: State,
    ) -> Result<Option<pb::SurvivalReport>, ApiError> {
        let Prepared { stack, view, images, .. } = prepared;
        // A one-off command promises nothing, and may be the repair.
        if stack.jobs.iter().any(|spec| spec.task_options.one_off.is_some()) {
            return Ok(None);
        }
        let Some(judged) = self.judge_promise(view, after, &stack.jobs, images).await? else {
            return Ok(None);
        };
        if stack.is_rollback() || stack.is_restore || stack.restore.is_some() {
            return Ok(Some(judged.forecast));
        }
        let path = |gap: &pb::SurvivalGap| {
            let own = stack.jobs.iter().position(|spec| spec.name.as_str() == gap.job);
            let promising = stack.jobs.iter().position(JobSpec::survives_node_loss).unwrap_or(0);
            own.map_or_else(|| format!("jobs[{promising}].survive"), |index| format!("jobs[{index}]"))
        };
        survival::admit(judged, &format!("stack {}", stack.name), path).map(Some)
    }

    /// Asks the nodes about the data of the jobs that change.
    async fn survey(&self, view: &State, stack: &Stack, steps: &[Step]) -> Survey {
        let changed = steps.iter().filter(|step| step.writes());
        let jobs: Vec<&JobSpec> = changed.filter_map(|step| step.spec.as_deref()).collect();
        let is_new = |spec: &&JobSpec| view.job_named(&spec.namespace, &spec.name).is_none();
        let may_have_project = !stack.is_restore
            && !stack.rest.ignore_compose_project
            && jobs.iter().copied().filter(is_new).any(|spec| spec.labels.contains_key(SERVICE_LABEL));
        let question = survey::question(view, &jobs);
        let mut nodes = survey::nodes(view);
        if question.is_none() {
            // Only an image can have volumes then, which is not worth waiting for a node that is down.
            nodes.retain(|node| may_have_project && node.status == NodeStatus::Ready);
        }
        let mut order = LocateOrder { locations: question.unwrap_or_default(), ..LocateOrder::default() };
        if may_have_project {
            order.namespace = stack.namespace.to_string();
            order.stack = stack.name.to_string();
        }
        Survey(self.relays.ask_nodes(&nodes, order).await)
    }
}
