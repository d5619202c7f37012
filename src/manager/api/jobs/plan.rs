//! `PlanJob`: what applying a job would do.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{Explanation, JobSpec, Revision, RuntimeKind, TaskId};
use quorate_orchestrator::{DryRun, SlotPlan, dry_run};
use quorate_state::{Command, State};
use quorate_wire::{
    api::{self as pb, JobSummary, SeenJob, plan_etag, spec_diff},
    status::ApiError,
};

use crate::{
    api::{
        JobApi, common,
        jobs::{merged, settle_stop_signals},
        survival,
    },
    relay::image_fingerprints,
};

/// The maximum number of slots in a response.
const MAX_SLOTS: usize = 1000;

impl JobApi {
    /// Dry-runs the submission on a copy of the state.
    pub(super) async fn plan(&self, request: pb::PlanJobRequest) -> Result<pb::PlanJobResponse, ApiError> {
        let view = self.core.view(request.read.as_ref()).await?;
        let (mut spec, _) = merged(&view, request.spec, &request.update_mask.unwrap_or_default().paths)?;
        self.admit(&view, &spec)?;
        let lookups = self.relays.pin(&view, &mut spec).await;
        let mut warnings = lookups.warnings(&spec);
        settle_stop_signals(&view, &mut spec);
        if let Some(forecast) = Box::pin(self.admit_promise(&view, &spec, &lookups)).await? {
            let loss = forecast.max_lost_writes.map(|_| format!("the job {}", forecast.summary));
            warnings.extend(survival::warning(&forecast).or(loss));
        }
        warnings.extend(self.dependency_warnings(&spec)?);
        warnings.extend(common::conditions::site_warnings(&self.core, &view, &spec));
        warnings.extend(common::client_addresses::warning(&view, &spec));
        let meta = self.core.meta(&view);
        let now = self.core.clock.now();
        let namespace = spec.namespace.clone();
        let planned = self.core.plans.compute(&view, Some(&namespace), move |view| {
            let spec = Arc::new(spec);
            let outcome = dry_run(view, spec.clone(), now)?;
            response(view, &spec, &outcome)
        });
        let mut planned = planned.await??;
        planned.warnings.splice(0..0, warnings);
        Ok(pb::PlanJobResponse { meta: Some(meta), ..planned })
    }

    /// The dependencies that the job would wait for. The plan itself assumes that they are met.
    fn dependency_warnings(&self, spec: &JobSpec) -> Result<Vec<String>, ApiError> {
        if spec.job_options.depends_on.is_empty() {
            return Ok(Vec::new());
        }
        let (state, _) =
            common::dry_run(&self.core, Command::ApplyJob { spec: Arc::new(spec.clone()), expect: None })?;
        let unmet = state
            .job_named(&spec.namespace, &spec.name)
            .into_iter()
            .flat_map(|job| state.unmet_dependencies(job));
        Ok(unmet.map(|dependency| format!("the job would wait for {dependency}")).collect())
    }
}

pub(crate) fn response(
    view: &State,
    spec: &JobSpec,
    outcome: &DryRun,
) -> Result<pb::PlanJobResponse, ApiError> {
    let stored = view.job_named(&spec.namespace, &spec.name);
    // Applying a spec adds the versions of its secrets and configs.
    let planned = outcome.state.job(outcome.job).and_then(|job| job.spec()).map_or(spec, AsRef::as_ref);
    let mut out = pb::PlanJobResponse {
        etag: plan_etag(&SeenJob {
            edited: stored.map_or(Revision(0), |job| job.edited),
            images: image_fingerprints(spec),
        }),
        diff: spec_diff(stored.and_then(|job| job.spec()).map(AsRef::as_ref), planned)?,
        version: stored.map_or(0, |job| job.version.0),
        new_version: outcome.state.job(outcome.job).map_or(0, |job| job.version.0),
        ..pb::PlanJobResponse::default()
    };
    let mut nodes: BTreeMap<String, pb::NodePlan> = BTreeMap::new();
    let mut failures: Vec<Arc<Explanation>> = Vec::new();
    for slot in &outcome.slots {
        let action = action(slot);
        let node = node(&outcome.state, slot.after);
        let new = matches!(action, pb::TaskAction::Create | pb::TaskAction::Replace);
        *match action {
            pb::TaskAction::Create => &mut out.creates,
            pb::TaskAction::Replace => &mut out.replaces,
            pb::TaskAction::Stop => &mut out.stops,
            pb::TaskAction::Keep | pb::TaskAction::Unspecified => &mut out.keeps,
        } += 1;
        if let Some(why) = slot.after.and_then(|id| outcome.state.task(id)).filter(|t| t.is_unplaced()) {
            out.unplaced += 1;
            failures.extend(why.explanation.clone().filter(|one| !failures.contains(one)));
        }
        if !node.is_empty() {
            let empty = || pb::NodePlan { node: node.clone(), ..pb::NodePlan::default() };
            let counts = nodes.entry(node.clone()).or_insert_with(empty);
            counts.tasks += 1;
            counts.placed += u32::from(new);
        }
        if out.tasks.len() < MAX_SLOTS {
            let task = slot.before.map(|id| id.to_string()).unwrap_or_default();
            out.tasks.push(pb::TaskPlan { slot: slot.slot.0, action: action.into(), task, node });
        }
    }
    count_deferred(view, outcome, &mut out);
    if let Some((tasks, why)) = outcome.blocked.as_ref().filter(|_| out.unplaced == 0) {
        out.unplaced = u32::try_from(tasks.len()).unwrap_or(u32::MAX);
        failures.push(why.clone());
    }
    out.nodes = nodes.into_values().collect();
    out.failures = failures.iter().map(|why| pb::failure(why)).collect();
    out.warnings = warnings(view, spec, outcome);
    Ok(out)
}

/// Adds the replicas that have no slot in the plan, because they would wait for room without a task.
fn count_deferred(view: &State, outcome: &DryRun, out: &mut pb::PlanJobResponse) {
    let deferred = |state: &State| {
        let job =
            state.job(outcome.job).filter(|job| job.spec().is_some_and(|spec| spec.kind.defers_replicas()));
        job.map_or(0, |job| JobSummary::of(state, job).deferred())
    };
    let after = deferred(&outcome.state);
    let kept = deferred(view).min(after);
    out.keeps += kept;
    out.creates += after - kept;
    out.unplaced += after;
}

fn action(slot: &SlotPlan) -> pb::TaskAction {
    match (slot.before, slot.after) {
        (None, _) => pb::TaskAction::Create,
        (Some(_), None) => pb::TaskAction::Stop,
        (Some(before), Some(after)) if before == after => pb::TaskAction::Keep,
        (Some(_), Some(_)) => pb::TaskAction::Replace,
    }
}

fn node(state: &State, task: Option<TaskId>) -> String {
    let node = task.and_then(|id| state.task(id)).and_then(|task| task.node).and_then(|id| state.node(id));
    node.map(|node| node.name.to_string()).unwrap_or_default()
}

fn warnings(view: &State, spec: &JobSpec, outcome: &DryRun) -> Vec<String> {
    let mut warnings = Vec::new();
    let offered = |kind: RuntimeKind| view.nodes().any(|node| node.facts.runtimes.contains_key(&kind));
    let mut wanted: Vec<RuntimeKind> = spec.containers.values().map(|one| one.runtime).collect();
    wanted.sort_unstable();
    wanted.dedup();
    for kind in wanted.into_iter().filter(|kind| !offered(*kind)) {
        warnings.push(format!("no node has the runtime {}", kind.as_str()));
    }
    let job = outcome.state.job(outcome.job);
    let live = |id| outcome.state.task(id);
    let stuck = outcome.slots.iter().filter_map(|slot| slot.after.and_then(live));
    let stuck = stuck.filter(|task| job.is_some_and(|job| !job.is_current(task.version))).count();
    if stuck > 0 {
        let tasks = if stuck == 1 { "1 task".to_owned() } else { format!("{stuck} tasks") };
        warnings.push(format!(
            "the rollout would stall: {tasks} would stay on an older version because no replacement can be placed"
        ));
    }
    let policy = spec.update_policy();
    let replaces = outcome.slots.iter().any(|slot| action(slot) == pb::TaskAction::Replace);
    if replaces && policy.has_canaries() && !policy.auto_promote {
        warnings.push("the deployment would wait for promotion after its canaries".to_owned());
    }
    warnings.extend(preemption_warning(view, spec, outcome));
    if !outcome.settled {
        warnings.push("the plan is incomplete: the dry run reached its round limit".to_owned());
    }
    warnings
}

/// Names only the jobs of the same namespace, because the caller may not be allowed to read others.
fn preemption_warning(view: &State, spec: &JobSpec, outcome: &DryRun) -> Option<String> {
    let mut parts = Vec::new();
    let mut elsewhere = 0;
    for (job, count) in &outcome.preempted {
        match view.job(*job).filter(|job| job.namespace == spec.namespace) {
            Some(job) => parts.push(format!("{count} of {}", job.key())),
            None => elsewhere += count,
        }
    }
    if elsewhere > 0 {
        parts.push(format!("{elsewhere} in other namespaces"));
    }
    (!parts.is_empty()).then(|| format!("tasks would be preempted: {}", parts.join(", ")))
}
