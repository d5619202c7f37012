//! Regular expressions that compare by their source.

use std::{cmp::Ordering, fmt, panic::RefUnwindSafe, sync::Arc};

use regex_lite::{Regex, RegexBuilder};

/// Bounds the memory of a compiled pattern and the time of a match.
const MAX_COMPILED_BYTES: usize = 32 << 10;
/// A pattern keeps its compiled form if that takes at most this much, plus [`KEPT_PER_SOURCE_BYTE`].
const KEPT_BYTES: usize = 512;
const KEPT_PER_SOURCE_BYTE: usize = 64;
/// A compiled pattern also keeps the scratch space of its last match, which is about its own size for each group.
const MAX_KEPT_GROUPS: usize = 4;

type Matcher = dyn Fn(&str) -> bool + Send + Sync + RefUnwindSafe;

/// A valid regular expression.
#[derive(Clone)]
pub struct Pattern {
    source: Arc<str>,
    /// `None` if it is compiled for each match. Otherwise the six bytes of `a{900}` would hold 32 KiB.
    matcher: Option<Arc<Matcher>>,
}

impl Pattern {
    pub(super) fn new(source: &str) -> Result<Self, String> {
        let max_kept = (KEPT_BYTES + KEPT_PER_SOURCE_BYTE * source.len()).min(MAX_COMPILED_BYTES);
        if let Ok(regex) = compile(source, max_kept)
            // The whole match counts as a group.
            && regex.captures_len() - 1 <= MAX_KEPT_GROUPS
        {
            let matcher = Arc::new(move |text: &str| regex.is_match(text));
            return Ok(Self { source: source.into(), matcher: Some(matcher) });
        }
        compile(source, MAX_COMPILED_BYTES)
            .map_err(|error| format!("invalid regular expression: {error}"))?;
        Ok(Self { source: source.into(), matcher: None })
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        match &self.matcher {
            Some(matcher) => matcher(text),
            None => compile(&self.source, MAX_COMPILED_BYTES).is_ok_and(|regex| regex.is_match(text)),
        }
    }
}

fn compile(source: &str, max_bytes: usize) -> Result<Regex, regex_lite::Error> {
    RegexBuilder::new(source).size_limit(max_bytes).build()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_pattern_keeps_no_large_program() {
        for (source, matching, is_kept) in [
            (r"^web-\d+$", "web-1".to_owned(), true),
            (r"^(eu|us)-[a-z]+-\d{1,3}$", "eu-west-1".to_owned(), true),
            ("a{900}", "a".repeat(900), false),
            ("(a)(b)(c)(d)(e)", "abcde".to_owned(), false),
        ] {
            let pattern = Pattern::new(source).unwrap();
            assert_eq!(pattern.matcher.is_some(), is_kept, "{source}");
            assert!(pattern.is_match(&matching) && !pattern.is_match(&matching[1..]), "{source}");
        }
    }
}
