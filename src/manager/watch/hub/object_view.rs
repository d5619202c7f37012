//! Enumerates a state's objects for watch snapshots.

use std::sync::Arc;

use quorate_model::{Job, NodeStatus, Revision, Task};
use quorate_state::{Object, State, access::Grants};
use quorate_wire::api::{JobSummary, ObjectKind, change};

use super::{
    changes::{Lookup, in_state},
    filter::{Filter, Tags},
    lazy_object::LazyObject,
    resources::WATCHED,
};

/// A state as watchers see it.
pub(crate) struct ObjectView<'a> {
    state: &'a State,
    lookup: Lookup<'a>,
}

impl<'a> ObjectView<'a> {
    /// Wraps a state.
    pub(crate) fn of(state: &'a State) -> Self {
        Self { state, lookup: Lookup::of(state) }
    }

    /// Candidate objects for a filter. Uses the most selective index, so watching one job
    /// does not scan every task.
    pub(crate) fn objects(&self, filter: &'a Filter) -> impl Iterator<Item = Object> + Send + use<'a> {
        let state = self.state;
        let managers = state.managers().cloned().map(Object::Manager);
        let nodes = state.nodes().cloned().map(Object::Node);
        let jobs = filter.wants(ObjectKind::Job).then(|| jobs(state, filter)).into_iter().flatten();
        let tasks = filter.wants(ObjectKind::Task).then(|| tasks(state, filter)).into_iter().flatten();
        let jobs = jobs.cloned().map(Object::Job);
        let tasks = tasks.cloned().map(Object::Task);
        let wanted = WATCHED.iter().filter(|watched| filter.wants(watched.kind));
        let resources: Vec<_> = wanted
            .flat_map(|watched| state.scan(watched.stored, "", None))
            .cloned()
            .map(Object::Resource)
            .collect();
        managers.chain(nodes).chain(jobs).chain(tasks).chain(resources)
    }

    /// The object's filter attributes, or `None` if it cannot be watched.
    pub(crate) fn tags(&self, object: &Object) -> Option<Tags> {
        Tags::of(object, &self.lookup)
    }

    /// The object as a watcher with these grants sees it.
    pub(crate) fn object(&self, object: &Object, grants: &Grants) -> Option<change::Object> {
        LazyObject::of(object, &self.lookup, |job| JobSummary::of(self.state, job))
            .and_then(|object| object.object(grants))
    }

    /// Finds this state's version of an object from another state.
    pub(crate) fn find(&self, object: &Object) -> Option<Object> {
        in_state(self.state, object)
    }

    /// Whether the object looks the same to clients as it did in `earlier`.
    pub(crate) fn is_as_in(&self, earlier: &Self, object: &Object) -> bool {
        let known = earlier.state.applied().index;
        let down = |state: &State, task: &Task| {
            task.node.and_then(|id| state.node(id)).is_some_and(|node| node.status == NodeStatus::Down)
        };
        changed(object) <= known
            && match object {
                Object::Job(job) => JobSummary::of(earlier.state, job) == JobSummary::of(self.state, job),
                Object::Task(task) => down(earlier.state, task) == down(self.state, task),
                Object::Node(_) | Object::Manager(_) | Object::Settings(_) | Object::Resource(_) => true,
            }
    }
}

type Found<'a, T> = Box<dyn Iterator<Item = &'a Arc<T>> + Send + 'a>;

fn jobs<'a>(state: &'a State, filter: &'a Filter) -> Found<'a, Job> {
    match (&filter.namespace, &filter.job) {
        (Some(namespace), Some(name)) => Box::new(state.job_named(namespace, name).into_iter()),
        (namespace @ Some(_), None) => Box::new(state.jobs_by_name(namespace.as_ref(), None)),
        (None, _) => Box::new(state.jobs()),
    }
}

fn tasks<'a>(state: &'a State, filter: &'a Filter) -> Found<'a, Task> {
    match (filter.task, &filter.node, &filter.namespace) {
        (Some(id), ..) => Box::new(state.task(id).into_iter()),
        (None, Some(node), _) => {
            Box::new(state.node_named(node).into_iter().flat_map(|node| state.tasks_on(node.id)))
        }
        (None, None, Some(_)) => Box::new(jobs(state, filter).flat_map(|job| state.tasks_of(job.id))),
        (None, None, None) => Box::new(state.tasks()),
    }
}

/// The revision of an object's last change.
fn changed(object: &Object) -> Revision {
    match object {
        Object::Manager(manager) => manager.changed,
        Object::Node(node) => node.changed,
        Object::Job(job) => job.changed,
        Object::Task(task) => task.changed,
        Object::Resource(stored) => stored.changed,
        Object::Settings(_) => Revision(0),
    }
}
