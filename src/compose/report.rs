//! Collects errors and diagnostics, and bounds the work spent on one project.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_jobfile::document::{Problem, Problems};
use quorate_jobfile::sops;

use crate::sources::Sources;
use crate::tree::Node;
use crate::{Redactor, decrypt, given};

const MAX_ERRORS: usize = 100;
const MAX_DIAGNOSTICS: usize = 2000;
/// How much memory files, aliases, variables, `extends` and port ranges may expand to.
const MAX_EXPANDED_BYTES: usize = 32 << 20;

/// How much a diagnostic matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The key is honoured in a way that the user should know about.
    Note,
    /// The key is honoured, but the result may not be what the user wants.
    Warning,
    /// The key is not honoured, or only in part.
    Unsupported,
}

impl Level {
    /// The lower-case name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Unsupported => "unsupported",
        }
    }
}

/// A remark about a project that can be deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// How much it matters.
    pub level: Level,
    /// The key that it is about, such as `services.web.mac_address`.
    pub key: String,
    /// Its position, and a message with the key and the consequence.
    pub problem: Problem,
    /// Whether it stands for several keys that share a line, of which `key` is the first.
    pub is_repeated: bool,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.problem {
            Problem { file, line: 0, message, .. } => write!(f, "{file}: {message}"),
            Problem { file, line, column, message, .. } => write!(f, "{file}:{line}:{column}: {message}"),
        }
    }
}

/// A message and the file, line and column that it is about. An anchor or `extends` gives one position many keys.
type Remark = (String, usize, usize, String);

/// `None` for a value that is in no file, whose key is all that identifies it.
fn remark(problem: &Problem, message: String) -> Option<Remark> {
    (problem.line > 0).then(|| (problem.file.clone(), problem.line, problem.column, message))
}

#[derive(Clone, Default)]
pub(crate) struct Report {
    errors: Vec<Problem>,
    diagnostics: Vec<Diagnostic>,
    seen: BTreeSet<(String, String)>,
    /// The index of each diagnostic, and the number of further keys that it applies to.
    repeats: BTreeMap<Remark, (usize, usize)>,
    seen_errors: BTreeSet<Remark>,
    expanded: usize,
    /// What loading has read.
    pub(crate) sources: Sources,
    /// The names and values of the variables that have a part from an encrypted file.
    pub(crate) decrypted: BTreeSet<(String, String)>,
    /// The same, with those of each service's own files.
    pub(crate) ever_decrypted: BTreeSet<(String, String)>,
    /// The variables that the files use, and that are empty or not set.
    pub(crate) empty_variables: BTreeSet<String>,
    pub(crate) redactor: Redactor,
    /// In an edit, the variables that have a value in the deployed stack.
    pub(crate) deployed_variables: BTreeSet<String>,
}

impl Report {
    /// Remembers a variable if it is decrypted, so that the values that use it count as decrypted too.
    pub(crate) fn track_variable(&mut self, name: &str, value: &Node) {
        if value.is_decrypted() {
            self.decrypted.insert((name.to_owned(), value.text().to_owned()));
            self.ever_decrypted.insert((name.to_owned(), value.text().to_owned()));
            self.redactor.add(value.text());
        }
    }

    pub(crate) fn is_decrypted(&self, name: &str, value: &str) -> bool {
        !self.decrypted.is_empty() && self.decrypted.contains(&(name.to_owned(), value.to_owned()))
    }

    pub(crate) fn note_if_empty(&mut self, name: &str, value: Option<&str>) {
        if !name.is_empty() && value.is_none_or(str::is_empty) {
            self.empty_variables.insert(name.to_owned());
        }
    }

    /// Adds a variable to the sources that are stored with the stack. Of a decrypted one, they get only the name.
    pub(crate) fn record_variable(&mut self, name: &str, value: &str) {
        if self.is_decrypted(name, value) {
            self.sources.withheld.insert(name.to_owned());
        } else {
            self.sources.add_variable(name, value);
        }
    }

    /// Reports a variable that has neither a value nor a default.
    pub(crate) fn unset_variable(&mut self, at: &Node, name: &str) {
        self.sources.unset.insert(name.to_owned());
        if self.deployed_variables.contains(name) {
            let remedy = format!("set it again, or write {name}= to empty it");
            self.error(
                at,
                format!("variable {name} has a value in the deployed stack, but is not set: {remedy}"),
            );
        } else {
            self.warn_once(at, format!("variable {name} is not set, so it is empty"));
        }
    }

    pub(crate) fn error(&mut self, at: &Node, message: impl Into<String>) {
        // That ciphertext is no port or number is not what the user needs to know.
        let message = match at.text() {
            text if sops::is_encrypted(text) => decrypt::refusal("the value"),
            text if given::is_placeholder(text) => given::refusal(text),
            _ => message.into(),
        };
        self.add_error(at, self.redactor.redact(&message), false);
    }

    /// An error that already says what is wrong with the ciphertext at its position.
    pub(crate) fn ciphertext_error(&mut self, at: &Node, message: &str) {
        self.add_error(at, self.redactor.redact(message), false);
    }

    /// It quotes no value, and its words must stay even if one of them is also a decrypted value.
    pub(crate) fn decryption_error(&mut self, at: &Node, message: String, failure: &decrypt::Failure) {
        self.add_error(at, message, *failure == decrypt::Failure::NotInstalled);
    }

    fn add_error(&mut self, at: &Node, message: String, is_local: bool) {
        if self.is_full() {
            return;
        }
        let mut problem = at.origin.problem(message.as_str());
        problem.is_local = is_local;
        if remark(&problem, message).is_none_or(|remark| self.seen_errors.insert(remark)) {
            self.errors.push(problem);
        }
    }

    pub(crate) fn extend(&mut self, problems: Problems) {
        self.errors.extend(problems.0.into_iter().take(MAX_ERRORS.saturating_sub(self.errors.len())));
    }

    /// Whether further errors are dropped.
    pub(crate) fn is_full(&self) -> bool {
        self.errors.len() >= MAX_ERRORS || self.expanded > MAX_EXPANDED_BYTES
    }

    pub(crate) fn note(&mut self, at: &Node, message: impl Into<String>) {
        self.add(Level::Note, at, message.into());
    }

    pub(crate) fn warn(&mut self, at: &Node, message: impl Into<String>) {
        self.add(Level::Warning, at, message.into());
    }

    pub(crate) fn unsupported(&mut self, at: &Node, consequence: impl Into<String>) {
        self.add(Level::Unsupported, at, consequence.into());
    }

    /// Warns only at the first place that has this message.
    pub(crate) fn warn_once(&mut self, at: &Node, message: String) {
        if self.seen.insert(("*".to_owned(), message.clone())) {
            self.warn(at, message);
        }
    }

    fn add(&mut self, level: Level, at: &Node, message: String) {
        let message = self.redactor.redact(&message);
        let key = at.origin.key().to_owned();
        if self.diagnostics.len() >= MAX_DIAGNOSTICS {
            self.error(at, format!("{message} (after {MAX_DIAGNOSTICS} other warnings)"));
        } else if self.seen.insert((key.clone(), message.clone())) {
            let problem = at.origin.problem(message.as_str());
            if !self.count_repeat(remark(&problem, message)) {
                self.diagnostics.push(Diagnostic { level, key, problem, is_repeated: false });
            }
        }
    }

    /// Returns whether an earlier diagnostic has made this remark. Otherwise the next one must.
    fn count_repeat(&mut self, remark: Option<Remark>) -> bool {
        let Some(remark) = remark else { return false };
        let next = (self.diagnostics.len(), 0);
        let (_, others) = self.repeats.entry(remark).and_modify(|(_, others)| *others += 1).or_insert(next);
        *others > 0
    }

    /// Accounts for `bytes` of memory. If this returns false, there is an error and the caller must not use them.
    pub(crate) fn afford(&mut self, at: &Node, bytes: usize) -> bool {
        let total = self.expanded.saturating_add(bytes);
        if total > MAX_EXPANDED_BYTES {
            self.error(at, "the project expands to more than 32 MiB: reduce its aliases, variables or files");
        }
        self.expanded = total;
        total <= MAX_EXPANDED_BYTES
    }

    /// The errors so far, in source order.
    pub(crate) fn check(&mut self) -> Result<(), Problems> {
        self.errors.sort_by_cached_key(|error| (error.file.clone(), error.line, error.column));
        self.errors.dedup();
        if self.errors.is_empty() { Ok(()) } else { Err(Problems(self.errors.clone())) }
    }

    pub(crate) fn finish(mut self, strict: bool) -> Result<Vec<Diagnostic>, Problems> {
        for (index, others) in self.repeats.values().filter(|(_, others)| *others > 0) {
            if let Some(diagnostic) = self.diagnostics.get_mut(*index) {
                diagnostic.is_repeated = true;
                diagnostic.problem.message.push_str(&format!(" (this line is used {} times)", others + 1));
            }
        }
        for diagnostic in self.diagnostics.iter().filter(|one| strict && one.level == Level::Unsupported) {
            let mut problem = diagnostic.problem.clone();
            problem.message.push_str(" (unsupported, and refused by --strict)");
            self.errors.push(problem);
        }
        self.check()?;
        self.diagnostics.sort_by_cached_key(|one| (one.problem.file.clone(), one.problem.line));
        Ok(self.diagnostics)
    }
}

#[cfg(test)]
mod tests {
    use crate::{Options, load_text};

    /// Twenty services that share these keys through an anchor, and one that repeats them.
    fn anchored(keys: &str) -> String {
        let services: String = (0..20).map(|number| format!("  s{number}: {{<<: *shared}}\n")).collect();
        format!("x-shared: &shared {{{keys}}}\nservices:\n{services}  own: {{{keys}}}\n")
    }

    fn options(strict: bool) -> Options {
        Options { project_name: Some("shop".to_owned()), strict, ..Options::default() }
    }

    #[test]
    fn a_line_has_one_diagnostic_however_many_services_use_it() {
        let text = anchored("image: a, mac_address: '02:42:ac:11:00:02'");
        let project = load_text("c.yaml", &text, &options(false)).unwrap();
        let found = project.diagnostics.iter().filter(|one| one.key.ends_with(".mac_address"));
        let found: Vec<_> = found
            .map(|one| (one.problem.line, one.problem.message.ends_with("(this line is used 20 times)")))
            .collect();
        assert_eq!(found, [(1, true), (23, false)]);
        assert_eq!(load_text("c.yaml", &text, &options(true)).unwrap_err().0.len(), 2);
    }

    #[test]
    fn a_line_has_one_error_however_many_services_use_it() {
        let problems = load_text("c.yaml", &anchored("image: a, imgae: b"), &options(false)).unwrap_err();
        assert_eq!(problems.0.iter().map(|problem| problem.line).collect::<Vec<_>>(), [1, 23]);
    }
}
