//! Works out the writes that a stack needs, by trying them on a copy of the state.
//!
//! Each step sees the effect of the earlier ones, so the steps must be applied in the order in which they are tried:
//! orphans and each `succession`, networks, secrets and configs, the ports and routes that change hands at once, and then
//! the `jobs`.

mod jobs;
mod lifecycle;
mod restart;
mod succession;

use std::sync::Arc;

use prost::Message as _;
use quorate_base::time::Timestamp;
use quorate_model::{Job, JobSpec, Revision, network::DEFAULT_NETWORK, secret::DataKind, stack::STACK_LABEL};
use quorate_pki::keyring::DataKey;
use quorate_state::{
    Command, Receipt, Resource as _, State,
    pb::{
        AuditContext, NetworkOperation, NetworkRecord, SecretWrite, Succession, network_operation,
        secret_operation::Action,
    },
    secret::DataId,
};
use quorate_wire::{
    api::{self as pb, StackAction},
    status::{ApiError, Reason},
};

use super::{
    input::{Errors, Stack},
    survey::Survey,
};
use crate::{
    access::authorize_step,
    api::common::{admission, apply_to},
    keys::sealing,
};

/// What happens to one object.
#[derive(Default)]
pub(super) struct Step {
    pub(super) change: pb::StackChange,
    /// The writes.
    pub(super) commands: Vec<Command>,
    pub(super) audit: Option<AuditContext>,
    /// The spec of a job that is applied.
    pub(super) spec: Option<Arc<JobSpec>>,
}

impl Step {
    pub(super) fn new(kind: &str, name: &str, action: StackAction) -> Self {
        let change = pb::StackChange {
            kind: kind.to_owned(),
            name: name.to_owned(),
            action: action.into(),
            ..Default::default()
        };
        Self { change, ..Self::default() }
    }

    /// What a response shows of the steps. A handover is no object, and has no kind.
    pub(super) fn changes(steps: Vec<Self>) -> Vec<pb::StackChange> {
        steps.into_iter().map(|step| step.change).filter(|change| !change.kind.is_empty()).collect()
    }

    pub(super) fn writes(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Sets the action for an object that already exists. Call it after the last command.
    fn report_update(&mut self) {
        let action = if self.writes() { StackAction::Update } else { StackAction::Unchanged };
        self.change.set_action(action);
    }
}

/// The steps of a stack, in order, and the state after them and after the successions that they begin.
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
        let preferred = succession::plan(stack, view, true);
        let attempt = |planned: &[Succession]| {
            let mut draft = Self { stack, survey, key, now, state: view.clone(), steps: Vec::new() };
            draft.try_all(view, planned, &preferred).map(|()| draft)
        };
        attempt(&preferred).or_else(|error| {
            // A job that goes on serving may be in the way, with its quota or with a port that the gateway needs.
            let immediate = succession::plan(stack, view, false);
            if immediate == preferred { Err(error) } else { attempt(&immediate) }
        })
    }

    fn try_all(
        &mut self,
        view: &State,
        planned: &[Succession],
        preferred: &[Succession],
    ) -> Result<(), ApiError> {
        let stack = self.stack;
        let mut errors = Errors::default();
        // Orphans go first, so that their successors can ask for their ports and host names.
        self.try_successions(view, planned, preferred, &mut errors);
        for (index, network) in stack.rest.networks.iter().enumerate() {
            let step = self.try_network(network);
            self.record(&stack.path("network", index, &network.name), step, &mut errors);
        }
        for (kind, index, data) in stack.data() {
            let step = self.try_data(kind, data);
            self.record(&stack.path(&kind.to_string(), index, &data.name), step, &mut errors);
        }
        // The jobs would only repeat these errors.
        errors.into_result(stack)?;
        self.try_jobs()?;
        self.follow_dependencies(view)?;
        self.warn_of_swapped_host_ports(view);
        self.skip_transition()
    }

    /// Keeps a step, or its error under the `path` of its object, so that one response reports every object's error.
    fn record(&mut self, path: &str, step: Result<Step, ApiError>, errors: &mut Errors) {
        match step {
            Ok(step) => self.steps.push(step),
            Err(error) => errors.add(path, error),
        }
    }

    /// Applies a command to the copy, and adds it to the step if it changes anything.
    fn run(&mut self, step: &mut Step, command: Command) -> Result<(), ApiError> {
        match apply_to(&mut self.state, self.now, command.clone())? {
            Receipt::Job { unchanged: true, .. } | Receipt::Resource { unchanged: true, .. } => {}
            _ => step.commands.push(command),
        }
        Ok(())
    }

    /// A step needs the permissions of the call that would make the same change by itself.
    fn authorize(&self, method: &str, request: Vec<u8>) -> Result<Option<AuditContext>, ApiError> {
        authorize_step(&self.state, method, request, &format!("stack {}", self.stack.name))
    }

    /// The last edit that a write of the job expects: the one that the client saw in its plan, or else the current one.
    /// Revision 0 expects that the job does not exist.
    fn expected_edit(&self, name: &str, stored: Option<&Job>) -> Revision {
        let seen = self.stack.seen.get(name).copied();
        let current = stored.map_or(Revision(0), |job| job.edited);
        seen.unwrap_or(current)
    }

    /// Creates a network. One that exists is never changed.
    fn try_network(&mut self, sent: &pb::CreateNetworkRequest) -> Result<Step, ApiError> {
        let namespace = self.stack.namespace.to_string();
        let record = NetworkRecord {
            namespace: namespace.clone(),
            name: sent.name.clone(),
            internal: sent.internal,
            labels: sent.labels.clone(),
            ..Default::default()
        };
        // A namespace has its default network even before that has a record.
        let implicit = (sent.name == DEFAULT_NETWORK).then(NetworkRecord::default);
        if let Some(existing) = self.state.get::<NetworkRecord>(&record.key()).or(implicit.as_ref()) {
            return reuse_network(existing, sent);
        }
        let mut step = Step::new("network", &sent.name, StackAction::Create);
        let request = pb::CreateNetworkRequest { namespace, ..sent.clone() };
        step.audit = self.authorize("NetworkService/CreateNetwork", request.encode_to_vec())?;
        let create = NetworkOperation { action: Some(network_operation::Action::Create(record)) };
        self.run(&mut step, create.into())?;
        Ok(step)
    }

    /// Creates or rotates a secret or config.
    fn try_data(&mut self, kind: DataKind, data: &pb::StackData) -> Result<Step, ApiError> {
        let stack = self.stack;
        let id = DataId { kind, namespace: stack.namespace.as_str(), name: &data.name };
        let stored_labels = id.record(&self.state).ok().map(|record| record.labels.clone());
        let mut step = Step::new(&kind.to_string(), &data.name, StackAction::Create);

        // Even if nothing changes: comparing a value needs the permission to write it.
        let service = if kind == DataKind::Secret { "Secret" } else { "Config" };
        let verb = if stored_labels.is_some() { "Rotate" } else { "Create" };
        // The four requests have the same fields.
        let request = pb::CreateConfigRequest {
            namespace: id.namespace.to_owned(),
            name: data.name.clone(),
            ..Default::default()
        };
        step.audit = self.authorize(&format!("{service}Service/{verb}{service}"), request.encode_to_vec())?;

        // A config is stored in plain text.
        let key = self.key.filter(|_| kind == DataKind::Secret);
        let mut write = SecretWrite { labels: data.labels.clone(), ..sealing::seal(id, &data.value, key)? };

        let Some(stored_labels) = stored_labels else {
            admission::data(&self.state, id, &data.value, &stack.jobs)?;
            self.run(&mut step, Action::Create(write).into())?;
            return Ok(step);
        };
        let owner = stored_labels.get(STACK_LABEL).map_or("", String::as_str);
        stack.check_owner(&step.change.kind, &data.name, owner)?;

        // Applying these jobs pins the new version, in one rollout with their other changes.
        write.skip_jobs = stack.job_names().map(ToString::to_string).collect();
        write.skip_jobs.extend(stack.rest.other_jobs.iter().cloned());
        let rotate = Command::from(Action::Rotate(write));
        let before = self.state.clone();
        self.run(&mut step, rotate.clone())?;
        // Only the state machine can tell whether the value is new, so admission follows the rotation here.
        let has_new_value = step.writes();
        if has_new_value {
            admission::data(&before, id, &data.value, &stack.jobs)?;
        } else if id.record(&self.state)?.labels != stored_labels {
            // New labels affect no job, and their receipt says "unchanged", but they must still be written.
            step.commands.push(rotate);
        }
        step.report_update();
        Ok(step)
    }
}

/// The step for a network that exists.
fn reuse_network(existing: &NetworkRecord, sent: &pb::CreateNetworkRequest) -> Result<Step, ApiError> {
    if existing.internal != sent.internal {
        let message = format!(
            "network {} exists with internal set to {}, which cannot change: rename or remove it",
            sent.name, existing.internal
        );
        return Err(ApiError::new(Reason::WrongState, message));
    }
    let mut step = Step::new("network", &sent.name, StackAction::Unchanged);
    let has_other_owner = existing.labels.get(STACK_LABEL) != sent.labels.get(STACK_LABEL);
    if has_other_owner {
        let warning = "it was created outside this stack and is shared; declare it as external";
        step.change.warnings.push(warning.to_owned());
    }
    Ok(step)
}
