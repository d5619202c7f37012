//! Task details: state, events and previous tasks in the slot.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_wire::api::{Task, TaskEvent, TaskEventKind, TaskState};
use quorate_wire::common::{ContainerStatus, moment};

use super::style::Tint;
use super::table::{Align, Cell, Column, Keep, Layout, column, draw};
use super::task::{self, Show, is_ended, is_restarting};
use super::words::{age, flow, or_none, printable, short, word};

/// An event and the time since the previous one.
struct Step {
    event: TaskEvent,
    after: Option<Duration>,
}

const STEPS: &[Column<Step>] = &[
    column("time", "TIME", Align::Left, Keep::Always, |step, _| match &step.event.time {
        Some(time) => moment(time).to_string().into(),
        None => or_none("").into(),
    }),
    column("after", "AFTER", Align::Right, Keep::Until(1), |step, _| {
        step.after.map(|after| format!("+{}", took(after))).unwrap_or_default().into()
    }),
    column("event", "EVENT", Align::Left, Keep::Always, |step, _| {
        Cell::from(summary(&step.event)).tint(tint(step.event.kind()))
    }),
    column("detail", "DETAIL", Align::Left, Keep::Shorten(20), |step, _| step.event.detail.as_str().into()),
];

const CONTAINERS: &[Column<ContainerStatus>] = &[
    column("container", "CONTAINER", Align::Left, Keep::Always, |one, _| printable(&one.name).into()),
    column("hook", "HOOK", Align::Left, Keep::Until(1), |one, _| printable(&or_none(&one.hook)).into()),
    column("state", "STATE", Align::Left, Keep::Always, |one, _| match (one.state.as_str(), one.exit_code) {
        ("running", _) if one.ready => Cell::from("running").tint(Tint::Good),
        ("running", _) => Cell::from("running, not ready").tint(Tint::Warn),
        (state, Some(code)) => format!("{} (exit {code})", printable(state)).into(),
        (state, None) => printable(state).into(),
    }),
    column("restarts", "RESTARTS", Align::Right, Keep::Until(2), |one, _| Cell::number(one.restarts)),
    column("reason", "REASON", Align::Left, Keep::Shorten(20), |one, _| printable(&one.reason).into()),
];

/// Renders a task. Its predecessors are selected from `slot`, which may contain all tasks of the job.
pub(crate) fn screen(task: &Task, slot: &[Task], layout: &Layout, now: Timestamp) -> Result<String, String> {
    let before: Vec<Task> = slot
        .iter()
        .filter(|other| {
            (&other.namespace, &other.job, other.slot) == (&task.namespace, &task.job, task.slot)
                && task::number(other) < task::number(task)
        })
        .cloned()
        .collect();
    let rows = task::rows(std::slice::from_ref(task), Show::History, now);
    let state = rows.first().map_or(Tint::None, task::tint);
    let mut out =
        format!("task {} · {} · {}", task.id, task::name(task), layout.style.tint(state, &task::state(task)));
    let ended = before.iter().filter(|one| is_ended(one));
    for (label, text) in facts(task, ended.max_by_key(|one| task::number(one)), now) {
        let text = flow(text.split(' '), " ", "            ", layout.width.map(|width| width.max(40) - 12));
        out.push_str(&format!("\n{label:<10}  {text}"));
    }
    if !task.containers.is_empty() {
        out.push_str(&format!("\n\n{}", draw(CONTAINERS, &task.containers, layout, now)?));
    }
    if !task.events.is_empty() {
        out.push_str(&format!("\n\n{}", draw(STEPS, &steps(&task.events), layout, now)?));
    }
    if !before.is_empty() {
        let earlier = task::rows(&before, Show::History, now);
        out.push_str(&format!("\n\nprevious tasks in this slot:\n{}", task::table(&earlier, layout, now)?));
    }
    Ok(out)
}

/// Labeled fields, omitting unknown values.
fn facts(task: &Task, before: Option<&Task>, now: Timestamp) -> Vec<(&'static str, String)> {
    let mut facts = vec![("job", format!("{}/{}, version {}", task.namespace, task.job, task.job_version))];
    let down = if task.node_down { ", which is down: the state may be out of date" } else { "" };
    facts.push(("node", format!("{}{down}", or_none(&task.node))));
    let ports = super::network::task_ports(&task.ports);
    let network =
        [("address", task.address.clone()), ("networks", task.networks.join(", ")), ("ports", ports)];
    facts.extend(network.into_iter().filter(|(_, text)| !text.is_empty()));
    let devices: Vec<String> = task.devices.iter().map(|one| format!("{} {}", one.kind, one.id)).collect();
    facts.extend((!devices.is_empty()).then(|| ("devices", printable(&devices.join(", ")))));
    facts.push(("state", since(task, now)));
    let health = [("health", task::health(task)), ("last fail", printable(task.health_output.trim()))];
    facts.extend(health.into_iter().filter(|(_, text)| !text.is_empty()));
    match (last_run(task, now), before) {
        (Some(run), _) => facts.push(("last run", run)),
        (None, Some(before)) => {
            facts.push(("last run", format!("{} {}", before.id, task::summary(before, now))))
        }
        (None, None) => {}
    }
    let why = task::why(task, now);
    if !why.is_empty() && facts.iter().all(|(label, text)| *label != "last fail" || *text != why) {
        facts.push(("reason", why));
    }
    if task.restarts + task.restarts_asked > 0 {
        let asked = match task.restarts_asked {
            0 => String::new(),
            asked => format!(", {asked} requested"),
        };
        facts.push(("restarts", format!("{} in place{asked}", task.restarts)));
    }
    if task.attempt > 0 {
        let tasks = if task.attempt == 1 { "task" } else { "tasks" };
        facts.push((
            "attempt",
            format!("{} {tasks} in this slot failed in a row before this one", task.attempt),
        ));
    }
    if !task.instance.is_empty() {
        facts.push(("instance", task.instance.clone()));
    }
    if !task.etag.is_empty() {
        facts.push(("etag", task.etag.clone()));
    }
    if let Some(created) = &task.create_time {
        let created = moment(created);
        facts.push(("created", format!("{created} ({} ago)", age(now.since(created)))));
    }
    facts
}

/// The state and its age, plus the desired state if it differs.
fn since(task: &Task, now: Timestamp) -> String {
    let runs = task.running_since.as_ref().filter(|_| task.state() == TaskState::Running);
    let state = match runs.or(task.state_time.as_ref()) {
        Some(since) => format!("{} for {}", task::state(task), age(now.since(moment(since)))),
        None => task::state(task),
    };
    let wanted = task::desired(task);
    let as_wanted = match task.desired_state() {
        TaskState::Running => !is_ended(task),
        TaskState::Complete | TaskState::Remove | TaskState::Shutdown => is_ended(task),
        _ => false,
    };
    if as_wanted { state } else { format!("{state}; desired: {wanted}") }
}

/// Result and duration of the last run, from the retained events.
fn last_run(task: &Task, now: Timestamp) -> Option<String> {
    if !task.containers.is_empty() {
        // The events are those of all containers, and the table has each one's result.
        return None;
    }
    let ends = |event: &&TaskEvent| {
        matches!(event.kind(), TaskEventKind::Exited | TaskEventKind::Killed | TaskEventKind::OutOfMemory)
    };
    let at = task.events.iter().rposition(|event| ends(&event));
    let code = || task.exit_code.map(|code| format!("exit {code}"));
    let Some((at, end)) = at.and_then(|at| Some((at, task.events.get(at)?))) else {
        // The events do not reach back that far.
        return code().filter(|_| task.restarts > 0 || is_ended(task));
    };
    let mut out = summary(end);
    let started = task.events[..at].iter().rev().find(|event| event.kind() == TaskEventKind::Started);
    if let (Some(started), Some(ended)) = (started.and_then(|one| one.time.as_ref()), &end.time) {
        out.push_str(&format!(" after {}", took(moment(ended).since(moment(started)))));
    }
    if let Some(ended) = &end.time
        && (!is_ended(task) || is_restarting(task))
    {
        out.push_str(&format!(", {} ago", age(now.since(moment(ended)))));
    }
    Some(out)
}

fn steps(events: &[TaskEvent]) -> Vec<Step> {
    let mut before: Option<Timestamp> = None;
    events
        .iter()
        .map(|event| {
            let time = event.time.as_ref().map(moment);
            let after = before.zip(time).map(|(before, time)| time.since(before));
            before = time.or(before);
            Step { event: event.clone(), after }
        })
        .collect()
}

/// What happened, with the exit code or signal: `exited (exit 3)`, `killed (SIGKILL)`.
fn summary(event: &TaskEvent) -> String {
    let what = word(event.kind().as_str_name(), "TASK_EVENT_KIND").replace('_', " ");
    match (event.kind(), event.code) {
        (TaskEventKind::Killed | TaskEventKind::Signaled, Some(number)) => {
            format!("{what} ({})", signal(number))
        }
        (_, Some(code)) => format!("{what} (exit {code})"),
        (_, None) => what,
    }
}

fn tint(kind: TaskEventKind) -> Tint {
    match kind {
        TaskEventKind::Killed
        | TaskEventKind::OutOfMemory
        | TaskEventKind::Fault
        | TaskEventKind::Unhealthy => Tint::Bad,
        TaskEventKind::Exited
        | TaskEventKind::Restarting
        | TaskEventKind::Stopping
        | TaskEventKind::Conflict => Tint::Warn,
        TaskEventKind::Started | TaskEventKind::Healthy | TaskEventKind::Adopted => Tint::Good,
        _ => Tint::None,
    }
}

/// The name of a Linux signal.
fn signal(number: i32) -> String {
    let name = match number {
        1 => "SIGHUP",
        2 => "SIGINT",
        3 => "SIGQUIT",
        4 => "SIGILL",
        6 => "SIGABRT",
        7 => "SIGBUS",
        8 => "SIGFPE",
        9 => "SIGKILL",
        10 => "SIGUSR1",
        11 => "SIGSEGV",
        12 => "SIGUSR2",
        13 => "SIGPIPE",
        14 => "SIGALRM",
        15 => "SIGTERM",
        28 => "SIGWINCH",
        _ => return format!("signal {number}"),
    };
    name.to_owned()
}

/// Formats a duration, with more precision below one minute.
fn took(span: Duration) -> String {
    if span < Duration::from_secs(60) { short(span) } else { age(span) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::task::tests::{NOW, task};
    use quorate_wire::common::timestamp;

    fn event(kind: TaskEventKind, millis_ago: u64, code: Option<i32>, detail: &str) -> TaskEvent {
        let time = Timestamp::from_millis(NOW.as_millis() - millis_ago);
        TaskEvent { kind: kind.into(), time: Some(timestamp(time)), code, detail: detail.into() }
    }

    fn shown(task: &Task, slot: &[Task]) -> String {
        screen(task, slot, &Layout::plain(), NOW).unwrap()
    }

    #[test]
    fn a_task_shows_its_last_run_its_history_and_those_before_it() {
        let failed = Task {
            exit_code: Some(3),
            reason: "exit 3, all 1 restarts in 5m are used up".into(),
            ..task(4, 0, TaskState::Failed)
        };
        let elsewhere = task(5, 1, TaskState::Failed);
        let task = Task {
            restarts: 1,
            attempt: 1,
            exit_code: Some(3),
            instance: "758:79898".into(),
            etag: "W/\"42-t10\"".into(),
            running_since: Some(timestamp(Timestamp::from_millis(NOW.as_millis() - 13_000))),
            events: vec![
                event(TaskEventKind::Received, 20_036, None, ""),
                event(TaskEventKind::Started, 20_000, None, ""),
                event(TaskEventKind::Exited, 14_000, Some(3), ""),
                event(TaskEventKind::Restarting, 14_000, None, "in 1s (1 of 1)"),
                event(TaskEventKind::Started, 13_000, None, ""),
            ],
            ..task(10, 0, TaskState::Running)
        };
        assert_eq!(
            shown(&task, &[failed, elsewhere, task.clone()]),
            "\
task t10 · web[0] · running
job         default/web, version 8
node        n01
state       running for 13s
last run    exited (exit 3) after 6.0s, 14s ago
restarts    1 in place
attempt     1 task in this slot failed in a row before this one
instance    758:79898
etag        W/\"42-t10\"
created     1970-01-12T13:44:40.000Z (2m ago)

TIME                       AFTER  EVENT            DETAIL
1970-01-12T13:46:19.964Z          received
1970-01-12T13:46:20.000Z   +36ms  started
1970-01-12T13:46:26.000Z   +6.0s  exited (exit 3)
1970-01-12T13:46:26.000Z  +0.0ms  restarting       in 1s (1 of 1)
1970-01-12T13:46:27.000Z   +1.0s  started

previous tasks in this slot:
ID  TASK    NODE  DESIRED  STATE            VER  RESTARTS  AGE  REASON
t4  web[0]  n01   run      failed (exit 3)    8         0   2m  exit 3, all 1 restarts in 5m are used up"
        );
    }

    #[test]
    fn the_last_run_is_that_of_the_container_or_else_of_the_task_before() {
        let line = |task: &Task, slot: &[Task]| {
            let text = shown(task, slot);
            text.lines().find_map(|line| line.strip_prefix("last run    ").map(str::to_owned))
        };
        let killed = Task {
            exit_code: Some(137),
            events: vec![
                event(TaskEventKind::Started, 5_000, None, ""),
                event(TaskEventKind::Killed, 2_000, Some(9), ""),
            ],
            ..task(1, 0, TaskState::Failed)
        };
        assert_eq!(line(&killed, &[]).as_deref(), Some("killed (SIGKILL) after 3.0s"));
        let next = task(2, 0, TaskState::Running);
        assert_eq!(line(&next, std::slice::from_ref(&killed)).as_deref(), Some("t1 failed (exit 137)"));
        assert_eq!(line(&killed, &[killed.clone(), next]), Some("killed (SIGKILL) after 3.0s".into()));
        let long_ago = Task { restarts: 20, exit_code: Some(1), ..task(3, 1, TaskState::Running) };
        assert_eq!(line(&long_ago, &[]).as_deref(), Some("exit 1"));
        assert_eq!(line(&task(4, 2, TaskState::Running), &[]), None);
    }

    #[test]
    fn the_desired_state_is_shown_if_it_differs() {
        let stopping = Task { desired_state: TaskState::Shutdown.into(), ..task(1, 0, TaskState::Running) };
        assert!(shown(&stopping, &[]).contains("\nstate       running for 0s; desired: stop"));
        let lost = Task { node_down: true, ..task(1, 0, TaskState::Running) };
        let text = shown(&lost, &[]);
        assert!(
            text.starts_with("task t1 · web[0] · unknown\n") && text.contains("n01, which is down"),
            "{text}"
        );
        let (signal, other) = (signal(15), signal(40));
        assert_eq!((signal.as_str(), other.as_str()), ("SIGTERM", "signal 40"));
    }
}
