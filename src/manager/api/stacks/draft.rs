//! Works out the writes that a stack needs, by trying them on a copy of the state.

use std::{collections::BTreeMap, sync::Arc};

use prost::Message as _;
use quorate_base::time::Timestamp;
use quorate_model::{Job, JobSpec, JobStatus, Revision, TaskState, secret::DataKind};
use quorate_pki::keyring::DataKey;
use quorate_state::{
    Command, Receipt, Resource as _, State,
    pb::{
        AuditContext, NetworkOperation, NetworkRecord, RolloutRestart, SecretWrite, network_operation,
        rollout_operation, secret_operation::Action, volume_operation,
    },
    secret::DataId,
};
use quorate_wire::{
    api::{self as pb, StackAction},
    status::{ApiError, Reason},
};

use super::{
    input::{Errors, STACK_LABEL, Stack},
    survey::{self, Survey},
};
use crate::{
    access::authorize_step,
    admission,
    api::{apply_to, invalid, jobs::settle_stop_signals},
    secrets::sealing,
};

/// What happens to one object.
#[derive(Default)]
pub(super) struct Step {
    pub(super) change: pb::StackChange,
    /// The writes, each with a name that is unique within the step.
    pub(super) commands: Vec<(&'static str, Command)>,
    /// The request hash, which must not depend on the attempt.
    pub(super) hash: u64,
    /// About the size of the largest command.
    pub(super) bytes: usize,
    pub(super) audit: Option<AuditContext>,
    /// The spec of a job that is applied.
    pub(super) spec: Option<Arc<JobSpec>>,
}

impl Step {
    fn new(kind: &str, name: &str, action: StackAction) -> Self {
        let kind = kind.to_owned();
        let name = name.to_owned();
        let action = action.into();
        Self { change: pb::StackChange { kind, name, action, ..Default::default() }, ..Self::default() }
    }
}

/// The steps of a stack, in order, and the state after them.
pub(super) struct Draft<'a> {
    stack: &'a Stack,
    survey: &'a Survey,
    key: Option<&'a DataKey>,
    now: Timestamp,
    pub(super) state: State,
    pub(super) steps: Vec<Step>,
}

impl<'a> Draft<'a> {
    /// Authorizes and tries every step. `key` is needed if the stack has secrets, and to check certificates.
    pub(super) fn new(
        stack: &'a Stack,
        view: &State,
        key: Option<&'a DataKey>,
        survey: &'a Survey,
        now: Timestamp,
    ) -> Result<Self, ApiError> {
        let mut draft = Self { stack, survey, key, now, state: view.clone(), steps: Vec::new() };
        let mut errors = Errors::default();
        // Orphans go first, so that their successors can take their ports and host names.
        for job in view.jobs_by_name(Some(&stack.namespace), None).filter(|job| is_orphan(stack, job)) {
            let step = draft.orphan(job);
            draft.keep("removeOrphans", step, &mut errors);
        }
        for (index, network) in stack.rest.networks.iter().enumerate() {
            let step = draft.network(network);
            draft.keep(&format!("networks[{index}]"), step, &mut errors);
        }
        for (kind, index, data) in stack.data() {
            let step = draft.data(kind, data, key.filter(|_| kind == DataKind::Secret));
            draft.keep(&format!("{kind}s[{index}]"), step, &mut errors);
        }
        // The jobs would only repeat these errors.
        errors.into_result(stack)?;
        draft.jobs().map(|()| draft)
    }

    fn keep(&mut self, path: &str, step: Result<Step, ApiError>, errors: &mut Errors) {
        match step {
            Ok(step) => self.steps.push(step),
            Err(error) => errors.add(path, error),
        }
    }

    /// Applies a command to the copy, and adds it to the step if it changes anything.
    fn run(&mut self, step: &mut Step, name: &'static str, command: Command) -> Result<(), ApiError> {
        match apply_to(&mut self.state, self.now, command.clone())? {
            Receipt::Job { unchanged: true, .. } | Receipt::Resource { unchanged: true, .. } => {}
            _ => step.commands.push((name, command)),
        }
        Ok(())
    }

    fn authorize(&self, method: &str, request: Vec<u8>) -> Result<Option<AuditContext>, ApiError> {
        authorize_step(&self.state, method, request, &format!("stack {}", self.stack.name))
    }

    /// The last edit that a write of the job expects.
    fn expected(&self, name: &str, job: Option<&Job>) -> Option<Revision> {
        Some(self.stack.seen.get(name).copied().unwrap_or(job.map_or(Revision(0), |job| job.edited)))
    }

    fn orphan(&mut self, job: &Job) -> Result<Step, ApiError> {
        if !self.stack.rest.remove_orphans {
            return Ok(Step::new("job", job.name.as_str(), StackAction::Orphan));
        }
        let mut step = Step::new("job", job.name.as_str(), StackAction::Remove);
        let namespace = job.namespace.clone();
        let name = job.name.clone();
        let request = pb::DeleteJobRequest {
            namespace: namespace.to_string(),
            name: name.to_string(),
            ..Default::default()
        };
        step.audit = self.authorize("JobService/DeleteJob", request.encode_to_vec())?;
        let expect = self.expected(name.as_str(), Some(job));
        self.run(&mut step, "purge", Command::DeleteJob { namespace, name, purge: true, expect })?;
        Ok(step)
    }

    fn network(&mut self, sent: &pb::CreateNetworkRequest) -> Result<Step, ApiError> {
        let pb::CreateNetworkRequest { name, internal, labels, .. } = sent.clone();
        let namespace = self.stack.namespace.to_string();
        let record =
            NetworkRecord { namespace: namespace.clone(), name, internal, labels, ..Default::default() };
        let mut step = Step::new("network", &sent.name, StackAction::Unchanged);
        let implicit = (sent.name == "default").then(NetworkRecord::default);
        if let Some(stored) = self.state.get::<NetworkRecord>(&record.key()).or(implicit.as_ref()) {
            if stored.internal != internal {
                let message = format!(
                    "network {} exists with internal set to {}, which cannot change: rename or remove it",
                    sent.name, stored.internal
                );
                return Err(ApiError::new(Reason::WrongState, message));
            }
            if stored.labels.get(STACK_LABEL) != sent.labels.get(STACK_LABEL) {
                let warning = "it was created outside this stack and is shared; declare it as external";
                step.change.warnings.push(warning.to_owned());
            }
            return Ok(step);
        }
        let request = pb::CreateNetworkRequest { namespace, ..sent.clone() };
        step.audit = self.authorize("NetworkService/CreateNetwork", request.encode_to_vec())?;
        step.hash = pb::fingerprint("ApplyStack", &record);
        step.bytes = record.encoded_len();
        step.change.set_action(StackAction::Create);
        let create = NetworkOperation { action: Some(network_operation::Action::Create(record)) };
        self.run(&mut step, "create", create.into())?;
        Ok(step)
    }

    fn data(
        &mut self,
        kind: DataKind,
        data: &pb::StackData,
        key: Option<&DataKey>,
    ) -> Result<Step, ApiError> {
        let stack = self.stack;
        let id = DataId { kind, namespace: stack.namespace.as_str(), name: &data.name };
        let stored = id.record(&self.state).ok().map(|record| record.labels.clone());
        let service = if kind == DataKind::Secret { "Secret" } else { "Config" };
        let verb = if stored.is_some() { "Rotate" } else { "Create" };
        let mut step = Step::new(&kind.to_string(), &data.name, StackAction::Create);
        // The four requests have the same fields. Comparing a value needs the permission to write it.
        let namespace = id.namespace.to_owned();
        let name = data.name.clone();
        let request = pb::CreateConfigRequest { namespace, name, ..Default::default() };
        step.audit = self.authorize(&format!("{service}Service/{verb}{service}"), request.encode_to_vec())?;
        let mut write = SecretWrite { labels: data.labels.clone(), ..sealing::seal(id, &data.value, key)? };
        step.hash = pb::fingerprint("ApplyStack", &sealing::without_ciphertext(&write));
        step.bytes = write.encoded_len();
        let Some(labels) = stored else {
            admission::data(&self.state, id, &data.value, &stack.jobs)?;
            return self.run(&mut step, "write", Action::Create(write).into()).map(|()| step);
        };
        stack.check_owner(
            &step.change.kind,
            &data.name,
            labels.get(STACK_LABEL).map_or("", String::as_str),
        )?;
        // Applying these jobs pins the new version, in one rollout with their other changes.
        write.skip_jobs = stack.jobs.iter().map(|job| job.name.to_string()).collect();
        write.skip_jobs.extend(stack.rest.other_jobs.iter().cloned());
        let command = Command::from(Action::Rotate(write));
        let before = self.state.clone();
        self.run(&mut step, "write", command.clone())?;
        // An unchanged value affects no job.
        if !step.commands.is_empty() {
            admission::data(&before, id, &data.value, &stack.jobs)?;
        }
        if step.commands.is_empty() && id.record(&self.state)?.labels != labels {
            step.commands.push(("write", command));
        }
        step.change.set_action(if step.commands.is_empty() {
            StackAction::Unchanged
        } else {
            StackAction::Update
        });
        Ok(step)
    }

    /// Tries the jobs, each after those that it depends on. The state machine refuses the last job of a cycle.
    fn jobs(&mut self) -> Result<(), ApiError> {
        let stack = self.stack;
        let mut errors = Errors::default();
        let mut unvisited: BTreeMap<&str, usize> =
            stack.jobs.iter().enumerate().map(|(index, job)| (job.name.as_str(), index)).collect();
        // Jobs that shrink go first, so that the others can have the quota that they free.
        let mut roots: Vec<&JobSpec> = stack.jobs.iter().collect();
        roots.sort_by_cached_key(|spec| self.state.raises_quota_usage(spec));
        for root in roots {
            let mut path: Vec<usize> = unvisited.remove(root.name.as_str()).into_iter().collect();
            while let Some(&index) = path.last() {
                let spec = &stack.jobs[index];
                let mut dependencies = spec.job_options.depends_on.iter();
                if let Some(next) = dependencies.find_map(|one| unvisited.remove(one.job.as_str())) {
                    path.push(next);
                } else {
                    let step = self.job(spec.clone());
                    self.keep(&format!("jobs[{index}]"), step, &mut errors);
                    path.pop();
                }
            }
        }
        errors.into_result(stack)
    }

    fn job(&mut self, mut spec: JobSpec) -> Result<Step, ApiError> {
        let namespace = spec.namespace.clone();
        let name = spec.name.clone();
        let mut step = Step::new("job", name.as_str(), StackAction::Create);
        let mut sent = pb::JobSpec::from(&spec);
        sent.containers.values_mut().for_each(|container| container.digest.clear());
        let request = pb::ApplyJobRequest { spec: Some(sent), ..Default::default() };
        step.hash = pb::fingerprint("ApplyStack", &request);
        step.bytes = request.encoded_len();
        step.audit = self.authorize("JobService/ApplyJob", request.encode_to_vec())?;
        admission::job(&self.state, &spec, || self.key.cloned())?;
        settle_stop_signals(&self.state, &mut spec);
        let before = self.state.clone();
        let old = self.state.job_named(&namespace, &name).cloned();
        let mut expect = self.expected(name.as_str(), old.as_deref());
        if let Some((old, stored)) = old.as_ref().and_then(|old| Some((old, old.spec()?))) {
            self.stack.check_owner("job", name.as_str(), &stored.job_options.stack)?;
            // A batch takes new versions only when it is stopped.
            if stored.kind.is_batch() && old.status != JobStatus::Failed && self.has_outdated_data(stored) {
                let namespace = namespace.clone();
                let name = name.clone();
                let expect = expect.take();
                self.run(&mut step, "stop", Command::DeleteJob { namespace, name, purge: false, expect })?;
            }
        }
        let spec = Arc::new(spec);
        self.run(&mut step, "apply", Command::ApplyJob { spec: spec.clone(), expect })?;
        if let Some(old) = old {
            if let Some(restart) = self.restart(&old, &spec) {
                let expect = step.commands.is_empty().then_some(old.edited.0);
                let restart = rollout_operation::Kind::Restart(RolloutRestart { expect, ..restart });
                self.run(&mut step, "restart", restart.into())?;
            }
            let changed = !step.commands.is_empty();
            step.change.set_action(if changed { StackAction::Update } else { StackAction::Unchanged });
        }
        if !step.commands.is_empty() {
            self.place_data(before, &spec, &mut step.change.warnings)?;
        }
        step.spec = Some(spec);
        Ok(step)
    }

    /// Adds the steps that give a changing job's paths their nodes, and checks that its data can be on one. `before` is the
    /// state without the change.
    fn place_data(
        &mut self,
        mut before: State,
        spec: &JobSpec,
        warnings: &mut Vec<String>,
    ) -> Result<(), ApiError> {
        self.survey.check_room(&before, spec).map_err(invalid)?;
        for locate in self.survey.locate(&before, spec, warnings) {
            let mut step = Step::new("location", &locate.location, StackAction::Create);
            step.hash = pb::fingerprint("ApplyStack", &locate.location);
            step.bytes = locate.encoded_len();
            let command = Command::from(volume_operation::Action::Locate(locate));
            apply_to(&mut before, self.now, command.clone())?;
            self.run(&mut step, "locate", command)?;
            self.steps.push(step);
        }
        survey::check_nodes(&before, spec, warnings).map_err(invalid)
    }

    /// Whether a spec pins an earlier version of one of the stack's own secrets or configs.
    fn has_outdated_data(&self, stored: &JobSpec) -> bool {
        stored.containers.values().any(|container| {
            container.references().filter(|one| one.fixed_version().is_none()).any(|one| {
                let id = DataId { kind: one.kind, namespace: stored.namespace.as_str(), name: one.name() };
                id.record(&self.state).is_ok_and(|record| {
                    record.labels.get(STACK_LABEL).is_some_and(|owner| owner == self.stack.name.as_str())
                        && container.pinned_version(&one) != Some(record.version)
                })
            })
        })
    }

    /// The restart of a job that needs new tasks, if applying its spec has not given it any.
    fn restart(&self, old: &Job, wanted: &JobSpec) -> Option<RolloutRestart> {
        let job = self.state.job(old.id).filter(|job| job.same_since == old.same_since)?;
        let stored = job.spec()?;
        let moved =
            wanted.containers.iter().filter(|_| self.stack.rest.pull).filter_map(|(name, container)| {
                let digest = container.digest.as_ref()?;
                (stored.containers.get(name)?.digest.as_ref() != Some(digest))
                    .then(|| (name.to_string(), digest.clone()))
            });
        let digests: BTreeMap<String, String> = moved.collect();
        let recreate = self.stack.rest.recreate.iter().any(|name| name == job.name.as_str());
        (recreate || !digests.is_empty() || has_failed(&self.state, job)).then(|| RolloutRestart {
            namespace: job.namespace.to_string(),
            job: job.name.to_string(),
            expect: None,
            digests,
        })
    }
}

fn is_orphan(stack: &Stack, job: &Job) -> bool {
    job.status != JobStatus::Purging
        && job.spec().is_some_and(|spec| spec.job_options.stack == stack.name.as_str())
        && !stack.jobs.iter().any(|spec| spec.name == job.name)
        && !stack.rest.other_jobs.iter().any(|name| name == job.name.as_str())
}

/// Whether the job has given up, or has no task left that works. A service that exited with 0 has not failed.
fn has_failed(state: &State, job: &Job) -> bool {
    if job.status != JobStatus::Active || job.spec().is_some_and(|spec| spec.kind.is_batch()) {
        return job.status == JobStatus::Failed;
    }
    let summary = pb::job(state, job);
    let counts = summary.counts.unwrap_or_default();
    let current = || state.tasks_of(job.id).filter(|task| job.is_current(task.version));
    let newest: BTreeMap<_, _> = current().map(|task| (task.slot, task.status.state)).collect();
    let exited = !newest.is_empty() && newest.values().all(|state| *state == TaskState::Complete);
    let stuck = summary.deployment.is_some_and(|one| one.status() == pb::DeploymentStatus::Failed)
        || counts.given_up > 0
        || (counts.running + counts.unknown == 0 && current().any(|task| task.status.state.is_failure()));
    stuck && !summary.converged && !exited
}
