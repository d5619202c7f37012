//! The tags that are followed, and what their services ask for.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{
    Job, JobSpec,
    batch::Schedule,
    image_update::{DEPLOY, ImageUpdateOptions},
    registry::canonical_tag,
};
use quorate_state::{Resource as _, State, image_update::users, pb::ImageUpdate};

/// How long after a scheduled time an update may still start.
const WINDOW: Duration = Duration::from_secs(3600);

/// One tag of a stack, or of a job that is in none.
pub(super) struct Watch<'a> {
    /// Its record, or an empty one.
    pub(super) update: ImageUpdate,
    /// The jobs that use the tag. At least one has `imageUpdates`.
    pub(super) users: Vec<&'a Arc<Job>>,
}

fn options(job: &Job) -> Option<&ImageUpdateOptions> {
    job.spec()?.job_options.image_updates.as_deref()
}

/// Whether any tag is followed, or was until now.
#[must_use]
pub fn has_work(view: &State) -> bool {
    view.count::<ImageUpdate>() > 0 || view.jobs().any(|job| options(job).is_some())
}

/// The tags that a job follows which is not stopped, by the keys of their records.
pub(super) fn all(view: &State) -> BTreeMap<String, Watch<'_>> {
    let mut blanks = BTreeMap::new();
    let following = view.jobs().filter(|job| job.status.wants_tasks() && options(job).is_some());
    for spec in following.filter_map(|job| job.spec()) {
        let stack = &spec.job_options.stack;
        for tag in spec.containers.values().filter_map(|container| container.image_tag()) {
            let blank = ImageUpdate {
                namespace: spec.namespace.to_string(),
                stack: stack.clone(),
                job: if stack.is_empty() { spec.name.to_string() } else { String::new() },
                tag: canonical_tag(tag),
                ..ImageUpdate::default()
            };
            blanks.insert(blank.key(), blank);
        }
    }
    let watches = blanks.into_iter().filter_map(|(key, blank)| {
        let watch = Watch::of(view, view.get::<ImageUpdate>(&key).unwrap_or(&blank))?;
        Some((key, watch))
    });
    watches.collect()
}

impl<'a> Watch<'a> {
    /// `None` if no job follows the record's tag any more.
    pub(super) fn of(view: &'a State, update: &ImageUpdate) -> Option<Self> {
        let users = users(view, update);
        let is_followed = users.iter().any(|job| options(job).is_some());
        is_followed.then(|| Self { update: update.clone(), users })
    }

    /// The newest specs of the jobs.
    pub(super) fn specs(&self) -> Vec<&JobSpec> {
        self.users.iter().filter_map(|job| job.spec()).map(|spec| &**spec).collect()
    }

    /// The settings of the jobs that have any.
    pub(super) fn settings(&self) -> Vec<ImageUpdateOptions> {
        self.users.iter().filter_map(|job| options(job).cloned()).collect()
    }

    /// A job that would be updated along with another, but has not asked for that, or for another time.
    pub(super) fn holdout(&self) -> Option<&'a Arc<Job>> {
        let deploying = self.settings().into_iter().find(|one| one.action == DEPLOY)?;
        self.users.iter().copied().find(|job| options(job) != Some(&deploying))
    }

    pub(super) fn deploys(&self) -> bool {
        self.settings().iter().any(|one| one.action == DEPLOY) && self.holdout().is_none()
    }

    /// The first scheduled time after `after`.
    pub(super) fn next_tick(&self, after: Timestamp) -> Option<Timestamp> {
        self.users.iter().filter_map(|job| tick_after(job, after)).min()
    }

    /// Whether a scheduled time has just passed. One from before the settings does not count, so that adding them restarts
    /// nothing.
    pub(super) fn is_on_schedule(&self, now: Timestamp) -> bool {
        let changes = self.users.iter().map(|job| settings_time(job));
        let since = changes.fold(now.saturating_sub(WINDOW), Ord::max);
        self.next_tick(since).is_some_and(|tick| tick <= now)
    }

    /// Whether a source's run has replaced `digest`. It undoes a failed commit as a whole, which says nothing about an image.
    pub(super) fn has_source_replaced(&self, digest: &str) -> bool {
        let lacks_it = |spec: &JobSpec| spec.digests_of(&self.update.tag).all(|one| one != digest);
        self.users.iter().any(|job| {
            let last = job.specs.iter().filter(|(_, spec)| !lacks_it(spec)).map(|(at, _)| *at).max();
            let next = last.and_then(|last| job.history.iter().find(|info| info.version > last));
            next.is_some_and(|info| quorate_state::source::is_run_author(&info.author))
        })
    }

    /// Whether a job has had `digest`, and a user or a failed deployment has returned it to what it had before.
    pub(super) fn has_returned_from(&self, digest: &str) -> bool {
        if self.has_source_replaced(digest) {
            return false;
        }
        let tag = &self.update.tag;
        self.users.iter().any(|job| {
            let history: Vec<&str> =
                job.specs.values().filter_map(|spec| spec.digests_of(tag).next()).collect();
            let Some(&current) = history.last() else { return false };
            current != digest && history.iter().skip_while(|one| **one != current).any(|one| *one == digest)
        })
    }
}

fn tick_after(job: &Job, after: Timestamp) -> Option<Timestamp> {
    Schedule::of_image_updates(options(job)?).ok()?.ticks(after).next()
}

/// Since when a job has had its present settings, as far as its history goes.
fn settings_time(job: &Job) -> Timestamp {
    let alike = job.history.iter().rev().take_while(|info| {
        job.specs
            .get(&info.version)
            .is_some_and(|spec| spec.job_options.image_updates.as_deref() == options(job))
    });
    alike.map(|info| info.at).min().unwrap_or(job.edited_at)
}
