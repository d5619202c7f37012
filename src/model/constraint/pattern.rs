//! Regular expressions that compare by their source.

use std::{cmp::Ordering, fmt, panic::RefUnwindSafe, sync::Arc};

/// Bounds the memory of a compiled pattern and the time of a match.
const MAX_COMPILED_BYTES: usize = 32 << 10;

type Matcher = dyn Fn(&str) -> bool + Send + Sync + RefUnwindSafe;

/// A compiled regular expression.
#[derive(Clone)]
pub struct Pattern {
    source: Arc<str>,
    matcher: Arc<Matcher>,
}

impl Pattern {
    pub(super) fn new(source: &str) -> Result<Self, String> {
        let regex = regex_lite::RegexBuilder::new(source).size_limit(MAX_COMPILED_BYTES).build();
        let regex = regex.map_err(|error| format!("invalid regular expression: {error}"))?;
        Ok(Self { source: source.into(), matcher: Arc::new(move |text: &str| regex.is_match(text)) })
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        (self.matcher)(text)
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}/", self.source)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for Pattern {}

impl PartialOrd for Pattern {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Pattern {
    fn cmp(&self, other: &Self) -> Ordering {
        self.source.cmp(&other.source)
    }
}
