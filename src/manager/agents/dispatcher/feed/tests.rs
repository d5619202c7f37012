//! What an agent is sent.

use prost::Message as _;
use quorate_model::{JobKind, JobVersion, Resources, Slot, TaskState};
use quorate_state::{Command, NewTasks, lab};

use super::*;

const LARGE: usize = 1_000_000;

struct Bed {
    lab: lab::Lab,
    node: NodeId,
}

impl Bed {
    fn new() -> Self {
        let mut lab = lab::Lab::new();
        let node = lab.node(1, Resources { cpu_millis: 800_000, memory_bytes: 8 << 40 }).unwrap();
        Self { lab, node }
    }

    fn feed(&self) -> Feed {
        Feed::new(self.node)
    }

    /// Places a job whose spec has a value of `bytes`, and returns its tasks.
    fn run(&mut self, namespace: &str, name: &str, count: u32, bytes: usize) -> Vec<TaskId> {
        let mut spec = lab::with_image(lab::spec(name, JobKind::Service { replicas: count }).unwrap(), name);
        spec.namespace = namespace.parse().unwrap();
        for container in spec.containers.values_mut() {
            container.env.insert("A".to_owned(), "a".repeat(bytes));
        }
        let job = self.lab.job(spec).unwrap();
        let groups = vec![NewTasks { first: Slot(0), count, attempt: 0, not_before: self.lab.now }];
        self.lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
        let tasks: Vec<TaskId> = self.lab.state.tasks_of(job).map(|task| task.id).collect();
        let placements = tasks.iter().map(|task| (*task, self.node)).collect();
        self.lab.done(Command::AssignTasks { placements }).unwrap();
        tasks
    }
}

/// An increment with every change.
fn increment(feed: &mut Feed, view: &State) -> Option<pb::AssignmentSet> {
    feed.increment(view, feed.all_tasks(view))
}

#[test]
fn a_spec_travels_once_per_session_and_is_released_with_its_last_task() {
    let mut bed = Bed::new();
    let mut feed = bed.feed();
    bed.run("eve", "wide", 70, LARGE);
    let first = increment(&mut feed, &bed.lab.state).unwrap();
    assert_eq!((first.assignments.len(), first.specs.len()), (70, 1));
    assert!(first.encoded_len() < 2 * LARGE && !feed.has_backlog());
    let again = feed.complete(&bed.lab.state);
    assert!(again.specs.is_empty() && again.assignments.iter().all(|one| one.spec_id == 1));
    assert_eq!(increment(&mut feed, &Bed::new().lab.state).unwrap().released_specs, [1]);
}

#[test]
fn large_specs_wait_for_the_agent_and_other_orders_do_not() {
    let mut bed = Bed::new();
    let mut feed = bed.feed();
    let large: Vec<_> = (0..5).flat_map(|job| bed.run("eve", &format!("j{job}"), 1, LARGE)).collect();
    assert_eq!(increment(&mut feed, &bed.lab.state).unwrap().assignments.len(), 3);
    assert!(feed.has_backlog());
    let later: Vec<_> = (5..7).flat_map(|job| bed.run("eve", &format!("j{job}"), 1, LARGE)).collect();
    let small = bed.run("shop", "db", 1, 1);
    bed.lab.done(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![large[0]] }).unwrap();
    let next = increment(&mut feed, &bed.lab.state).unwrap();
    assert_eq!(ids(&next), [large[0], large[3], large[4], later[0], small[0]]);
    let rest = feed.increment(&bed.lab.state, BTreeSet::new()).unwrap();
    assert_eq!(rest.set_hash, set::hash(&set::wanted(&bed.lab.state, bed.node)));
    assert!(!feed.has_backlog());
}

#[test]
fn a_complete_set_names_every_task_and_the_remaining_specs_follow() {
    let mut bed = Bed::new();
    for job in 0..5 {
        bed.run("eve", &format!("j{job}"), 1, LARGE);
    }
    bed.run("shop", "db", 1, 1);
    let mut feed = bed.feed();
    let complete = feed.complete(&bed.lab.state);
    let follows: Vec<bool> = complete.assignments.iter().map(|one| one.spec_follows).collect();
    assert_eq!(follows, [false, false, false, true, true, false]);
    let rest = increment(&mut feed, &bed.lab.state).unwrap();
    assert_eq!((rest.specs.len(), rest.set_hash), (2, complete.set_hash));
    assert!(increment(&mut feed, &bed.lab.state).is_none());
}

fn ids(message: &pb::AssignmentSet) -> Vec<TaskId> {
    message.assignments.iter().map(|one| TaskId(one.task_id)).collect()
}

fn held(set: &TaskSet) -> pb::HeldSet {
    pb::HeldSet { tasks: set.iter().map(|(id, wanted)| wanted.held(*id)).collect() }
}

#[test]
fn an_agent_that_missed_changes_gets_only_those() {
    let mut bed = Bed::new();
    let old = bed.run("shop", "web", 50, 1);
    let held = held(&set::wanted(&bed.lab.state, bed.node));
    bed.lab.done(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![old[0]] }).unwrap();
    bed.lab.report(old[1], TaskState::Failed).unwrap();
    bed.lab.done(Command::RemoveTasks { tasks: vec![old[1]] }).unwrap();
    let mut feed = bed.feed();
    feed.assume_current(&bed.lab.state);
    // The agent skips this increment, because the check before it failed.
    let new = bed.run("shop", "db", 1, 1);
    increment(&mut feed, &bed.lab.state).unwrap();

    let resumed = feed.resume(&bed.lab.state, &held).unwrap();
    assert_eq!((ids(&resumed), &resumed.removals), (vec![old[0], new[0]], &vec![old[1].0]));
    assert!(resumed.resumes && resumed.assignments[1].spec_id != 0 && resumed.assignments[1].urgent);
    assert_eq!(resumed.set_hash, set::hash(&set::wanted(&bed.lab.state, bed.node)));
}

#[test]
fn a_set_is_not_resumed_when_its_differences_would_not_say_everything() {
    let mut bed = Bed::new();
    let tasks = bed.run("shop", "web", 1, 1);
    let current = held(&set::wanted(&bed.lab.state, bed.node));
    let checked = |bed: &Bed| {
        let mut feed = bed.feed();
        feed.assume_current(&bed.lab.state);
        feed
    };
    assert!(checked(&bed).resume(&bed.lab.state, &current).unwrap().assignments.is_empty());

    let mut replaced = checked(&bed);
    replaced.complete(&bed.lab.state);
    assert!(replaced.resume(&bed.lab.state, &current).is_none(), "the agent holds the complete set by now");

    let unknown = pb::HeldSet { tasks: vec![pb::HeldTask { desired_state: 9_999, ..current.tasks[0] }] };
    assert!(checked(&bed).resume(&bed.lab.state, &unknown).is_none());

    let status = quorate_model::NodeStatus::Down;
    bed.lab.done(Command::SetNodeStatus { node: bed.node, status, reason: String::new() }).unwrap();
    bed.lab.done(Command::OrphanTasks { tasks }).unwrap();
    assert!(checked(&bed).resume(&bed.lab.state, &current).is_none());
}

#[test]
fn a_request_for_a_container_reaches_the_agent_also_after_a_leader_change() {
    use quorate_state::pb::{ControlAction, ControlOperation};
    let mut bed = Bed::new();
    let tasks = vec![bed.run("shop", "web", 2, 1)[0].0];
    let mut old = bed.feed();
    let hash = old.complete(&bed.lab.state).set_hash;
    bed.lab
        .done(ControlOperation { tasks, action: ControlAction::Pause.into(), ..Default::default() }.into())
        .unwrap();
    let mut new = bed.feed();
    new.assume_current(&bed.lab.state);
    for sent in [increment(&mut old, &bed.lab.state), new.increment(&bed.lab.state, BTreeSet::new())] {
        let sent = sent.unwrap();
        assert_eq!((sent.assignments.len(), sent.set_hash), (1, hash));
        assert_eq!(sent.assignments[0].control.as_ref().unwrap().generation, 1);
    }
}
