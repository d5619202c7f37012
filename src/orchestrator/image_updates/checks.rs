//! Which tag is looked up next.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::recorded::errors::Phrase;
use quorate_model::{ImagePull, JobSpec, Placement, image_update::ImageUpdateOptions, registry};
use quorate_state::{State, image_update::is_under_way, pb::ImageUpdate};

use super::{
    findings::{self, Found},
    watch::{self, Watch},
};

/// When a tag that this leader has never checked is checked, unless that is due anyway. A series of elections thus costs
/// no lookups.
const CATCH_UP: Duration = Duration::from_secs(600);
/// The shortest pause between two lookups in one registry.
const PACE: Duration = Duration::from_secs(2);
/// The pause before a failed lookup is repeated.
const RETRY: Duration = Duration::from_secs(120);
/// After this many failures in a row, the error is recorded, and the tag waits for its next scheduled time.
const ATTEMPTS: u32 = 3;
/// How long a registry is left alone once its rate limit is reached. It doubles each time.
const FIRST_BACK_OFF: Duration = Duration::from_secs(900);
const MAX_BACK_OFF: Duration = Duration::from_secs(6 * 3600);

/// What one leader remembers of its lookups. A new leader cannot know what its predecessor has checked, so it checks every
/// tag once.
#[derive(Debug, Default)]
pub struct Checks {
    /// By the keys of the records.
    tags: BTreeMap<String, Turn>,
    registries: BTreeMap<String, Pause>,
    /// The time of the last pass.
    latest: Timestamp,
}

#[derive(Debug)]
struct Turn {
    /// What `due` was computed from.
    settings: Vec<ImageUpdateOptions>,
    due: Option<Timestamp>,
    failures: u32,
}

#[derive(Debug, Default)]
struct Pause {
    until: Timestamp,
    back_off: Duration,
}

/// One question to a registry, for all stacks of a namespace that are due.
#[derive(Debug, Clone)]
pub struct Lookup {
    /// A job whose only container has the tag, no digest and the pull policy `always`.
    pub spec: JobSpec,
    registry: String,
    /// The keys of the records that the answer is for.
    keys: Vec<String>,
}

impl Checks {
    /// The lookup to make now, if any. Pass its result to [`Self::finish`].
    pub fn due(&mut self, view: &State, now: Timestamp) -> Option<Lookup> {
        let watches = watch::all(view);
        self.follow(&watches, now);
        let is_due = |key: &str| self.tags.get(key).and_then(|turn| turn.due).is_some_and(|at| at <= now);
        let mut due: Vec<(&String, &Watch<'_>)> =
            watches.iter().filter(|(key, watch)| is_due(key) && !is_under_way(&watch.update)).collect();
        let ready_at = |watch: &Watch<'_>| {
            self.registries
                .get(&registry::of(&watch.update.tag))
                .map_or(Timestamp::EPOCH, |pause| pause.until)
        };
        // The registries take turns, so that one that hangs does not hold up the others.
        let first = due.iter().map(|(_, watch)| *watch).min_by_key(|watch| ready_at(watch))?;
        if ready_at(first) > now {
            return None;
        }
        let ImageUpdate { namespace, tag, .. } = &first.update;
        due.retain(|(_, watch)| watch.update.namespace == *namespace && watch.update.tag == *tag);
        let specs: Vec<&JobSpec> = due.iter().flat_map(|(_, watch)| watch.specs()).collect();
        let keys = due.iter().map(|(key, _)| (*key).clone()).collect();
        Some(Lookup { spec: probe(&specs, tag)?, registry: registry::of(tag), keys })
    }

    /// Gives new tags and changed settings their first turn, and forgets what is gone.
    fn follow(&mut self, watches: &BTreeMap<String, Watch<'_>>, now: Timestamp) {
        let is_clock_set_back = self.latest.since(now) > RETRY;
        if is_clock_set_back {
            *self = Self::default();
        }
        self.latest = now;
        self.registries.retain(|_, pause| now.since(pause.until) < MAX_BACK_OFF);
        self.tags.retain(|key, turn| watches.get(key).is_some_and(|watch| watch.settings() == turn.settings));
        for (key, watch) in watches {
            self.tags.entry(key.clone()).or_insert_with(|| {
                let delay = if watch.is_on_schedule(now) { Duration::ZERO } else { CATCH_UP };
                Turn { settings: watch.settings(), due: Some(within(watch, now, delay)), failures: 0 }
            });
        }
    }

    /// The records that the result of a lookup changes.
    pub fn finish(
        &mut self,
        view: &State,
        lookup: &Lookup,
        result: &Result<Found, String>,
        now: Timestamp,
    ) -> Vec<ImageUpdate> {
        let is_limited = result.as_ref().is_err_and(|error| Phrase::RateLimited.is_in(error));
        let pause = self.registries.entry(lookup.registry.clone()).or_default();
        pause.back_off = if is_limited {
            (pause.back_off * 2).clamp(FIRST_BACK_OFF, MAX_BACK_OFF)
        } else {
            Duration::ZERO
        };
        pause.until = now.saturating_add(pause.back_off.max(PACE));

        // A scheduled time that has passed during the lookup still gets its own.
        let began = self.latest;
        let watches = watch::all(view);
        let mut changed = Vec::new();
        for key in &lookup.keys {
            let Some((watch, turn)) = watches.get(key).zip(self.tags.get_mut(key)) else { continue };
            turn.failures = if result.is_ok() { 0 } else { turn.failures.saturating_add(1) };
            let is_retried = is_limited || (1..ATTEMPTS).contains(&turn.failures);
            turn.due = if is_retried { Some(within(watch, now, RETRY)) } else { watch.next_tick(began) };
            let update = match result {
                Ok(found) => findings::with_digest(view, watch, found, now),
                Err(error) if turn.failures >= ATTEMPTS => findings::with_error(watch, error),
                Err(_) => continue,
            };
            if update != watch.update {
                changed.push(update);
            }
        }
        changed
    }

    /// Makes a tag due again soon, because its record could not be stored.
    pub fn repeat(&mut self, key: &str) {
        if let Some(turn) = self.tags.get_mut(key) {
            let retry = self.latest.saturating_add(RETRY);
            turn.due = Some(turn.due.map_or(retry, |due| due.min(retry)));
        }
    }
}

/// The next scheduled time, or the end of `delay` if that is sooner.
fn within(watch: &Watch<'_>, now: Timestamp, delay: Duration) -> Timestamp {
    let latest = now.saturating_add(delay);
    watch.next_tick(now).map_or(latest, |tick| tick.min(latest))
}

/// See [`Lookup::spec`].
fn probe(specs: &[&JobSpec], tag: &str) -> Option<JobSpec> {
    let model = *specs.first()?;
    let (name, container) = model.containers.iter().find(|(_, container)| container.has_tag(tag))?;
    let mut container = container.clone();
    container.digest = None;
    container.pull = ImagePull::Always;
    let mut spec = JobSpec { containers: [(name.clone(), container)].into(), ..model.clone() };
    // The one node that a job is tied to must not choose the image of jobs elsewhere.
    if specs.iter().any(|other| other.placement != model.placement) {
        spec.placement = Placement::default();
    }
    Some(spec)
}
