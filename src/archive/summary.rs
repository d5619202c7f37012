//! What a successful call reports.

use crate::entry::Kind;
use crate::error::quote;

const MAX_WARNINGS: usize = 10;

/// What was packed or unpacked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of entries in the archive.
    pub entries: u64,
    /// The apparent size of the regular files. Further hard links to a file add nothing.
    pub bytes: u64,
    /// What was skipped or may be inconsistent: at most ten messages, then "and N more".
    pub warnings: Vec<String>,
}

/// Builds a [`Summary`] in bounded memory.
#[derive(Default)]
pub(crate) struct Report {
    summary: Summary,
    omitted: u64,
}

impl Report {
    pub(crate) fn count(&mut self, kind: &Kind) {
        self.summary.entries += 1;
        if let Kind::File(layout) = kind {
            self.summary.bytes = self.summary.bytes.saturating_add(layout.size);
        }
    }

    pub(crate) fn warn(&mut self, message: String) {
        if self.summary.warnings.len() < MAX_WARNINGS {
            self.summary.warnings.push(message);
        } else {
            self.omitted += 1;
        }
    }

    pub(crate) fn warn_about(&mut self, name: &[u8], problem: &str) {
        self.warn(format!("{} {problem}", quote(name)));
    }

    pub(crate) fn finish(mut self) -> Summary {
        if self.omitted > 0 {
            self.summary.warnings.push(format!("and {} more", self.omitted));
        }
        self.summary
    }
}
