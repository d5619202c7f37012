//! Records what users ask of a task's containers. The agent carries it out, and reports the generation that it has reached.

use quorate_model::{
    InvalidList, Task, TaskId, TaskState, Tracking,
    control::{ContainerControl, Control, KILL, Suspension, TaskControl, check_stop},
    group::Role,
};

use crate::{
    Change, Object, Receipt, Rejection, State,
    apply::{Transaction, task::with_desired},
    feature,
    pb::{ControlAction as Action, ControlOperation},
    resource::Kind,
    tables::event,
};

pub(crate) const KINDS: &[Kind] = &[];

impl State {
    /// Whether the agent of this task, by its stored facts, would ignore a [`ControlOperation`].
    fn ignores_control(&self, task: &Task) -> bool {
        let node = self.node_of(task).filter(|_| task.holds_resources());
        node.is_some_and(|node| !node.facts.capabilities.contains(feature::CONTROL))
    }

    /// Whether `operation` would change this task, if it named it. A restart always does.
    #[must_use]
    pub fn control_changes(&self, task: &Task, operation: &ControlOperation) -> bool {
        next_control(self, task, operation).is_some()
    }
}

/// Tasks that it does not change are refused individually.
pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &ControlOperation) -> Result<Receipt, Rejection> {
    if let Err(reason) = check_stop(&operation.signal, operation.grace_ms) {
        let mut list = InvalidList::default();
        list.push("stop", reason);
        return Err(Rejection::Invalid(list));
    }
    let stamp = tx.edit.of_tasks(tx.state);
    let mut changed = 0;
    let mut refused = Vec::new();
    for id in operation.tasks.iter().copied().map(TaskId) {
        let found = tx.state.task(id).cloned();
        let planned = found.and_then(|old| Some((next_control(tx.state, &old, operation)?, old)));
        let Some((control, old)) = planned else {
            refused.push(id);
            continue;
        };
        let desired = if ends_task(operation) { old.desired.max(TaskState::Shutdown) } else { old.desired };
        let tracking = old.tracking.clone().with_hints(|hints| hints.control = control);
        let task = tx.state.put_task(Task { tracking, ..with_desired(&old, desired, &stamp) });
        tx.events.push(event(tx.edit.at, Change::Updated, Object::Task(task)));
        changed += 1;
    }
    Ok(Receipt::Changed { changed, refused })
}

/// One line for log listings.
pub(crate) fn summary(operation: &ControlOperation) -> String {
    let action = operation.action().as_str_name().trim_start_matches("CONTROL_ACTION_").to_lowercase();
    format!("{action} containers (tasks: {})", operation.tasks.len())
}

/// The tracking of a task that is restarted as a whole, which also ends its suspensions.
pub(crate) fn resumed(state: &State, task: &Task) -> Tracking {
    let resume = ControlOperation { action: Action::Resume.into(), ..ControlOperation::default() };
    match next_control(state, task, &resume) {
        Some(control) => task.tracking.clone().with_hints(|hints| hints.control = control),
        None => task.tracking.clone(),
    }
}

/// The control of the task that replaces `previous`. Stopped sidecars stay stopped. The main container runs, because a
/// move or repair only ends when the new task is ready.
pub(crate) fn inherited(state: &State, previous: &Task) -> Control {
    if !previous.control().suspends_any() {
        return Control::default();
    }
    let generation = 1;
    let stopped =
        ContainerControl { generation, suspension: Suspension::Stopped.into(), ..Default::default() };
    let mut control = TaskControl { generation, ..TaskControl::default() };
    for (name, spec) in state.spec_of(previous).into_iter().flat_map(|spec| &spec.containers) {
        if spec.role() == Role::Sidecar
            && previous.control().suspension_of(name.as_str()) == Suspension::Stopped
        {
            control.containers.insert(name.to_string(), stopped.clone());
        }
    }
    (!control.containers.is_empty()).then_some(control).into()
}

fn ends_task(operation: &ControlOperation) -> bool {
    operation.action() == Action::Stop && operation.containers.is_empty()
}

/// `None` if the operation does not apply to the task, or changes nothing.
fn next_control(state: &State, task: &Task, operation: &ControlOperation) -> Option<Control> {
    let applies = match operation.action() {
        // A stop in progress may get another signal or grace period.
        Action::Stop => !task.status.state.is_terminal(),
        Action::Restart => task.is_live() && task.node.is_some(),
        _ => task.is_live(),
    };
    if !applies || state.ignores_control(task) {
        return None;
    }
    let mut control = task.control().to_message().unwrap_or_default();
    // After a restore from a backup, the agent can be ahead.
    let generation = control.generation.max(task.status.control_done).saturating_add(1);
    for (name, spec) in &state.spec_of(task)?.containers {
        let is_named =
            operation.containers.is_empty() || operation.containers.iter().any(|one| one == name.as_str());
        let is_affected = match spec.role() {
            Role::Main | Role::Sidecar => is_named,
            Role::Prestart => ends_task(operation),
            Role::Poststop => false,
        };
        let old = task.control().of(name.as_str()).cloned().unwrap_or_default();
        if is_affected && let Some(new) = next_request(&old, operation, generation) {
            control.containers.insert(name.to_string(), new);
            control.generation = generation;
        }
    }
    (control.generation == generation).then(|| Some(control).into())
}

/// What is asked of one container after the operation. `None` if that is what was asked before.
fn next_request(
    old: &ContainerControl,
    operation: &ControlOperation,
    generation: u32,
) -> Option<ContainerControl> {
    let action = operation.action();
    let suspension = match (action, old.suspension()) {
        (Action::Stop, _) if ends_task(operation) => Suspension::Unspecified,
        (Action::Stop, _) => Suspension::Stopped,
        (Action::Pause, Suspension::Unspecified) => Suspension::Paused,
        (Action::Restart, _)
        | (Action::Start | Action::Resume, Suspension::Stopped)
        | (Action::Unpause | Action::Resume, Suspension::Paused) => Suspension::Unspecified,
        _ => return None,
    };
    // The agent may not have seen the kill yet, and a milder stop must not take it back.
    let is_being_killed = old.signal == KILL && (old.ends_task || old.suspension() == Suspension::Stopped);
    let keeps_kill = action == Action::Stop && is_being_killed;
    let new = ContainerControl {
        generation: old.generation,
        suspension: suspension.into(),
        restart_generation: if action == Action::Restart { generation } else { old.restart_generation },
        signal: if keeps_kill { KILL.to_owned() } else { operation.signal.clone() },
        grace_ms: operation.grace_ms,
        ends_task: old.ends_task || ends_task(operation),
    };
    (new != *old).then_some(ContainerControl { generation, ..new })
}
