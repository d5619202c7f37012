//! Enforces the caps of namespaces. Usage that is already above a cap may stay or fall.

mod jobs;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use quorate_model::caps::{Cap, Usage};

use crate::{ErrorKind, Rejection, State, apply::Transaction, feature::Feature};

/// Whose write it is, which decides whether all default caps apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author {
    /// A manager, or a caller who may write jobs in every namespace.
    Trusted,
    /// Anyone else.
    Confined,
}

impl Author {
    /// The author, given whether it is confined.
    #[must_use]
    pub const fn of(is_confined: bool) -> Self {
        if is_confined { Self::Confined } else { Self::Trusted }
    }
}

impl State {
    /// The value of a cap in a namespace.
    #[must_use]
    pub fn cap(&self, namespace: &str, cap: Cap) -> u64 {
        self.set_cap(namespace, cap).unwrap_or(cap.default_value())
    }

    fn set_cap(&self, namespace: &str, cap: Cap) -> Option<u64> {
        self.quota(namespace)?.limits.get(cap.name()).copied()
    }

    /// The cap that a write of `author` must respect, if any.
    #[must_use]
    pub fn cap_for(&self, namespace: &str, cap: Cap, author: Author) -> Option<u64> {
        // Entries of earlier versions were applied without caps.
        if !self.has(Feature::Caps) {
            return None;
        }
        let has_default = author == Author::Confined || cap.binds_everyone();
        self.set_cap(namespace, cap).or(has_default.then(|| cap.default_value()))
    }

    /// The namespaces that store anything, in order.
    pub fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.cap_bounds.keys().map(AsRef::as_ref)
    }

    /// At least the usage of a namespace: jobs count with the largest of their retained versions.
    pub(crate) fn cap_bound(&self, namespace: &str) -> Usage {
        self.cap_bounds.get(namespace).map(|bound| **bound).unwrap_or_default()
    }

    /// Accounts for an object of `namespace` that changes from `old` to `new`.
    pub(crate) fn count_for_caps(&mut self, namespace: &str, old: Usage, new: Usage) {
        if old == new {
            return;
        }
        let total = self.cap_bound(namespace).minus(old).plus(new);
        if total == Usage::default() {
            self.cap_bounds.remove(namespace);
        } else if let Some(bound) = self.cap_bounds.get_mut(namespace) {
            *bound = Arc::new(total);
        } else {
            self.cap_bounds.insert(namespace.into(), Arc::new(total));
        }
    }

    /// The first cap that a usage of `before` would break by becoming `after`, with its limit.
    fn broken_cap(&self, namespace: &str, author: Author, before: Usage, after: Usage) -> Option<(Cap, u64)> {
        let mut raised = Cap::ALL.iter().copied().filter(|cap| after[*cap] > before[*cap]);
        raised.find_map(|cap| {
            Some((cap, self.cap_for(namespace, cap, author).filter(|limit| after[cap] > *limit)?))
        })
    }

    fn check_caps(
        &self,
        namespace: &str,
        author: Author,
        before: Usage,
        after: Usage,
    ) -> Result<(), Rejection> {
        match self.broken_cap(namespace, author, before, after) {
            Some((cap, limit)) => Err(refusal(cap, namespace, after[cap], limit)),
            None => Ok(()),
        }
    }
}

/// The rejection of a write after which `namespace` would use `needed` of a cap.
#[must_use]
pub fn refusal(cap: Cap, namespace: &str, needed: u64, limit: u64) -> Rejection {
    Rejection::new(ErrorKind::QuotaExceeded, cap.refusal(namespace, needed, limit))
}

impl Transaction<'_> {
    /// Checks that a namespace has room for more objects that are not jobs.
    pub(crate) fn check_room(&self, namespace: &str, more: Usage) -> Result<(), Rejection> {
        let before = self.state.cap_bound(namespace);
        self.state.check_caps(namespace, self.edit.author, before, before.plus(more))
    }

    /// Checks what has been added since `earlier` to one cap that is not about jobs.
    pub(crate) fn check_growth(&self, namespace: &str, cap: Cap, earlier: &State) -> Result<(), Rejection> {
        let before = earlier.cap_bound(namespace);
        let more = self.state.cap_bound(namespace).minus(before);
        earlier.check_caps(namespace, self.edit.author, before, before.plus(Usage::of(cap, more[cap])))
    }
}
