//! Preemption. One command stops the victims and nominates their node for the pending task, so that every later pass,
//! on any leader, knows whom the capacity is for.

mod forecast;

use std::sync::Arc;

use quorate_model::{
    NodeId, Task, TaskId, TaskState,
    preemption::{Preemptor, outranks},
};

pub use forecast::Forecast;

use crate::{
    Change, Command, ErrorKind, Object, Receipt, Rejection, Resource, State,
    apply::{Transaction, task::with_desired},
    pb::{Nomination, PreemptionOperation, PreemptionPlan, PreemptionSettings, preemption_operation::Action},
    resource::Kind,
    tables::event,
};

pub(crate) const KINDS: &[Kind] = &[Kind::of::<PreemptionSettings>()];

impl Resource for PreemptionSettings {
    const KIND: u32 = 70;

    fn key(&self) -> String {
        String::new()
    }
}

/// The command that turns preemption on or off.
#[must_use]
pub fn configure(enabled: bool) -> Command {
    PreemptionOperation { action: Some(Action::Configure(PreemptionSettings { enabled })) }.into()
}

/// The command that carries out a plan. Stale nominations are refused individually.
#[must_use]
pub fn preempt(nominations: Vec<Nomination>) -> Command {
    PreemptionOperation { action: Some(Action::Preempt(PreemptionPlan { nominations })) }.into()
}

impl State {
    /// Whether the operator has turned preemption on.
    #[must_use]
    pub fn preemption_enabled(&self) -> bool {
        self.get::<PreemptionSettings>("").is_some_and(|settings| settings.enabled)
    }

    /// The pending tasks for which capacity is held on a nominated node, by number.
    pub fn nominees(&self) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.nominees.iter().filter_map(|id| self.task(*id))
    }

    /// The priority of the newest version of a task's job.
    #[must_use]
    pub fn priority_of(&self, task: &Task) -> u8 {
        self.job(task.job).and_then(|job| job.spec()).map_or(0, |spec| spec.priority)
    }

    /// Whether a job of `priority` may stop `victim`. Work that must not run twice is never interrupted, and a task whose
    /// runtime is unreachable would not stop.
    #[must_use]
    pub fn may_preempt(&self, priority: u8, victim: &Task) -> bool {
        let Some(spec) = self.job(victim.job).and_then(|job| job.spec()) else { return false };
        let would_stop = victim.is_live() && !victim.status.unknown;
        would_stop && outranks(priority, spec.priority) && !spec.runs_at_most_once()
    }

    /// Whether tasks may be stopped for a pending one. A slot that failed after its last preemption may not, nor may the next
    /// run of a template whose run did, because each retry would stop a healthy task for nothing.
    #[must_use]
    pub fn may_take_victims(&self, task: &Task) -> bool {
        !task.tracking.has_preempted() && !self.earlier_run_preempted_in_vain(task.job)
    }

    /// Updates the index of nominees before `task` is written.
    pub(crate) fn index_nominee(&mut self, task: &Task) {
        if task.tracking.nominated().is_some() && task.is_unplaced() {
            self.nominees.insert(task.id);
        } else if self.nominees.contains(&task.id) {
            self.nominees.remove(&task.id);
        }
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &PreemptionOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Configure(settings)) => {
            tx.put(*settings);
            let released: Vec<_> = tx.state.nominees().filter(|_| !settings.enabled).cloned().collect();
            released.iter().for_each(|task| set_nominated(tx, task, None));
            Ok(Receipt::Done)
        }
        Some(Action::Preempt(plan)) => {
            let mut changed = 0;
            let mut refused = Vec::new();
            for nomination in &plan.nominations {
                match nominate(tx, nomination) {
                    Some(()) => changed += 1,
                    None => refused.push(TaskId(nomination.task)),
                }
            }
            Ok(Receipt::Changed { changed, refused })
        }
        None => Err(Rejection::new(ErrorKind::Invalid, "unknown preemption operation")),
    }
}

/// One line for log listings.
pub(crate) fn summary(operation: &PreemptionOperation) -> String {
    match &operation.action {
        Some(Action::Configure(new)) => format!("turn preemption {}", if new.enabled { "on" } else { "off" }),
        Some(Action::Preempt(PreemptionPlan { nominations })) => {
            let victims: usize = nominations.iter().map(|one| one.victims.len()).sum();
            format!("preempt tasks: {victims} stopped for {} pending", nominations.len())
        }
        None => "unknown preemption operation".to_owned(),
    }
}

/// Returns `None`, with nothing written, if the nomination is stale.
fn nominate(tx: &mut Transaction<'_>, nomination: &Nomination) -> Option<()> {
    let state = &*tx.state;
    let task = state.task(TaskId(nomination.task)).filter(|task| task.is_unplaced())?.clone();
    let was_renominated = task.tracking.nominated() != nomination.previous.map(NodeId);
    if !state.preemption_enabled() || was_renominated {
        return None;
    }
    let Some(node) = nomination.node.map(NodeId) else {
        set_nominated(tx, &task, None);
        return Some(());
    };
    let spec = state.job(task.job).filter(|job| job.status.wants_tasks())?.spec()?;
    let target = state.node(node)?;
    let takes_task = match state.pinned_node(&task) {
        Some(pinned) => pinned == target.id && target.takes_pinned_task(spec.kind.is_global()),
        None => target.takes_tasks(),
    };
    if !takes_task {
        return None;
    }
    let by = Preemptor {
        task: task.id,
        job: format!("{}/{}", spec.namespace, spec.name),
        priority: spec.priority,
    };
    let victim = |id: &u64| {
        let victim = state.task(TaskId(*id))?;
        let is_preemptible = victim.node == Some(node) && state.may_preempt(by.priority, victim);
        is_preemptible.then(|| victim.clone())
    };
    // All or none: without one of them, the others might stop for too little room.
    let victims: Vec<_> = nomination.victims.iter().map(victim).collect::<Option<_>>()?;
    let edit = tx.edit.of_tasks(state);
    let by = Arc::new(by);
    for victim in victims {
        let tracking = victim.tracking.clone().with_hints(|hints| hints.preempted_by = Some(by.clone()));
        write(tx, Task { tracking, ..with_desired(&victim, TaskState::Shutdown, &edit) });
    }
    set_nominated(tx, &task, Some(node));
    Some(())
}

fn set_nominated(tx: &mut Transaction<'_>, task: &Task, node: Option<NodeId>) {
    let tracking = task.tracking.clone().with_hints(|hints| hints.nominated = node);
    let changed = tx.edit.at;
    write(tx, Task { tracking, changed, ..task.clone() });
}

fn write(tx: &mut Transaction<'_>, task: Task) {
    tx.events.push(event(tx.edit.at, Change::Updated, Object::Task(tx.state.put_task(task))));
}
