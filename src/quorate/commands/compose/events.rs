//! `compose events`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use quorate_base::Timestamp;
use quorate_client::WatchEvent;
use quorate_wire::api::change::Object;
use quorate_wire::api::{Change, ChangeKind, Job, ObjectKind, Task, WatchRequest};

use super::deployed::{Service, Stack, services_of};
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::print;
use crate::cli::time::time_arg;
use crate::cli::wait::interruptible;
use crate::cli::watch::redraw::note;
use crate::render::stack::container::{Container, narrow};
use crate::render::stack::event::{self, Event};
use crate::render::stack::{is_one_off, stack_name};

/// How long after `--until` the last events before it may take to arrive.
const UNTIL_GRACE: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Times are in UTC. The cluster keeps the last ten events of each task, and none of deleted tasks.

Examples:
  # Stream the events of all services until Ctrl-C
  quorate compose events
  # Print the last hour's events of one service as JSON, and exit
  quorate compose events --json --since 1h --until 0s web";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct EventsArgs {
    /// Show only these services, which need not exist yet
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Start with the events since this time: an age such as 10m, a date in UTC, or an RFC 3339 or Unix time
    #[arg(long, value_name = "TIME", value_parser = time_arg)]
    since: Option<Timestamp>,
    /// Stop at this time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = time_arg)]
    until: Option<Timestamp>,
}

pub(super) async fn run(context: &Context, args: EventsArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    interruptible(Box::pin(follow(context, &stack, &args))).await
}

async fn follow(context: &Context, stack: &Stack, args: &EventsArgs) -> Result<(), Failure> {
    let kinds = vec![ObjectKind::Job.into(), ObjectKind::Task.into()];
    let namespace = stack.namespace.clone();
    let mut watch =
        context.client.watch(WatchRequest { kinds, namespace, read: context.read(), ..Default::default() });
    let mut tracker = Tracker::new(&stack.name, &args.services);
    let mut has_snapshot = false;
    loop {
        let next = match args.until.filter(|_| has_snapshot) {
            None => watch.next().await?,
            Some(until) => tokio::select! {
                biased;
                () = context.clock.sleep(until.saturating_add(UNTIL_GRACE).since(context.now())) => return Ok(()),
                next = watch.next() => next?,
            },
        };
        let mut events = match next {
            WatchEvent::Snapshot { changes, .. } => {
                let mut events = tracker.replace(changes, context.now());
                // The first snapshot is the past. A later one has what the watch has missed.
                if !std::mem::replace(&mut has_snapshot, true) {
                    events.retain(|event| args.since.is_some_and(|since| event.time >= since));
                    for service in tracker.unknown_services() {
                        note(context, &format!("stack {stack} has no service {service:?} yet"));
                    }
                }
                events
            }
            WatchEvent::Changes { changes, time, .. } => {
                tracker.apply(changes, time.unwrap_or_else(|| context.now()))
            }
            WatchEvent::Moved { from, to, .. } => {
                note(context, &format!("lost the connection to {from}, continuing on {to}"));
                continue;
            }
            WatchEvent::Restarted { reason } => {
                note(context, &format!("{}; events may be missing", reason.message));
                continue;
            }
            WatchEvent::Bookmark { .. } => continue,
        };
        events.retain(|event| args.until.is_none_or(|until| event.time < until));
        events.sort_by_key(|event| event.time);
        events.iter().try_for_each(|event| show(context, args, event))?;
    }
}

fn show(context: &Context, args: &EventsArgs, event: &Event) -> Result<(), Failure> {
    match () {
        () if args.json => print(&event.document().to_string()),
        () if context.json() => context.printer.document(&event.document()),
        () => print(&event.line()),
    }
}

/// The selected jobs and their containers, as the watch has shown them so far.
struct Tracker<'a> {
    stack: &'a str,
    services: &'a [String],
    /// The selected services, by job.
    jobs: BTreeMap<String, Vec<Service>>,
    /// Their containers, by task.
    containers: BTreeMap<String, Vec<Container>>,
}

impl<'a> Tracker<'a> {
    fn new(stack: &'a str, services: &'a [String]) -> Self {
        Self { stack, services, jobs: BTreeMap::new(), containers: BTreeMap::new() }
    }

    fn unknown_services(&self) -> impl Iterator<Item = &String> {
        self.services
            .iter()
            .filter(|name| !self.jobs.values().flatten().any(|service| service.is_named(name, &[])))
    }

    /// Applies a snapshot. The containers that it lacks are gone.
    fn replace(&mut self, changes: Vec<Change>, now: Timestamp) -> Vec<Event> {
        let mut gone = self.containers.clone();
        for change in &changes {
            if let Some(Object::Task(task)) = &change.object {
                gone.remove(&task.id);
            }
        }
        let mut events = self.apply(changes, now);
        events.extend(gone.keys().flat_map(|task| self.remove(task, now)));
        events
    }

    /// Applies the changes of one revision, in which a task may precede its job.
    fn apply(&mut self, changes: Vec<Change>, time: Timestamp) -> Vec<Event> {
        let mut tasks = Vec::new();
        let mut deleted_jobs = Vec::new();
        for change in changes {
            let is_deleted = change.kind() == ChangeKind::Deleted;
            match change.object {
                Some(Object::Job(job))
                    if !is_deleted && stack_name(&job) == self.stack && !is_one_off(&job) =>
                {
                    self.jobs.insert(job.name.clone(), self.selected(job));
                }
                Some(Object::Job(job)) => deleted_jobs.push(job.name),
                Some(Object::Task(task)) => tasks.push((task, is_deleted)),
                _ => {}
            }
        }
        let mut events = Vec::new();
        for (task, is_deleted) in tasks {
            let id = task.id.clone();
            events.extend(self.update(&task, time));
            if is_deleted {
                events.extend(self.remove(&id, time));
            }
        }
        self.jobs.retain(|name, _| !deleted_jobs.contains(name));
        events
    }

    fn selected(&self, job: Job) -> Vec<Service> {
        let mut services = services_of(&[job]);
        services.retain(|one| {
            self.services.is_empty() || self.services.iter().any(|name| one.is_named(name, &[]))
        });
        services
    }

    fn update(&mut self, task: &Task, time: Timestamp) -> Vec<Event> {
        let known = self.containers.remove(&task.id);
        let is_known = known.is_some();
        let services = self.jobs.get(&task.job).into_iter().flatten();
        let created =
            services.map(|one| Container::of_service(&one.job, &one.name, &one.container, task.clone()));
        let mut containers = known.unwrap_or_else(|| created.collect());
        let mut events = Vec::new();
        for container in &mut containers {
            let own = Task { events: task.events.clone(), ..narrow(task.clone(), &container.guest) };
            let before = std::mem::replace(&mut container.task, own);
            events.extend(event::between(is_known.then_some(&before), container, time));
        }
        if !containers.is_empty() {
            self.containers.insert(task.id.clone(), containers);
        }
        events
    }

    fn remove(&mut self, task: &str, time: Timestamp) -> Vec<Event> {
        let containers = self.containers.remove(task).unwrap_or_default();
        let started = containers.iter().filter(|one| !one.task.instance.is_empty());
        started.map(|container| Event::destroyed(container, time)).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(stack: &str, service: &str) -> Value {
        let spec = json!({"jobOptions": {"stack": stack}, "labels": {"quorate.service": service}});
        json!({"job": {"name": format!("{stack}-{service}"), "spec": spec}})
    }

    fn started(id: &str, job: &str) -> Value {
        json!({"task": {"id": id, "job": job, "instance": id, "events": [{"kind": "TASK_EVENT_KIND_STARTED"}]}})
    }

    #[test]
    fn a_second_snapshot_reports_only_what_was_missed() {
        let services = ["web".to_owned()];
        let mut tracker = Tracker::new("shop", &services);
        let mut snapshot = |tasks: &[Value]| {
            let all = [tasks, &[job("shop", "web"), job("shop", "db"), job("blog", "web")]].concat();
            let events = tracker.replace(serde_json::from_value(json!(all)).unwrap(), Timestamp::EPOCH);
            let documents = events.iter().map(Event::document);
            json!(documents.map(|event| json!([event["action"], event["id"]])).collect::<Vec<_>>())
        };
        let [t1, t2, t3] = ["t1", "t2", "t3"].map(|id| started(id, "shop-web"));
        let first = snapshot(&[t1, t2.clone(), started("t8", "shop-db"), started("t9", "blog-web")]);
        assert_eq!(first, json!([["start", "t1"], ["start", "t2"]]));
        assert_eq!(snapshot(&[t2, t3]), json!([["start", "t3"], ["destroy", "t1"]]));
    }
}
