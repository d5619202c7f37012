//! Sets and removes headers.

use std::collections::BTreeMap;

use hyper::{
    HeaderMap,
    header::{HOST, HeaderName, HeaderValue},
};
use quorate_proto::route::is_reserved_header;

/// `None` removes the header.
pub(super) struct Edits(Vec<(HeaderName, Option<HeaderValue>)>);

impl Edits {
    pub(super) fn new(headers: &BTreeMap<String, String>) -> Option<Self> {
        let edit = |(name, value): (&String, &String)| {
            let value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
            Some((settable(name)?, (!value.is_empty()).then_some(value)))
        };
        headers.iter().map(edit).collect::<Option<_>>().map(Self)
    }

    pub(super) fn apply_to_request(&self, headers: &mut HeaderMap) {
        remove_aliases(headers, |name| self.0.iter().any(|(edited, _)| edited == name));
        for (name, value) in &self.0 {
            // A request must have a host.
            if value.is_some() || name != HOST {
                set(headers, name, value.as_ref());
            }
        }
    }

    pub(super) fn apply_to_response(&self, headers: &mut HeaderMap) {
        self.0.iter().for_each(|(name, value)| set(headers, name, value.as_ref()));
    }
}

fn set(headers: &mut HeaderMap, name: &HeaderName, value: Option<&HeaderValue>) {
    match value {
        Some(value) => headers.insert(name, value.clone()),
        None => headers.remove(name),
    };
}

/// The name of a header that a rule may set.
pub(super) fn settable(name: &str) -> Option<HeaderName> {
    name.parse().ok().filter(|_| !is_reserved_header(name))
}

/// Removes the headers that some servers would take for one that `is_guarded`: they read `_` and `.` as `-`.
pub(super) fn remove_aliases(headers: &mut HeaderMap, is_guarded: impl Fn(&str) -> bool) {
    let may_be_alias = |name: &HeaderName| name.as_str().bytes().any(|byte| matches!(byte, b'_' | b'.'));
    // Most requests have none.
    if headers.keys().any(may_be_alias) {
        remove_where(headers, |name| {
            may_be_alias(name) && is_guarded(&name.as_str().replace(['_', '.'], "-"))
        });
    }
}

pub(super) fn remove_where(headers: &mut HeaderMap, is_removed: impl Fn(&HeaderName) -> bool) {
    for name in headers.keys().filter(|name| is_removed(name)).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}
