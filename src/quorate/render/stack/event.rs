//! Docker's container events, derived from the changes of tasks.

use std::collections::BTreeMap;

use quorate_base::Timestamp;
use quorate_model::recorded::tasks::container_of_event;
use quorate_wire::api::{Task, TaskEvent, TaskEventKind, TaskState};
use quorate_wire::common::{Suspension, moment};
use serde_json::{Value, json};

use super::container::{Container, date_and_time};
use crate::render::words::printable;

/// A shell reports the end by signal N as this plus N.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Something that happened to a container.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) time: Timestamp,
    action: &'static str,
    id: String,
    service: String,
    attributes: BTreeMap<&'static str, String>,
}

impl Event {
    fn new(container: &Container, time: Timestamp, action: &'static str) -> Self {
        let attributes = [
            ("image", container.image.clone()),
            ("name", container.name()),
            ("node", container.task.node.clone()),
            ("task", container.task.id.clone()),
        ];
        let task = &container.task;
        Self {
            time,
            action,
            id: if container.id().is_empty() { task.id.clone() } else { container.id().to_owned() },
            service: container.service.clone(),
            attributes: attributes.into_iter().filter(|(_, value)| !value.is_empty()).collect(),
        }
    }

    fn with(mut self, key: &'static str, number: Option<i32>) -> Self {
        self.attributes.extend(number.map(|number| (key, number.to_string())));
        self
    }

    /// The task's record was deleted.
    pub(crate) fn destroyed(container: &Container, time: Timestamp) -> Self {
        Self::new(container, time, "destroy")
    }

    pub(crate) fn line(&self) -> String {
        let attributes: Vec<_> =
            self.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let time = date_and_time(self.time);
        printable(&format!("{time} container {} {} ({})", self.action, self.id, attributes.join(", ")))
    }

    pub(crate) fn document(&self) -> Value {
        json!({
            "time": self.time.to_string(),
            "type": "container",
            "action": self.action,
            "id": self.id,
            "service": self.service,
            "attributes": self.attributes,
        })
    }
}

/// What happened to a container since its task was `before`, oldest first.
pub(crate) fn between(before: Option<&Task>, container: &Container, now: Timestamp) -> Vec<Event> {
    let task = &container.task;
    let is_new = |event: &&TaskEvent| before.is_none_or(|before| !before.events.contains(event));
    let fresh = task.events.iter().filter(is_new).filter(|event| subject(task, event) == container.guest);
    let mut events: Vec<Event> = fresh.flat_map(|event| translate(container, event)).collect();
    let is_stopped = |task: &Task| task.state() == TaskState::Shutdown && !task.instance.is_empty();
    let is_paused = |task: &Task| task.suspension() == Suspension::Paused;
    // A task has no time for these, so they are reported only as they happen.
    if before.is_some_and(|before| is_paused(before) != is_paused(task)) {
        events.push(Event::new(container, now, if is_paused(task) { "pause" } else { "unpause" }));
    }
    if is_stopped(task) && !before.is_some_and(is_stopped) {
        // It must follow the exit, whose time is by the node's clock.
        let last = task.events.last().and_then(|event| event.time.as_ref());
        let time = [last, task.state_time.as_ref()].into_iter().flatten().map(moment).max();
        events.push(Event::new(container, time.unwrap_or_default(), "stop"));
    }
    events
}

/// The container that an event is about. Empty for the main one; the others are named at the start of the detail.
fn subject<'a>(task: &'a Task, event: &TaskEvent) -> &'a str {
    let named = container_of_event(&event.detail);
    let other = task.containers.iter().find(|one| !one.hook.is_empty() && Some(one.name.as_str()) == named);
    other.map_or("", |one| &one.name)
}

fn translate(container: &Container, event: &TaskEvent) -> Vec<Event> {
    let at = |action| Event::new(container, event.time.as_ref().map(moment).unwrap_or_default(), action);
    match event.kind() {
        TaskEventKind::Created => vec![at("create")],
        TaskEventKind::Started => vec![at("start")],
        TaskEventKind::Healthy => vec![at("health_status: healthy")],
        TaskEventKind::Unhealthy => vec![at("health_status: unhealthy")],
        TaskEventKind::Signaled => vec![at("kill").with("signal", event.code)],
        TaskEventKind::Exited => vec![at("die").with("exitCode", event.code)],
        TaskEventKind::OutOfMemory => vec![at("oom"), at("die").with("exitCode", event.code)],
        TaskEventKind::Killed => {
            vec![at("die").with("exitCode", event.code.map(|signal| signal.saturating_add(SIGNAL_EXIT_BASE)))]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::common::{ContainerStatus, timestamp};

    use super::*;
    use crate::render::stack::container::tests::container;
    use crate::render::task::tests::{NOW, task};

    fn event(kind: TaskEventKind, second: u64, code: Option<i32>, detail: &str) -> TaskEvent {
        let time = Some(timestamp(Timestamp::from_millis(second * 1000)));
        TaskEvent { kind: kind.into(), time, code, detail: detail.to_owned() }
    }

    #[test]
    fn each_event_of_the_main_container_is_reported_once() {
        use TaskEventKind::{Created, Exited, Killed, Pulled, Started};
        let history = [
            event(Pulled, 1, None, ""),
            event(Exited, 2, Some(0), "container init"),
            event(Created, 3, None, ""),
            event(Started, 4, None, ""),
            event(Killed, 5, Some(9), ""),
        ];
        let hook = ContainerStatus { name: "init".into(), hook: "prestart".into(), ..Default::default() };
        let with = |state, events: &[TaskEvent]| {
            let containers = vec![hook.clone()];
            container(Task {
                events: events.to_vec(),
                instance: "c0".into(),
                containers,
                ..task(1, 0, state)
            })
        };
        let actions = |events: &[Event]| events.iter().map(|event| event.action).collect::<Vec<_>>();
        let running = with(TaskState::Running, &history[..4]);
        // The oldest event has left the history.
        let stopped = with(TaskState::Shutdown, &history[1..]);
        assert_eq!(actions(&between(None, &running, NOW)), ["create", "start"]);
        let end = between(Some(&running.task), &stopped, NOW);
        assert_eq!(actions(&end), ["die", "stop"]);
        assert_eq!(
            end[0].line(),
            "1970-01-01 00:00:05.000 container die c0 (exitCode=137, image=nginx:1.27, name=web-1, node=n01, task=t1)"
        );
        assert_eq!(between(Some(&stopped.task), &stopped, NOW), []);

        let mut guest = running.clone();
        guest.guest = "init".into();
        assert_eq!(actions(&between(None, &guest, NOW)), ["die"]);
        let paused = container(Task { suspension: Suspension::Paused.into(), ..running.task.clone() });
        assert_eq!(actions(&between(Some(&running.task), &paused, NOW)), ["pause"]);
    }
}
