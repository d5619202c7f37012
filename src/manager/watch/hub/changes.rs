//! Derives a revision's watch changes from the states before and after it. Pure logic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{Job, JobId, NodeId, RaftId, TaskId};
use quorate_state::{Change, Event, Object, State, Stored};
use quorate_wire::api::{self as pb, JobSummary};

use super::{
    filter::{Tags, labelled},
    lazy_object::LazyObject,
    resources::{WATCHED, Watched},
    ring::Tagged,
    tallies::{Slots, Tallies},
};

/// Looks up jobs and nodes at a revision, including those that it deletes.
pub(super) struct Lookup<'a> {
    pub(super) now: &'a State,
    pub(super) before: &'a State,
    /// The revision's events. A job may be created and deleted within one revision.
    pub(super) events: &'a [Event],
}

impl<'a> Lookup<'a> {
    /// A lookup in a single state.
    pub(super) fn of(state: &'a State) -> Self {
        Self { now: state, before: state, events: &[] }
    }

    pub(super) fn job(&self, id: JobId) -> Option<&'a Arc<Job>> {
        let passing = || {
            self.events.iter().find_map(|event| match &event.object {
                Object::Job(job) if job.id == id => Some(job),
                _ => None,
            })
        };
        self.now.job(id).or_else(|| self.before.job(id)).or_else(passing)
    }

    pub(super) fn node(&self, id: NodeId) -> Option<&'a Arc<quorate_model::Node>> {
        self.now.node(id).or_else(|| self.before.node(id))
    }
}

/// An object's permanent identity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Job(JobId),
    Task(TaskId),
    Node(NodeId),
    Manager(RaftId),
    Settings,
    Resource(u32, String),
}

impl Key {
    fn of(object: &Object) -> Self {
        match object {
            Object::Job(job) => Self::Job(job.id),
            Object::Task(task) => Self::Task(task.id),
            Object::Node(node) => Self::Node(node.id),
            Object::Manager(manager) => Self::Manager(manager.id),
            Object::Settings(_) => Self::Settings,
            Object::Resource(stored) => Self::Resource(stored.kind(), stored.key()),
        }
    }
}

/// Finds the same object in another state.
pub(super) fn in_state(state: &State, object: &Object) -> Option<Object> {
    match object {
        Object::Job(job) => state.job(job.id).cloned().map(Object::Job),
        Object::Task(task) => state.task(task.id).cloned().map(Object::Task),
        Object::Node(node) => state.node(node.id).cloned().map(Object::Node),
        Object::Manager(manager) => state.manager(manager.id).cloned().map(Object::Manager),
        Object::Settings(_) => Some(Object::Settings(state.settings().clone())),
        Object::Resource(stored) => state.stored(stored.kind(), &stored.key()).cloned().map(Object::Resource),
    }
}

/// Returns the entry's own changes in order, then derived ones: tasks whose node status or job labels changed, and
/// jobs whose counts changed.
pub(super) fn of_revision(lookup: &Lookup<'_>, tallies: &mut Tallies) -> Vec<Tagged> {
    let past = Lookup::of(lookup.before);
    let mut emitted = BTreeMap::new();
    let mut changes = Vec::with_capacity(lookup.events.len());
    let (tasks, slots) = touched(lookup);
    let counted = tallies.advance(lookup.before, lookup.now, &slots);
    let summary = |job: &Job| JobSummary::counted(lookup.now, job, &tallies.of(job.id));
    for event in lookup.events {
        let was = match emitted.insert(Key::of(&event.object), &event.object) {
            Some(earlier) => Tags::of(earlier, lookup),
            None => in_state(lookup.before, &event.object).and_then(|object| Tags::of(&object, &past)),
        };
        changes.extend(tagged(event, was, lookup, summary));
    }
    for (id, touch) in tasks.into_iter().filter(|(id, _)| !emitted.contains_key(&Key::Task(*id))) {
        let (Some(old), Some(new)) = (lookup.before.task(id), lookup.now.task(id)) else { continue };
        let was = Tags::of(&Object::Task(old.clone()), &past);
        let change = updated(Object::Task(new.clone()), was, lookup, summary);
        changes.extend(change.map(|change| Tagged { same: touch == Touch::Labels, ..change }));
    }
    for stored in relabelled_resources(lookup) {
        let object = Object::Resource(stored.clone());
        if !emitted.contains_key(&Key::of(&object)) {
            let was = Tags::of(&object, &past);
            changes
                .extend(updated(object, was, lookup, summary).map(|change| Tagged { same: true, ..change }));
        }
    }
    for id in counted.into_iter().filter(|id| !emitted.contains_key(&Key::Job(*id))) {
        let Some(job) = lookup.now.job(id) else { continue };
        changes.extend(updated(Object::Job(job.clone()), None, lookup, summary));
    }
    changes
}

/// Whether the revision changed a job's labels.
fn is_relabelled(lookup: &Lookup<'_>, id: JobId) -> bool {
    let (Some(old), Some(new)) = (lookup.before.job(id), lookup.now.job(id)) else { return false };
    labelled(old).map(|spec| &spec.labels) != labelled(new).map(|spec| &spec.labels)
}

/// The resources of jobs whose labels changed.
fn relabelled_resources<'a>(lookup: &Lookup<'a>) -> Vec<&'a Stored> {
    let jobs = lookup.events.iter().filter_map(|event| match &event.object {
        Object::Job(job) if is_relabelled(lookup, job.id) => Some(format!("{}/", job.key())),
        _ => None,
    });
    let mut found = Vec::new();
    for prefix in jobs.collect::<BTreeSet<_>>() {
        found.extend(WATCHED.iter().flat_map(|watched| lookup.now.scan(watched.stored, &prefix, None)));
    }
    found
}

/// How a change to another object affects a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Touch {
    /// Its job's labels changed, which matters only to filters.
    Labels,
    /// Its node went down or came back, which is shown with the task.
    Node,
}

/// Returns the indirectly affected tasks, and the slots whose counts may have changed.
fn touched(lookup: &Lookup<'_>) -> (BTreeMap<TaskId, Touch>, Slots) {
    let mut tasks = BTreeMap::new();
    let mut slots = Slots::new();
    for event in lookup.events {
        match &event.object {
            Object::Task(task) => drop(slots.entry(task.job).or_default().insert(task.slot)),
            Object::Job(job) => {
                slots.entry(job.id).or_default();
                if is_relabelled(lookup, job.id) {
                    for task in lookup.now.tasks_of(job.id) {
                        tasks.entry(task.id).or_insert(Touch::Labels);
                    }
                }
            }
            Object::Node(node) => {
                let status = |state: &State| state.node(node.id).map(|node| node.status);
                if status(lookup.before) != status(lookup.now) {
                    for task in lookup.now.tasks_on(node.id) {
                        tasks.insert(task.id, Touch::Node);
                        slots.entry(task.job).or_default().insert(task.slot);
                    }
                }
            }
            Object::Resource(stored) => {
                if let Some(job) = Watched::of(stored).and_then(|watched| (watched.job)(stored)) {
                    slots.entry(job).or_default();
                }
            }
            Object::Manager(_) | Object::Settings(_) => {}
        }
    }
    // The desired count of a global job follows the nodes.
    if lookup.events.iter().any(|event| matches!(event.object, Object::Node(_))) {
        for job in lookup.now.jobs().filter(|job| job.spec().is_some_and(|spec| spec.kind.is_global())) {
            slots.entry(job.id).or_default();
        }
    }
    (tasks, slots)
}

/// Converts an event into a watch change. `was` holds the object's previous tags.
fn tagged(
    event: &Event,
    was: Option<Tags>,
    lookup: &Lookup<'_>,
    summary: impl Fn(&Job) -> JobSummary,
) -> Option<Tagged> {
    let (kind, known) = match event.change {
        Change::Updated => return updated(event.object.clone(), was, lookup, summary),
        Change::Created => (pb::ChangeKind::Created, None),
        // Use the previous tags, so that every watcher that saw the object sees its deletion.
        Change::Deleted => (pb::ChangeKind::Deleted, was),
    };
    let tags = known.or_else(|| Tags::of(&event.object, lookup))?;
    Some(Tagged::new(tags, kind, LazyObject::of(&event.object, lookup, summary)?))
}

fn updated(
    changed: Object,
    was: Option<Tags>,
    lookup: &Lookup<'_>,
    summary: impl Fn(&Job) -> JobSummary,
) -> Option<Tagged> {
    let tags = Tags::of(&changed, lookup)?;
    let was = was.filter(|was| *was != tags).map(Box::new);
    let object = LazyObject::of(&changed, lookup, summary)?;
    Some(Tagged { was, ..Tagged::new(tags, pb::ChangeKind::Updated, object) })
}

#[cfg(test)]
mod tests;
