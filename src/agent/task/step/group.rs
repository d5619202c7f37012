//! Coordinates the containers of one task, without a clock or I/O.
//!
//! Each container has its own [`Record`] and goes through [`super::step`]. This module derives from those records what
//! each container should do and what the task reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_base::Timestamp;
use quorate_model::control::{Control, Suspension, state_name};
use quorate_model::group::{ContainerStatus, Containers, Role, start_order};
use quorate_model::recorded::tasks::event_of_container;
use quorate_model::{
    ContainerSpec, HealthState, Name, RestartCondition, RestartPolicy, TaskEventKind, TaskHealth, TaskState,
    TaskStatus,
};

use super::{Record, with_event};

/// The persisted state of a task's containers. Empty if it has only one, whose record is the task's.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Members {
    pub(crate) records: BTreeMap<Name, Record>,
    /// The start time of the holder that the prestart containers ran in.
    pub(crate) holder_since: Option<Timestamp>,
}

impl Members {
    /// The containers of a task that is new to the ledger. If it ran before, its prestart containers do not run again.
    pub(crate) fn new(containers: &Containers, task: &Record) -> Self {
        let record = |spec: &ContainerSpec| {
            let mut record = task.clone();
            record.status.state = match (task.status.state, spec.role()) {
                (state, _) if state.is_terminal() => TaskState::Shutdown,
                (TaskState::Running, Role::Prestart) => TaskState::Complete,
                (TaskState::Running, Role::Main | Role::Sidecar) => TaskState::Running,
                _ => TaskState::Accepted,
            };
            record
        };
        let several = containers.iter().filter(|_| containers.len() > 1);
        Self {
            records: several.map(|(name, spec)| (name.clone(), record(spec))).collect(),
            holder_since: None,
        }
    }

    /// Records the holder's run. A new run has a new network and empty tmpfs volumes, so prestart containers run again.
    pub(crate) fn follow_holder(&mut self, containers: &Containers, since: Timestamp, now: Timestamp) {
        let previous = self.holder_since.replace(since);
        let has_restarted = previous.is_some_and(|known| known != since);
        if !has_restarted {
            return;
        }
        for (name, record) in &mut self.records {
            let is_prestart = containers.get(name).is_some_and(|spec| spec.role() == Role::Prestart);
            if is_prestart && record.status.state == TaskState::Complete {
                run_again(record, now);
            }
        }
    }

    /// Lets each sidecar that has completed run again if a user has restarted it. Returns whether there was one.
    pub(crate) fn revive(&mut self, containers: &Containers, control: &Control, now: Timestamp) -> bool {
        let mut has_revived = false;
        for (name, record) in &mut self.records {
            let is_sidecar = containers.get(name).is_some_and(|spec| spec.role() == Role::Sidecar);
            let asked = control.of(name.as_str()).map_or(0, |own| own.restart_generation);
            if is_sidecar && record.status.state == TaskState::Complete && asked > record.restart_generation {
                record.restart_generation = asked;
                run_again(record, now);
                has_revived = true;
            }
        }
        has_revived
    }

    /// Whether every container has carried out `control`, or has completed.
    pub(crate) fn have_followed(&self, control: &Control) -> bool {
        self.records.iter().all(|(name, record)| {
            let asked = control.of(name.as_str()).map_or(0, |own| own.generation);
            record.status.control_done == asked || record.status.state == TaskState::Complete
        })
    }
}

fn run_again(record: &mut Record, now: Timestamp) {
    record.status.state = TaskState::Ready;
    record.status.running_since = None;
    record.retry_at = Some(now);
}

/// The job's restart policy as it applies to a container with this role.
pub(crate) fn restart_policy(role: Role, job: RestartPolicy) -> RestartPolicy {
    let condition = match (role, job.condition) {
        (Role::Poststop, _) => RestartCondition::Never,
        (Role::Prestart, RestartCondition::Any) => RestartCondition::OnFailure,
        (_, condition) => condition,
    };
    RestartPolicy { condition, ..job }
}

/// Adds a container's new events to the task's history. `hook` is its name, unless it is the main container.
pub(crate) fn copy_events(task: &mut TaskStatus, hook: Option<&Name>, old: &TaskStatus, new: &TaskStatus) {
    use TaskEventKind::{Adopted, Created, Pulled, Pulling};
    for event in new.events.iter().filter(|event| !old.events.contains(event)) {
        let detail = match (hook, event.detail.as_deref()) {
            (None, detail) => detail.unwrap_or_default().to_owned(),
            // The history is short.
            (Some(_), _) if matches!(event.kind, Pulling | Pulled | Created | Adopted) => continue,
            (Some(name), detail) => event_of_container(name, detail),
        };
        with_event(task, event.kind, event.at, event.code, &detail);
    }
}

/// Orders health states from best to worst.
const fn severity(state: HealthState) -> u8 {
    match state {
        HealthState::Healthy => 0,
        HealthState::Starting => 1,
        HealthState::Unhealthy => 2,
    }
}

/// A container of the task.
#[derive(Debug, Clone, Copy)]
struct Member<'a> {
    name: &'a Name,
    spec: &'a ContainerSpec,
    role: Role,
    record: &'a Record,
    state: TaskState,
}

impl Member<'_> {
    fn has_ended(&self) -> bool {
        self.state.is_terminal()
    }

    /// Whether a start was ever attempted.
    fn may_have_run(&self) -> bool {
        self.state >= TaskState::Starting
    }

    /// Whether the containers after it may start. A sidecar's readiness may depend on them, so it does not count.
    fn lets_others_start(&self, restarts_asked: u32) -> bool {
        let Record { status, stop_cause, restarts_done, .. } = self.record;
        let has_startup_probe = self.spec.probes().any(|(kind, _)| kind == "startup");
        let has_verdict = status.health.as_ref().is_some_and(|health| health.state != HealthState::Starting);
        let has_started_up = status.is_running() && (has_verdict || !has_startup_probe);
        let is_about_to_stop = stop_cause.is_some() || *restarts_done < restarts_asked;
        let is_serving_sidecar = self.role == Role::Sidecar && has_started_up && !is_about_to_stop;
        let is_suspended_sidecar = self.role == Role::Sidecar && self.record.is_suspending();
        self.state == TaskState::Complete || is_serving_sidecar || is_suspended_sidecar
    }

    /// Attributes a message to this container, unless it is the main one.
    fn attribute(&self, text: &str) -> String {
        if self.role == Role::Main || text.is_empty() {
            return text.to_owned();
        }
        format!("{} {}: {text}", self.spec.options.hook, self.name)
    }

    fn status(&self) -> ContainerStatus {
        let status = &self.record.status;
        let state = match self.state {
            state if state.is_terminal() => state.as_str(),
            _ if let Some(name) = state_name(status.suspension) => name,
            state if status.is_up() => state.as_str(),
            _ if status.restarts > 0 => "restarting",
            _ => "waiting",
        };
        ContainerStatus {
            name: self.name.to_string(),
            hook: self.spec.options.hook.clone(),
            state: state.to_owned(),
            ready: status.is_ready(),
            restarts: status.restarts,
            exit_code: status.exit_code,
            reason: status.reason.to_string(),
        }
    }
}

/// The containers of a task in start order, and what is asked of the task.
#[derive(Debug)]
pub(crate) struct Group<'a> {
    all: Vec<Member<'a>>,
    main: Member<'a>,
    desired: TaskState,
    restarts_asked: u32,
}

impl<'a> Group<'a> {
    /// `None` if a container has no record, or none is the main one.
    pub(crate) fn new(
        containers: &'a Containers,
        members: &'a Members,
        desired: TaskState,
        restarts_asked: u32,
    ) -> Option<Self> {
        let member = |(name, spec): (&'a Name, &'a ContainerSpec)| {
            let record = members.records.get(name)?;
            Some(Member { name, spec, role: spec.role(), record, state: record.status.state })
        };
        let all: Vec<_> = start_order(containers).into_iter().map(member).collect::<Option<_>>()?;
        let main = *all.iter().find(|member| member.role == Role::Main)?;
        Some(Self { all, main, desired, restarts_asked })
    }

    /// Whether the task is on its way to a terminal state.
    pub(crate) fn is_ending(&self) -> bool {
        self.desired >= TaskState::Shutdown || self.main.has_ended() || self.failed().is_some()
    }

    /// Whether every container has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.all.iter().all(Member::has_ended)
    }

    /// Nothing starts until every image is present, so that a missing one fails the task before it has any effect.
    fn is_prepared(&self) -> bool {
        self.all.iter().all(|member| member.state >= TaskState::Ready)
    }

    fn main_ran(&self) -> bool {
        self.main.state == TaskState::Running || !self.main.record.ends.is_empty()
    }

    /// The container whose failure ends the task.
    fn failed(&self) -> Option<&Member<'a>> {
        // Once the main container has run, its result stands whatever the cleanup does.
        let is_cleanup = |member: &Member<'_>| member.role == Role::Poststop && self.main_ran();
        self.all.iter().find(|member| member.state.is_failure() && !is_cleanup(member))
    }

    /// Each container's name, desired state and number of requested restarts.
    pub(crate) fn goals(&self) -> Vec<(&'a Name, TaskState, u32)> {
        let goal = |(index, member): (usize, &Member<'a>)| {
            let desired = if self.is_ending() {
                self.desired_when_ending(index)
            } else {
                self.desired_when_live(index)
            };
            let restarts = match member.role {
                Role::Main => self.restarts_asked,
                // Sidecars follow once the main container has stopped.
                Role::Sidecar => self.main.record.restarts_done,
                Role::Prestart | Role::Poststop => 0,
            };
            (member.name, desired, restarts)
        };
        self.all.iter().enumerate().map(goal).collect()
    }

    /// Containers start in order. Until its turn, each is only prepared.
    fn desired_when_live(&self, index: usize) -> TaskState {
        let has_turn = self.all[..index].iter().all(|before| before.lets_others_start(self.restarts_asked));
        let may_start = self.is_prepared() && has_turn && !self.all[index].has_ended();
        if may_start { self.desired } else { TaskState::Ready }
    }

    /// The main container stops first. The poststop containers then run in order, and the sidecars stop in reverse order.
    fn desired_when_ending(&self, index: usize) -> TaskState {
        let member = &self.all[index];
        match member.role {
            Role::Poststop if !self.main.has_ended() => TaskState::Ready,
            Role::Poststop if self.main_ran() => {
                let has_turn =
                    self.all[..index].iter().all(|before| before.role == Role::Sidecar || before.has_ended());
                if has_turn { TaskState::Running } else { TaskState::Ready }
            }
            Role::Sidecar if member.may_have_run() => {
                let is_needed = self.all[index + 1..].iter().any(|after| !after.has_ended());
                if is_needed { TaskState::Running } else { TaskState::Shutdown }
            }
            _ => TaskState::Shutdown,
        }
    }

    /// The task's status while it has not ended.
    pub(crate) fn status(&self, old: &TaskStatus) -> TaskStatus {
        let main = &self.main.record.status;
        let has_begun = |one: &Member<'_>| (TaskState::Starting..=TaskState::Complete).contains(&one.state);
        let state = match main.state {
            TaskState::Running => TaskState::Running,
            _ if self.all.iter().any(has_begun) => TaskState::Starting,
            _ if self.is_prepared() => TaskState::Ready,
            _ => TaskState::Preparing,
        };
        let statuses = || self.all.iter().map(|member| &member.record.status);
        let status = TaskStatus {
            state: state.max(old.state),
            running_since: main.running_since.filter(|_| main.is_up() && self.failed().is_none()),
            exit_code: main.exit_code,
            restarts: statuses().map(|status| status.restarts).fold(0, u32::saturating_add),
            instance: Arc::clone(&main.instance),
            health: self.health(),
            suspension: if main.is_suspended() { main.suspension } else { Suspension::Unspecified },
            unknown: statuses().any(|status| status.unknown),
            open_ports: main.open_ports,
            is_closing: main.is_closing,
            containers: self.all.iter().map(Member::status).collect::<Vec<_>>().into(),
            ..old.clone()
        };
        status.with_reason(&self.reason())
    }

    /// The task's last status: the main container's result, unless another container's failure stopped it.
    pub(crate) fn final_status(&self, old: &TaskStatus) -> TaskStatus {
        let has_main_result = self.main.has_ended() && self.main.state != TaskState::Shutdown;
        let cause = if has_main_result { &self.main } else { self.failed().unwrap_or(&self.main) };
        let state = if cause.has_ended() { cause.state } else { TaskState::Shutdown };
        let others = self.all.iter().filter(|one| one.state.is_failure() && one.name != cause.name);
        let reasons =
            std::iter::once(cause).chain(others).map(|one| one.attribute(&one.record.status.reason));
        let reasons: Vec<String> = reasons.filter(|text| !text.is_empty()).collect();
        let exit_code = cause.record.status.exit_code;
        let running_since = self.main.record.status.running_since;
        TaskStatus { state, exit_code, running_since, unknown: false, ..self.status(old) }
            .with_reason(&reasons.join("; "))
    }

    /// The worst health among the main container and the sidecars that have checks and are not suspended.
    fn health(&self) -> Option<Arc<TaskHealth>> {
        let counts = |one: &&Member<'_>| match one.role {
            Role::Main => true,
            Role::Sidecar => self.main.state == TaskState::Running && !one.record.is_suspending(),
            Role::Prestart | Role::Poststop => false,
        };
        let checked = || {
            self.all.iter().filter(counts).filter_map(|one| Some((one, one.record.status.health.as_ref()?)))
        };
        let (member, worst) = checked().max_by_key(|(_, health)| severity(health.state))?;
        let lapses = checked().map(|(_, health)| health.lapses).fold(0, u32::saturating_add);
        Some(Arc::new(TaskHealth {
            state: worst.state,
            output: member.attribute(&worst.output).into(),
            lapses,
        }))
    }

    /// A failure, or else the reason of the last live container that has one, or else the container that the task waits for.
    fn reason(&self) -> String {
        let mut live = self.all.iter().filter(|member| !member.has_ended());
        let troubled = live.clone().rfind(|member| !member.record.status.reason.is_empty());
        if let Some(member) = self.failed().or(troubled) {
            return member.attribute(&member.record.status.reason);
        }
        let awaited = match self.main.state {
            TaskState::Running => None,
            // The last container to start is the next to end.
            state if state.is_terminal() => live.rfind(|one| one.may_have_run()),
            _ => live.find(|one| one.may_have_run() && !one.lets_others_start(0)),
        };
        let awaited = awaited.filter(|member| member.role != Role::Main);
        awaited.map(|one| format!("waiting for {} {}", one.spec.options.hook, one.name)).unwrap_or_default()
    }
}
