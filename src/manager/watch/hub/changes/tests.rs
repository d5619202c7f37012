//! Applying the changes must give the same objects as a snapshot at every revision.

use std::{collections::BTreeMap, sync::Arc};

use proptest::prelude::*;
use quorate_model::{
    JobId, JobKind, JobVersion, Name, NodeId, NodeStatus, Resources, Revision, Slot, TaskId, TaskState,
    TaskStatus,
};
use quorate_state::{Actor, Command, Envelope, NewTasks, Position, Report, apply, lab};

use quorate_state::access::Grants;
use quorate_wire::api::change;

use super::*;
use crate::watch::hub::{filter::Filter, object_view::ObjectView};

/// Applies commands as one revision; what it changed.
fn step(state: &mut State, commands: Vec<Command>) -> Arc<[Event]> {
    let at = Position { index: state.applied().index.next(), ..Position::default() };
    let mut events = Vec::new();
    for command in commands {
        let proposed_at = Default::default();
        let actor = Actor::User("test".into());
        let envelope =
            Envelope { proposed_at, fence: None, actor, request: None, trace: None, audit: None, command };
        events.extend(apply(state, at, &envelope).events);
    }
    events.into()
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn service(job: &str, replicas: u32, app: &str, image: u8) -> Command {
    let mut spec = lab::spec(job, JobKind::Service { replicas }).unwrap();
    spec.labels = [("app".to_owned(), app.to_owned())].into();
    Command::ApplyJob { spec: Arc::new(lab::with_image(spec, &format!("app:{image}"))), expect: None }
}

fn node(number: u8, zone: &str) -> Command {
    let mut facts = lab::facts(Resources { cpu_millis: 900, memory_bytes: 1 << 30 });
    facts.labels = [("app".to_owned(), zone.to_owned())].into();
    Command::RegisterNode {
        name: name(&format!("n{number}")),
        agent: format!("agent-{number}"),
        facts: Arc::new(facts),
    }
}

/// Derives a command from three random numbers.
fn command((what, which, how): (u8, u8, u8)) -> Command {
    let job = if which.is_multiple_of(2) { "web" } else { "db" };
    let app = ["web", "db"][usize::from(how % 2)];
    let id = JobId(u32::from(which % 3));
    let task = TaskId(u64::from(which));
    let states = [TaskState::Starting, TaskState::Running, TaskState::Running, TaskState::Failed];
    match what {
        0 | 1 => service(job, u32::from(how % 4), app, which / 4 % 2),
        2 | 3 => {
            let groups = vec![NewTasks {
                first: Slot(u32::from(how % 3)),
                count: 2,
                attempt: 0,
                not_before: Default::default(),
            }];
            Command::CreateTasks { job: id, version: JobVersion(1 + u32::from(how / 4)), groups }
        }
        4 | 5 => {
            let nodes = (0..12).map(|task| (TaskId(task), NodeId((u32::from(how) + task as u32) % 2)));
            Command::AssignTasks { placements: nodes.collect() }
        }
        6..=9 => {
            let state = states[usize::from(how % 4)];
            let running_since = (state == TaskState::Running).then(Default::default);
            let status = TaskStatus {
                seq: 1 + u64::from(how),
                running_since,
                ..TaskStatus::by_manager(state, Default::default())
            };
            let node = NodeId(u32::from(how / 4 % 2));
            let reports = (0..3).map(|more| Report { task: TaskId(task.0 + more), status: status.clone() });
            Command::ReportStatuses { node, reports: reports.collect() }
        }
        10 => {
            let desired = if how.is_multiple_of(2) { TaskState::Shutdown } else { TaskState::Remove };
            Command::SetDesired { desired, tasks: vec![task] }
        }
        11 => Command::RemoveTasks { tasks: (0..12).map(TaskId).collect() },
        12 => {
            let status = if how.is_multiple_of(2) { NodeStatus::Down } else { NodeStatus::Ready };
            Command::SetNodeStatus { node: NodeId(u32::from(which % 2)), status, reason: "dice".to_owned() }
        }
        13 => node(which % 2, app),
        14 => {
            let namespace = name("default");
            let name = name(job);
            Command::DeleteJob { namespace, name, purge: how.is_multiple_of(2), expect: None }
        }
        _ => Command::ForgetJob { job: id },
    }
}

fn filters() -> Vec<Filter> {
    let all = pb::WatchRequest::default;
    let requests = [
        all(),
        pb::WatchRequest { selector: "app=web".into(), ..all() },
        pb::WatchRequest { selector: "app!=web".into(), ..all() },
        pb::WatchRequest { selector: "app=db".into(), kinds: vec![pb::ObjectKind::Task.into()], ..all() },
        pb::WatchRequest {
            selector: "app=db".into(),
            kinds: vec![pb::ObjectKind::Deployment.into()],
            ..all()
        },
        pb::WatchRequest { node: "n1".into(), ..all() },
        pb::WatchRequest { job: "web".into(), ..all() },
        pb::WatchRequest { namespace: "default".into(), ..all() },
        pb::WatchRequest { namespace: "other".into(), ..all() },
        pb::WatchRequest { task: "t3".into(), ..all() },
    ];
    requests.iter().map(|request| Filter::read(request).unwrap()).collect()
}

type Copy = BTreeMap<String, change::Object>;

/// An object's key and comparable fields. Node usage is excluded because it is sent only with the node's next
/// change.
fn seen(object: change::Object) -> (String, change::Object) {
    match object {
        change::Object::Job(job) => (format!("job {}", job.name), change::Object::Job(job)),
        change::Object::Task(task) => (format!("task {}", task.id), change::Object::Task(task)),
        change::Object::Manager(manager) => (manager.name.clone(), change::Object::Manager(manager)),
        change::Object::Network(one) => (format!("network {}", one.name), change::Object::Network(one)),
        change::Object::Service(one) => (format!("service {}", one.name), change::Object::Service(one)),
        change::Object::Volume(one) => (format!("volume {}", one.name), change::Object::Volume(one)),
        change::Object::Deployment(one) => {
            (format!("{}@{}", one.job, one.version), change::Object::Deployment(one))
        }
        change::Object::Node(node) => {
            let node = pb::Node { reserved: None, tasks: 0, ..node };
            (format!("node {}", node.name), change::Object::Node(node))
        }
    }
}

fn snapshot(state: &State, filter: &Filter) -> Copy {
    let present = ObjectView::of(state);
    let matches = |object: &Object| present.tags(object).is_some_and(|tags| filter.matches(&tags));
    let wanted = present.objects(filter).filter(matches);
    wanted.filter_map(|object| present.object(&object, &Grants::ADMIN)).map(seen).collect()
}

/// Applies the changes that match the filter.
fn follow(copy: &mut Copy, filter: &Filter, changes: &[Tagged]) {
    for tagged in changes {
        let Some(kind) = filter.sees(tagged) else { continue };
        let (key, object) = seen(tagged.object.object(&Grants::ADMIN).unwrap());
        let had = match kind {
            pb::ChangeKind::Deleted => copy.remove(&key),
            _ => copy.insert(key.clone(), object),
        };
        assert_eq!(had.is_some(), kind != pb::ChangeKind::Created, "{key} is told as {kind:?}");
    }
}

proptest! {
    #[test]
    fn applying_changes_matches_the_snapshot(
        script in prop::collection::vec(prop::collection::vec((0..16_u8, 0..12_u8, 0..8_u8), 1..4), 1..40),
        newest in any::<bool>(),
    ) {
        let mut state = if newest { lab::Lab::new().state } else { State::new() };
        let begin = vec![node(0, "web"), node(1, "db"), service("web", 2, "web", 0), service("db", 2, "db", 0)];
        step(&mut state, begin);
        if newest {
            let spec = Arc::new(lab::spec("each", JobKind::Global).unwrap());
            step(&mut state, vec![Command::ApplyJob { spec, expect: None }]);
        }
        let mut tallies = Tallies::default();
        let filters = filters();
        let mut copies: Vec<Copy> = filters.iter().map(|filter| snapshot(&state, filter)).collect();
        for dice in script {
            let before = state.clone();
            let events = step(&mut state, dice.into_iter().map(command).collect());
            let lookup = Lookup { now: &state, before: &before, events: &events };
            let changes = of_revision(&lookup, &mut tallies);
            for (copy, filter) in copies.iter_mut().zip(&filters) {
                follow(copy, filter, &changes);
                prop_assert_eq!(&*copy, &snapshot(&state, filter), "{:?}", filter);
            }
            // A newly started manager, which has no cached counts, must agree.
            prop_assert_eq!(changes, of_revision(&lookup, &mut Tallies::default()));
        }
    }
}

/// The objects and change kinds that a watch with this selector receives.
fn observed(before: &State, now: &State, events: &[Event], selector: &str) -> Vec<(String, pb::ChangeKind)> {
    let request = pb::WatchRequest { selector: selector.to_owned(), ..Default::default() };
    let filter = Filter::read(&request).unwrap();
    let changes = of_revision(&Lookup { now, before, events }, &mut Tallies::default());
    let observed = changes.into_iter().filter_map(|tagged| {
        Some((filter.sees(&tagged)?, seen(tagged.object.object(&Grants::ADMIN).unwrap()).0))
    });
    observed.map(|(kind, key)| (key, kind)).collect()
}

/// A state with job `web`, labelled `app=web`, and one running task of it.
fn with_task() -> State {
    let mut state = State::new();
    let run = NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: Default::default() };
    let create = Command::CreateTasks { job: JobId(0), version: JobVersion(1), groups: vec![run] };
    let assign = Command::AssignTasks { placements: vec![(TaskId(0), NodeId(0))] };
    step(&mut state, vec![node(0, "n"), service("web", 1, "web", 0), create, assign]);
    state
}

#[test]
fn a_job_that_is_relabelled_leaves_one_selector_and_enters_another_with_its_tasks() {
    let before = with_task();
    let mut now = before.clone();
    let events = step(&mut now, vec![service("web", 1, "db", 0)]);
    let both = |kind| vec![("job web".to_owned(), kind), ("task t0".to_owned(), kind)];
    assert_eq!(observed(&before, &now, &events, "app=web"), both(pb::ChangeKind::Deleted));
    assert_eq!(observed(&before, &now, &events, "app=db"), both(pb::ChangeKind::Created));
    let job_alone = vec![("job web".to_owned(), pb::ChangeKind::Updated)];
    assert_eq!(observed(&before, &now, &events, "app"), job_alone, "nothing of the task changed");
    assert_eq!(observed(&before, &now, &events, "app=other"), []);
}

#[test]
fn a_task_that_starts_moves_its_jobs_counts_once_and_what_moves_none_does_not() {
    let before = with_task();
    let report = |seq, restarts| {
        let running_since = Some(Default::default());
        let status = TaskStatus {
            seq,
            restarts,
            running_since,
            ..TaskStatus::by_manager(TaskState::Running, Default::default())
        };
        Command::ReportStatuses { node: NodeId(0), reports: vec![Report { task: TaskId(0), status }] }
    };
    let mut now = before.clone();
    let events = step(&mut now, vec![report(1, 0), report(2, 1)]);
    let changes =
        of_revision(&Lookup { now: &now, before: &before, events: &events }, &mut Tallies::default());
    let jobs: Vec<_> = changes
        .iter()
        .filter_map(|tagged| match tagged.object.object(&Grants::ADMIN).unwrap() {
            change::Object::Job(job) => Some((tagged.kind, job.converged, job.counts?.running)),
            _ => None,
        })
        .collect();
    assert_eq!(jobs, [(pb::ChangeKind::Updated, true, 1)]);
    let before = now.clone();
    let events = step(&mut now, vec![report(3, 2)]);
    let task_alone = vec![("task t0".to_owned(), pb::ChangeKind::Updated)];
    assert_eq!(observed(&before, &now, &events, ""), task_alone);
}

#[test]
fn deleted_task_keeps_its_job_name() {
    let state = with_task();
    let empty = State::new();
    let task = state.tasks().next().unwrap().clone();
    let gone = |object| Event { revision: Revision(9), change: Change::Deleted, object };
    let event = gone(Object::Task(task));
    let job = state.job(JobId(0)).unwrap().clone();
    let passing = [event.clone(), gone(Object::Job(job))];
    for (what, before, events) in
        [("known before", &state, &passing[..1]), ("came and went at once", &empty, &passing[..])]
    {
        let lookup = Lookup { now: &empty, before, events };
        let tagged = of_revision(&lookup, &mut Tallies::default()).swap_remove(0);
        let job = tagged.tags.job.map(|(namespace, name)| format!("{namespace}/{name}"));
        assert_eq!(job.as_deref(), Some("default/web"), "{what}: filters ask for it");
        let change::Object::Task(observed) = tagged.object.object(&Grants::ADMIN).unwrap() else {
            panic!("{what}")
        };
        assert_eq!((observed.namespace.as_str(), observed.job.as_str()), ("default", "web"), "{what}");
    }
}
