//! Applies commands deterministically and atomically.

pub(crate) mod cluster;
pub(crate) mod job;
pub(crate) mod node;
pub(crate) mod task;

use std::sync::Arc;

use quorate_model::{Job, Revision, TaskEdit, TraceContext};

use crate::{
    Command, Envelope, Event, Position, Receipt, Rejection, State, caps::Author, source::stacks::Intervention,
};

/// The result of applying one envelope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The revision of the outcome; for a retry, that of the original attempt.
    pub revision: Revision,
    /// Whether the outcome was replayed from an earlier attempt.
    pub replayed: bool,
    /// The outcome.
    pub outcome: Result<Receipt, Rejection>,
    /// What changed.
    pub events: Vec<Event>,
}

/// Applies one envelope of the log entry at `at`.
///
/// The envelopes of one entry share its position. A rejected command changes only the position, the request cache
/// and the replicated time, with what [follows from that](crate::clock).
pub fn apply(state: &mut State, at: Position, envelope: &Envelope) -> Applied {
    state.meta.applied = at;
    let mut events = Vec::new();
    crate::clock::advance(state, envelope.proposed_at, &mut events);
    if let Some(planned) = envelope.fence
        && planned != at.term
    {
        return refused(at.index, Rejection::StaleFence { planned, term: at.term }, events);
    }
    if let Some(request) = &envelope.request {
        match state.replay(&envelope.actor, request) {
            None => {}
            Some(Err(rejection)) => return refused(at.index, rejection, events),
            Some(Ok(record)) => {
                return Applied {
                    revision: record.revision,
                    replayed: true,
                    outcome: record.answer.clone(),
                    events,
                };
            }
        }
    }
    let tx = &mut Transaction { state, edit: &Edit::of(at.index, envelope), events: &mut events };
    let outcome = run(tx, envelope);
    if let (crate::Actor::User(_), Ok(Receipt::Job { id, .. })) = (&envelope.actor, &outcome) {
        crate::stack_intent::yield_to_edit(tx, *id);
    }
    if envelope.audit.is_some() {
        crate::access::audit(tx, envelope, &outcome);
    }
    if let Some(request) = &envelope.request {
        state.remember(&envelope.actor, request, at.index, &outcome);
    }
    Applied { revision: at.index, replayed: false, outcome, events }
}

/// The state while one command is applied. Check everything before the first write, or use [`Self::atomically`].
pub(crate) struct Transaction<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) edit: &'a Edit,
    pub(crate) events: &'a mut Vec<Event>,
}

impl Transaction<'_> {
    /// Runs `work` on a copy of the state, and keeps its writes only if it succeeds.
    pub(crate) fn atomically<T, E>(
        &mut self,
        work: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut state = self.state.clone();
        let mut events = Vec::new();
        let result = work(&mut Transaction { state: &mut state, edit: self.edit, events: &mut events })?;
        *self.state = state;
        self.events.append(&mut events);
        Ok(result)
    }

    /// The same transaction, with writes that are recorded as another edit.
    pub(crate) fn with_edit<'b>(&'b mut self, edit: &'b Edit) -> Transaction<'b> {
        Transaction { state: self.state, edit, events: self.events }
    }
}

/// The time, author and trace of an edit.
#[derive(Clone)]
pub(crate) struct Edit {
    pub(crate) at: Revision,
    pub(crate) by: Arc<str>,
    pub(crate) trace: Option<TraceContext>,
    pub(crate) author: Author,
    /// Whether it starts a run, which may replace earlier ones that are still stopping.
    pub(crate) is_launch: bool,
}

impl Edit {
    fn of(at: Revision, envelope: &Envelope) -> Self {
        let author = Author::of(envelope.audit.as_ref().is_some_and(|audit| audit.confined));
        Self { at, by: envelope.actor.display_name(), trace: envelope.trace, author, is_launch: false }
    }

    /// An edit that only a copy of the state sees.
    pub(crate) fn of_trial(at: Revision) -> Self {
        Self { at, by: "".into(), trace: None, author: Author::Trusted, is_launch: false }
    }

    /// Records this edit on the job.
    fn stamp(&self, state: &State, job: Job) -> Job {
        let edited_by = self.by.clone();
        let edited_at = state.now();
        Job { edited: self.at, edited_by, edited_at, trace: self.trace, ..job }
    }

    /// This edit in the form that tasks store.
    pub(crate) fn of_tasks(&self, state: &State) -> Arc<TaskEdit> {
        Arc::new(TaskEdit { revision: self.at, by: self.by.clone(), at: state.now() })
    }
}

fn refused(revision: Revision, rejection: Rejection, events: Vec<Event>) -> Applied {
    Applied { revision, replayed: false, outcome: Err(rejection), events }
}

fn run(tx: &mut Transaction<'_>, envelope: &Envelope) -> Result<Receipt, Rejection> {
    tx.state.allows(&envelope.command)?;
    let edit = tx.edit;
    let at = edit.at;
    let state = &mut *tx.state;
    let events = &mut *tx.events;
    match &envelope.command {
        Command::ApplyJob { spec, expect } => job::apply_job(tx, spec, *expect),
        Command::ScaleJob { namespace, name, replicas, expect } => {
            job::scale(tx, (namespace, name), *replicas, *expect)
        }
        Command::DeleteJob { namespace, name, purge, expect } => {
            job::delete(tx, (namespace, name), *purge, *expect)
        }
        Command::SetJobStatus { job, version, status } => {
            job::set_status(state, at, *job, *version, *status, events)
        }
        Command::ForgetJob { job } => job::forget(tx, *job),
        Command::CreateTasks { job, version, groups } => {
            task::create(state, at, *job, *version, groups, events)
        }
        Command::AssignTasks { placements } => Ok(task::assign(state, at, placements, events)),
        Command::SetDesired { desired, tasks } => task::set_desired(state, edit, *desired, tasks, events),
        Command::ExplainTasks { groups } => Ok(task::explain(state, at, groups, events)),
        Command::ReportStatuses { node, reports } => task::report(state, at, *node, reports, events),
        Command::OrphanTasks { tasks } => {
            crate::fencing::stranded::record(tx, tasks);
            Ok(task::orphan(tx.state, at, tasks, tx.events))
        }
        Command::RemoveTasks { tasks } => Ok(task::remove(state, at, tasks, events)),
        Command::RestartTasks { tasks } => Ok(task::restart(state, edit, tasks, events)),
        Command::OrderTask { task, order, expect } => task::order(state, edit, *task, order, *expect, events),
        Command::RegisterNode { name, agent, facts } => node::register(state, at, name, agent, facts, events),
        Command::SetNodeStatus { node, status, reason } => {
            node::set_status(state, at, *node, *status, reason, events)
        }
        Command::UpsertManager { manager } => Ok(cluster::upsert_manager(state, at, manager, events)),
        Command::RemoveManager { id } => cluster::remove_manager(state, at, *id, events),
        Command::UpdateSettings { settings } => cluster::update_settings(state, at, settings, events),
        Command::InitCluster { cluster, epoch } => cluster::init(state, *cluster, *epoch),
        Command::RaiseVersion { version } => cluster::raise_version(tx, *version),
        Command::Operation(operation) => {
            // Only a command of its own can be an intervention: `up` and `start` contain reverts too.
            let is_of_user = matches!(envelope.actor, crate::Actor::User(_));
            let intervention = Intervention::of(state, operation).filter(|_| is_of_user);
            let receipt = operation.apply(tx)?;
            if let Some(intervention) = intervention {
                intervention.pause_source(tx);
            }
            Ok(receipt)
        }
        // The consistency check runs outside the state machine.
        Command::MarkState => Ok(Receipt::Done),
    }
}
