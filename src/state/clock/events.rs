//! Reports the objects whose times a step has rewritten, so that watchers agree with listings.

use crate::{Change, Event, Object, State, tables::event};

/// Runs a step of time, which neither creates nor deletes a watched object.
pub(super) fn of_step(state: &mut State, step: impl FnOnce(&mut State)) -> Vec<Event> {
    let before = state.clone();
    step(state);
    let jobs = state.jobs().filter(|job| before.job(job.id) != Some(*job));
    let tasks = state.tasks().filter(|task| before.task(task.id) != Some(*task));
    let nodes = state.nodes().filter(|node| before.node(node.id) != Some(*node));
    let resources = state.watched().filter(|one| before.stored(one.kind(), &one.key()) != Some(*one));
    let changed = jobs
        .cloned()
        .map(Object::Job)
        .chain(tasks.cloned().map(Object::Task))
        .chain(nodes.cloned().map(Object::Node))
        .chain(resources.cloned().map(Object::Resource));
    changed.map(|object| event(state.applied().index, Change::Updated, object)).collect()
}
