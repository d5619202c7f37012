//! Consistent pagination: every page of a listing comes from the same view.
//!
//! The manager that served the first page caches its view, which is cheap because views share unchanged data. Other
//! managers forward page requests to it.

use std::{
    cmp::Reverse,
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use prost::Message;
use quorate_base::{sync::lock, time::Mono};
use quorate_model::{Invalid, Revision};
use quorate_state::State;
use quorate_wire::{
    api::{ByteBudget, Page},
    common::ReadOptions,
    status::{ApiError, Reason},
};

use crate::{
    access::caller_key,
    core::{Core, scans},
    request::invalid,
};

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

/// The credential that a view is cached for. Administrators have `None` in common.
type Owner = Option<Arc<str>>;

struct CachedView {
    view: State,
    owner: Owner,
    used: Mono,
    /// Whether a second page was requested.
    continued: bool,
}

impl Drop for CachedView {
    fn drop(&mut self) {
        scans::release(std::mem::take(&mut self.view));
    }
}

impl CachedView {
    fn is_at(&self, revision: Revision) -> bool {
        self.view.applied().index == revision
    }
}

/// Views in LRU order.
#[derive(Default)]
struct ViewCache(VecDeque<CachedView>);

impl ViewCache {
    fn keep(&mut self, now: Mono, owner: Owner, view: &State, continued: bool) {
        self.expire(now);
        let same = self.0.iter().position(|one| one.owner == owner && one.is_at(view.applied().index));
        let continued = same.and_then(|at| self.0.remove(at)).is_some_and(|one| one.continued) || continued;
        if self.0.len() >= MAX_VIEWS {
            self.evict();
        }
        self.0.push_back(CachedView { view: view.clone(), owner, used: now, continued });
    }

    /// Evicts a view of the owner that has the most, so that one caller cannot expire the listings of others. Those
    /// without a second page go first, because many clients read only first pages.
    fn evict(&mut self) {
        let count = |owner: &Owner| self.0.iter().filter(|one| one.owner == *owner).count();
        let ranked =
            self.0.iter().enumerate().map(|(at, one)| (Reverse(count(&one.owner)), one.continued, at));
        if let Some((.., at)) = ranked.min() {
            self.0.remove(at);
        }
    }

    fn find(&mut self, now: Mono, revision: Revision) -> Option<State> {
        self.expire(now);
        self.0.iter().find(|one| one.is_at(revision)).map(|one| one.view.clone())
    }

    fn expire(&mut self, now: Mono) {
        self.0.retain(|one| now.since(one.used) < VIEW_TTL);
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
        let view = cache.find(now, after.revision).ok_or_else(|| expired(&after.manager))?;
        // The same page may be asked for again.
        cache.keep(now, caller_key(), &view, true);
        Ok(view)
    }

    /// Takes one page from `items`, limited by count and by the size of what `show` makes of them. The returned token
    /// is empty on the last page.
    pub(crate) fn cut<T: Copy, M: Message>(
        &self,
        view: &State,
        items: impl Iterator<Item = T>,
        page: &Page,
        key: impl Fn(T) -> String,
        show: impl FnMut(T) -> Option<M>,
    ) -> (Vec<M>, String) {
        let (shown, resume_after) = fill(items, page.size, show);
        let Some(last) = resume_after else { return (shown, String::new()) };
        lock(&self.cache).keep(self.core.clock.monotonic(), caller_key(), view, false);
        (shown, page.token(self.core.name.as_str(), view.applied().index, &key(last)))
    }
}

/// The messages of one page, and its last item if more follow.
fn fill<T: Copy, M: Message>(
    items: impl Iterator<Item = T>,
    size: usize,
    mut show: impl FnMut(T) -> Option<M>,
) -> (Vec<M>, Option<T>) {
    let mut budget = ByteBudget::default();
    let mut shown = Vec::new();
    let mut last = None;
    for item in items {
        if shown.len() == size {
            return (shown, last);
        }
        let Some(message) = show(item) else { continue };
        if !budget.admit(&message) {
            return (shown, last);
        }
        shown.push(message);
        last = Some(item);
    }
    (shown, None)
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
    fn views_are_bounded_by_number_and_age() {
        let mut cache = ViewCache::default();
        let start = Clock::system().monotonic();
        for revision in 0..70 {
            cache.keep(start, None, &at(revision), false);
            cache.keep(start, None, &at(revision), false);
        }
        assert_eq!(cache.0.len(), MAX_VIEWS, "one revision is kept once");
        assert!(cache.find(start, Revision(5)).is_none(), "the oldest went");
        let late = start.saturating_add(VIEW_TTL / 2);
        let again = cache.find(late, Revision(6)).unwrap();
        cache.keep(late, None, &again, true);
        let end = start.saturating_add(VIEW_TTL);
        assert!(cache.find(end, Revision(69)).is_none(), "its time is over");
        assert!(cache.find(end, Revision(6)).is_some(), "it was used since");
        assert_eq!(cache.0.len(), 1);
    }

    #[test]
    fn lists_that_are_read_on_outlive_first_pages() {
        let mut cache = ViewCache::default();
        let now = Clock::system().monotonic();
        cache.keep(now, None, &at(1), true);
        for revision in 2..200 {
            cache.keep(now, None, &at(revision), false);
        }
        assert!(cache.find(now, Revision(1)).is_some());
        assert!(cache.find(now, Revision(199)).is_some());
    }

    #[test]
    fn a_caller_with_many_listings_expires_only_its_own() {
        let mut cache = ViewCache::default();
        let now = Clock::system().monotonic();
        cache.keep(now, Some("shop".into()), &at(1), false);
        for revision in 1..200 {
            cache.keep(now, Some("eve".into()), &at(revision), true);
        }
        assert!(cache.find(now, Revision(1)).is_some());
        assert!(cache.find(now, Revision(2)).is_none());
    }

    #[test]
    fn a_page_ends_at_its_count_or_its_size() {
        let page = |megabytes: &[usize], size| {
            let items = megabytes.iter().enumerate();
            let (shown, last) = fill(items, size, |(_, megabytes)| Some("x".repeat(megabytes * 1_000_000)));
            (shown.len(), last.map(|(at, _)| at))
        };
        assert_eq!(page(&[0, 0, 0], 2), (2, Some(1)));
        assert_eq!(page(&[0, 0], 2), (2, None));
        assert_eq!(page(&[1, 1, 1, 1, 0], 100), (3, Some(2)));
        assert_eq!(page(&[4, 0], 100), (1, Some(0)));
    }
}
