//! Consistent pagination: every page of a listing comes from the same view.
//!
//! The manager that served the first page caches its view, which is cheap because views share unchanged data. Other
//! managers forward page requests to it.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{sync::lock, time::Mono};
use quorate_model::{Invalid, Revision};
use quorate_state::State;
use quorate_wire::{
    api::Page,
    common::ReadOptions,
    status::{ApiError, Reason},
};

use crate::{api::invalid, core::Core};

/// Maximum number of cached views.
const MAX_VIEWS: usize = 64;
/// How long a view is cached after its last use.
const VIEW_TTL: Duration = Duration::from_secs(60);

/// The views of listings in progress. Clones share the cache.
#[derive(Clone)]
pub(crate) struct Pages {
    core: Core,
    cache: Arc<Mutex<ViewCache>>,
}

/// Views in LRU order, each with a flag for whether a second page was requested. Those without it are evicted
/// first, so that clients that read only first pages cannot expire other listings.
#[derive(Default)]
struct ViewCache(VecDeque<(Mono, State, bool)>);

impl ViewCache {
    fn keep(&mut self, now: Mono, view: &State, continued: bool) {
        let before = self.take(now, view.applied().index);
        let continued = continued || before.is_some_and(|(_, continued)| continued);
        if self.0.len() >= MAX_VIEWS {
            let idle = self.0.iter().position(|(_, _, continued)| !continued);
            self.0.remove(idle.unwrap_or(0));
        }
        self.0.push_back((now, view.clone(), continued));
    }

    /// Drops expired views, then removes and returns the one at `revision`.
    fn take(&mut self, now: Mono, revision: Revision) -> Option<(State, bool)> {
        self.0.retain(|(used, _, _)| now.since(*used) < VIEW_TTL);
        let at = self.0.iter().position(|(_, view, _)| view.applied().index == revision)?;
        self.0.remove(at).map(|(_, view, continued)| (view, continued))
    }
}

impl Pages {
    /// Creates an empty cache.
    pub(crate) fn new(core: Core) -> Self {
        Self { core, cache: Arc::default() }
    }

    /// Returns a new view for the first page, or the cached view for later ones.
    ///
    /// # Errors
    /// Any error of [`Core::view`], or [`Reason::PageTokenExpired`].
    pub(crate) async fn view(&self, page: &Page, read: Option<&ReadOptions>) -> Result<State, ApiError> {
        let Some(after) = &page.after else { return self.core.view(read).await };
        let now = self.core.clock.monotonic();
        let mut cache = lock(&self.cache);
        let (view, _) = cache.take(now, after.revision).ok_or_else(|| expired(&after.manager))?;
        // The same page may be asked for again.
        cache.keep(now, &view, true);
        Ok(view)
    }

    /// Takes one page from `items`. The returned token is empty on the last page.
    pub(crate) fn cut<T>(
        &self,
        view: &State,
        items: impl Iterator<Item = T>,
        page: &Page,
        key: impl Fn(&T) -> String,
    ) -> (Vec<T>, String) {
        let mut taken: Vec<T> = items.take(page.size + 1).collect();
        if taken.len() <= page.size {
            return (taken, String::new());
        }
        taken.truncate(page.size);
        lock(&self.cache).keep(self.core.clock.monotonic(), view, false);
        let token = |last| page.token(self.core.name.as_str(), view.applied().index, &key(last));
        let token = taken.last().map(token).unwrap_or_default();
        (taken, token)
    }
}

/// The error for an expired page token.
pub(crate) fn expired(manager: &str) -> ApiError {
    let text = format!("the page token has expired on manager {manager}");
    ApiError::new(Reason::PageTokenExpired, text).with("manager", manager)
}

/// Parses and deduplicates an enum filter. An empty filter matches everything.
pub(crate) fn choices<E: TryFrom<i32> + Copy + PartialEq>(
    path: &str,
    sent: &[i32],
    unset: E,
) -> Result<Vec<E>, ApiError> {
    let mut wanted: Vec<E> = Vec::new();
    for (i, number) in sent.iter().enumerate() {
        let known = E::try_from(*number).ok().filter(|one| *one != unset);
        let why = || invalid(Invalid::new(format!("{path}[{i}]"), format!("unknown value {number}")));
        let one = known.ok_or_else(why)?;
        if !wanted.contains(&one) {
            wanted.push(one);
        }
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use quorate_base::time::Clock;
    use quorate_model::Term;
    use quorate_state::Position;

    use super::*;

    fn at(revision: u64) -> State {
        let mut state = State::new();
        state.advance(Position { term: Term(1), index: Revision(revision) });
        state
    }

    #[test]
    fn snapshots_are_bounded_by_number_and_age() {
        let mut cache = ViewCache::default();
        let start = Clock::system().monotonic();
        for revision in 0..70 {
            cache.keep(start, &at(revision), false);
            cache.keep(start, &at(revision), false);
        }
        assert_eq!(cache.0.len(), MAX_VIEWS, "one revision is kept once");
        assert!(cache.take(start, Revision(5)).is_none(), "the oldest went");
        let late = start.saturating_add(VIEW_TTL / 2);
        let (again, _) = cache.take(late, Revision(6)).unwrap();
        cache.keep(late, &again, true);
        let end = start.saturating_add(VIEW_TTL);
        assert!(cache.take(end, Revision(69)).is_none(), "its time is over");
        assert_eq!(cache.take(end, Revision(6)).unwrap().0.applied().index, Revision(6), "it was used since");
        assert!(cache.0.is_empty());
    }

    #[test]
    fn lists_that_are_read_on_outlive_first_pages() {
        let mut cache = ViewCache::default();
        let now = Clock::system().monotonic();
        cache.keep(now, &at(1), true);
        for revision in 2..200 {
            cache.keep(now, &at(revision), false);
        }
        assert!(cache.take(now, Revision(1)).is_some());
        assert!(cache.take(now, Revision(199)).is_some());
    }
}
