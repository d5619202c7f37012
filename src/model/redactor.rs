//! Keeps secret values out of text.

use std::collections::BTreeSet;
use std::fmt;

/// What stands in place of a value.
pub const HIDDEN: &str = "(hidden)";
/// A shorter value, such as `1` or `on`, is part of too much other text.
const MIN_BYTES: usize = 4;
/// A shorter value is hidden only where it is not part of a longer word.
const MIN_BYTES_IN_WORD: usize = 8;

/// Hides the values that it was given.
#[derive(Clone, Default)]
pub struct Redactor {
    values: BTreeSet<String>,
}

impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Redactor")
    }
}

impl Redactor {
    /// Whether it has no value to hide.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// `text` with `(hidden)` in place of each line of a value that has at least four bytes.
    #[must_use]
    pub fn redact(&self, text: &str) -> String {
        let mut found = Vec::new();
        for value in self.values.iter().filter(|value| value.len() <= text.len()) {
            for (start, _) in text.match_indices(value.as_str()) {
                let end = start + value.len();
                let is_in_word = text[..start].ends_with(char::is_alphabetic)
                    || text[end..].starts_with(char::is_alphabetic);
                if value.len() >= MIN_BYTES_IN_WORD || !is_in_word {
                    found.push((start, end));
                }
            }
        }
        // Values can overlap, so replacing them one by one would leave parts of them.
        found.sort_unstable();
        let mut redacted = String::new();
        let mut done = 0;
        for (start, end) in found {
            if start >= done {
                redacted.extend([&text[done..start], HIDDEN]);
            }
            done = done.max(end);
        }
        redacted + &text[done..]
    }

    /// Like [`Self::redact`], for a text that was cut off, perhaps in the middle of a value.
    #[must_use]
    pub fn redact_truncated(&self, text: &str) -> String {
        let cut_value = |value: &String| {
            let lengths = (1..value.len()).rev().filter(|length| value.is_char_boundary(*length));
            lengths.into_iter().find(|length| text.ends_with(&value[..*length]))
        };
        let partial = self.values.iter().filter_map(cut_value).max().unwrap_or(0);
        self.redact(&text[..text.len() - partial])
    }

    /// Adds each line by itself, because logs are read by line, in the forms in which messages quote it.
    pub fn add(&mut self, value: &str) {
        for line in value.lines().map(str::trim).filter(|line| line.len() >= MIN_BYTES) {
            for quoted in [format!("{line:?}"), serde_json::Value::from(line).to_string()] {
                self.values.insert(quoted[1..quoted.len() - 1].to_owned());
            }
            self.values
                .extend(password_of(line).filter(|password| password.len() >= MIN_BYTES).map(str::to_owned));
            self.values.extend([
                line.to_owned(),
                line.replace('$', "$$"),
                line.replace(char::is_control, " "),
            ]);
        }
    }

    /// A redactor that leaves some of the values readable.
    #[must_use]
    pub fn without(mut self, is_readable: impl Fn(&str) -> bool) -> Self {
        self.values.retain(|value| !is_readable(value));
        self
    }

    /// Adds a file, and what looks like a value in its lines.
    pub fn add_file(&mut self, text: &str) {
        self.add(text);
        for (_, value) in text.lines().filter_map(|line| line.split_once(['=', ':'])) {
            self.add(value.trim().trim_end_matches(',').trim_matches(['"', '\'']));
        }
    }
}

/// The password in a URL, which a client may print without the rest.
fn password_of(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    let (credentials, _) = rest.rsplit_once('@')?;
    Some(credentials.split_once(':')?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_urls_password_and_a_value_that_was_cut_off_are_hidden() {
        let mut redactor = Redactor::default();
        redactor.add("postgres://app:hunter22@db/shop");
        assert_eq!(redactor.redact("wrong password hunter22"), "wrong password (hidden)");
        assert_eq!(redactor.redact_truncated("no route to postgres://app:hunt"), "no route to ");
    }

    #[test]
    fn overlapping_quoted_and_multiline_values_are_hidden() {
        let mut redactor = Redactor::default();
        for value in ["abcd-1234", "1234-wxyz", "say \"hi\"", "first\nsecond", "1", "prod"] {
            redactor.add(value);
        }
        for (text, expected) in [
            ("é abcd-1234-wxyz é", "é (hidden) é"),
            (r#"found "say \"hi\"""#, "found \"(hidden)\""),
            ("#1 second", "#1 (hidden)"),
            ("prod produces", "(hidden) produces"),
        ] {
            assert_eq!(redactor.redact(text), expected);
        }
    }
}
