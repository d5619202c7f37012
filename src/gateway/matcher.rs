//! Whether one route matches a request, and which of several comes first.

use std::cmp::Reverse;

use quorate_proto::route::MAX_PATTERN_BYTES;
use regex_lite::{Regex, RegexBuilder};

use crate::{Route, path};

/// The longest text that a regular expression is matched against.
pub(crate) const MAX_SUBJECT_BYTES: usize = 8 << 10;

pub(crate) fn pattern(text: &str) -> RegexBuilder {
    let mut builder = RegexBuilder::new(text);
    builder.size_limit(MAX_PATTERN_BYTES);
    builder
}

/// `None` if it does not compile.
#[derive(Debug)]
struct Pattern(Option<Regex>);

impl Pattern {
    fn new(text: &str, ignores_case: bool) -> Option<Self> {
        (!text.is_empty()).then(|| Self(pattern(text).case_insensitive(ignores_case).build().ok()))
    }

    fn usable_for(&self, subject: &str) -> Option<&Regex> {
        self.0.as_ref().filter(|_| subject.len() <= MAX_SUBJECT_BYTES)
    }

    /// In doubt it matches, so that the request is refused instead of going to a less protected route.
    fn may_match(&self, subject: &str) -> bool {
        self.usable_for(subject).is_none_or(|regex| regex.is_match(subject))
    }
}

#[derive(Debug)]
pub(crate) struct Matcher {
    path: String,
    lenient_path: String,
    is_exact: bool,
    is_partial: bool,
    host_pattern: Option<Pattern>,
    path_pattern: Option<Pattern>,
    /// The length of both patterns. As in Traefik, a longer one counts as more specific.
    pattern_bytes: usize,
}

impl Matcher {
    /// The route's path must be normalized, and have no trailing slash.
    pub(crate) fn new(route: &Route) -> Self {
        Self {
            path: route.path.clone(),
            lenient_path: path::lenient(&route.path).into_owned(),
            is_exact: route.exact_path,
            is_partial: route.partial_match,
            host_pattern: Pattern::new(&route.host_pattern, true),
            path_pattern: Pattern::new(&route.path_pattern, false),
            pattern_bytes: route.host_pattern.len() + route.path_pattern.len(),
        }
    }

    /// Sorts the more specific of a host's routes first.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        Reverse((self.lenient_path.len(), self.path.len(), self.is_exact, self.pattern_bytes))
    }

    pub(crate) const fn has_host_pattern(&self) -> bool {
        self.host_pattern.is_some()
    }

    pub(crate) fn accepts_host(&self, host: &str) -> bool {
        self.host_pattern.as_ref().is_none_or(|pattern| pattern.may_match(host))
    }

    pub(crate) fn accepts_path(&self, path: &str) -> bool {
        self.covers(path, &self.path)
            && self.path_pattern.as_ref().is_none_or(|pattern| pattern.may_match(path))
    }

    /// The same for a [`path::lenient`], which has lost any trailing slash.
    pub(crate) fn accepts_lenient_path(&self, path: &str) -> bool {
        let matches = |pattern: &Pattern| pattern.may_match(path) || pattern.may_match(&format!("{path}/"));
        self.covers(path, &self.lenient_path) && self.path_pattern.as_ref().is_none_or(matches)
    }

    /// Whether both paths are spellings of one, such as `/a/b` and `/a%2Fb`.
    pub(crate) fn respells(&self, other: &Self) -> bool {
        self.lenient_path == other.lenient_path && self.path != other.path
    }

    /// False if it accepted the request without running a pattern.
    pub(crate) fn can_decide(&self, host: &str, path: &str) -> bool {
        self.host_pattern.as_ref().is_none_or(|pattern| pattern.usable_for(host).is_some())
            && self.path_pattern.as_ref().is_none_or(|pattern| pattern.usable_for(path).is_some())
    }

    fn covers(&self, path: &str, own: &str) -> bool {
        if self.is_exact {
            path == own || (own.is_empty() && path == "/")
        } else if self.is_partial {
            path.starts_with(own)
        } else {
            path::has_prefix(path, own)
        }
    }
}
