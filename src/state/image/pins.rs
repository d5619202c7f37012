//! What each tag means in a stack.

use quorate_model::{Job, JobSpec, JobStatus, Name, registry::canonical_tag};

use crate::{Resource, State, pb::StackPin};

/// A namespace keeps this many pins. Beyond that, those that changed longest ago are dropped.
const MAX_PINS: usize = 4096;

impl Resource for StackPin {
    const KIND: u32 = 113;

    fn key(&self) -> String {
        format!("{}/{}/{}", self.namespace, self.stack, self.tag)
    }
}

/// The digest that a stack has pinned for a canonical tag.
#[must_use]
pub fn get<'a>(state: &'a State, namespace: &Name, stack: &str, tag: &str) -> Option<&'a str> {
    state.get::<StackPin>(&format!("{namespace}/{stack}/{tag}")).map(|pin| pin.digest.as_str())
}

pub(super) fn put(state: &mut State, pin: StackPin) {
    let prefix = format!("{}/", pin.namespace);
    state.put_unwatched(pin);
    let all = || state.scan(StackPin::KIND, &prefix, None);
    let is_full = state.count::<StackPin>() > MAX_PINS && all().count() > MAX_PINS;
    if is_full && let Some(oldest) = all().min_by_key(|stored| stored.changed).map(crate::Stored::key) {
        state.delete_unwatched::<StackPin>(&oldest);
    }
}

/// Makes the digests that were pulled for a job those of its stack.
pub(crate) fn follow_pull(state: &mut State, spec: &JobSpec) {
    of(state, spec).into_iter().for_each(|pin| put(state, pin));
}

/// Keeps the digests of a job that is purged, if its stack was last deployed before there were pins. A pin that another of its
/// jobs contradicts would update that job unasked.
pub(crate) fn keep_after_purge(state: &mut State, job: &Job) {
    let Some(spec) = job.spec().filter(|spec| spec.task_options.one_off.is_none()) else { return };
    for pin in of(state, spec) {
        let is_contradicted = || {
            let others = deployed(state, &job.namespace, &pin.stack).filter(|other| other.name != job.name);
            others
                .flat_map(|other| of(state, other))
                .any(|other| other.tag == pin.tag && other.digest != pin.digest)
        };
        if state.get::<StackPin>(&pin.key()).is_none() && !is_contradicted() {
            put(state, pin);
        }
    }
}

/// The specs of a stack's jobs, without one-off jobs and those that are being purged.
pub fn deployed<'a>(
    state: &'a State,
    namespace: &'a Name,
    stack: &'a str,
) -> impl Iterator<Item = &'a JobSpec> {
    let jobs = state.stack_jobs(namespace, stack).filter(|job| job.status != JobStatus::Purging);
    let specs = jobs.filter_map(|job| job.spec()).map(AsRef::as_ref);
    specs.filter(|spec: &&JobSpec| spec.task_options.one_off.is_none())
}

fn of(state: &State, spec: &JobSpec) -> Vec<StackPin> {
    let stack = &spec.job_options.stack;
    if stack.is_empty() || !state.keeps_images() {
        return Vec::new();
    }
    let pins = spec.containers.values().filter_map(|container| {
        Some(StackPin {
            namespace: spec.namespace.to_string(),
            stack: stack.clone(),
            tag: canonical_tag(container.image_tag()?),
            digest: container.digest.clone()?,
        })
    });
    pins.collect()
}
