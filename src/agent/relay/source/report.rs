//! Collects what has not been reported to the leader yet. All text passes through here, and is made safe to show.

use std::sync::Mutex;

use quorate_base::sync::lock;
use quorate_wire::agent::{FoundCommit, SourceOrder, SourceOutcome, SourceReport, SourceResult};

use super::failure::Failure;
use super::git::basic_credentials;

/// Half of it is still more than the leader keeps.
const MAX_PENDING_BYTES: usize = 64 << 10;
const MAX_SUBJECT_CHARS: usize = 200;
const MAX_MESSAGE_CHARS: usize = 4000;
/// Hiding anything shorter would garble ordinary words, and so give it away.
const MIN_SECRET_BYTES: usize = 6;

pub(super) struct Report {
    secrets: Vec<String>,
    pending: Mutex<SourceReport>,
    result: Mutex<Option<SourceResult>>,
}

impl Report {
    pub(super) fn new(order: &SourceOrder) -> Self {
        let mut values = Vec::new();
        if let Some(remote) = &order.remote {
            values.extend(basic_credentials(remote));
            values.extend([remote.token.clone(), remote.ssh_key.clone()]);
        }
        if let Some(deployment) = &order.deployment {
            values.extend([deployment.api_token.clone(), deployment.age_identity.clone()]);
            values.push(deployment.other_age_identities.clone());
        }
        let lines = values.iter().flat_map(|value| value.lines());
        let secrets = lines.filter(|line| line.len() >= MIN_SECRET_BYTES).map(str::to_owned).collect();
        Self { secrets, pending: Mutex::default(), result: Mutex::default() }
    }

    pub(super) fn log(&self, line: &str) {
        let line = self.clean(line);
        let mut pending = lock(&self.pending);
        let log = &mut pending.log;
        if log.len() > MAX_PENDING_BYTES {
            let older = &log.as_bytes()[..MAX_PENDING_BYTES / 2];
            let end = older.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
            log.replace_range(..end, "[lines omitted]");
        }
        log.push_str(&line);
        log.push('\n');
    }

    pub(super) fn found(&self, commit: FoundCommit) {
        let subject = self.clean(&commit.subject).chars().take(MAX_SUBJECT_CHARS).collect();
        lock(&self.pending).found = Some(FoundCommit { subject, ..commit });
    }

    pub(super) fn has_news(&self) -> bool {
        *lock(&self.pending) != SourceReport::default()
    }

    pub(super) fn take(&self) -> SourceReport {
        std::mem::take(&mut *lock(&self.pending))
    }

    /// What the last worker has found out for the next runs.
    pub(super) fn set_result(&self, result: Option<SourceResult>) {
        *lock(&self.result) = result;
    }

    /// The last report.
    pub(super) fn finish(&self, end: Result<(), Failure>) -> SourceReport {
        let mut outcome = SourceOutcome { result: lock(&self.result).take(), ..SourceOutcome::default() };
        if let Err(failure) = end {
            outcome.fault = failure.fault.into();
            outcome.message = self.clean(&failure.message).chars().take(MAX_MESSAGE_CHARS).collect();
        }
        SourceReport { outcome: Some(outcome), ..self.take() }
    }

    fn clean(&self, text: &str) -> String {
        // In this order, because removing characters can join the parts of a secret.
        self.secrets.iter().fold(printable(text), |text, secret| text.replace(secret, "[hidden]"))
    }
}

/// Removes terminal sequences, changes of writing direction, and control characters other than line feeds.
fn printable(text: &str) -> String {
    let mut kept = String::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\u{1b}' if characters.peek() == Some(&'[') => {
                let _last_of_sequence = characters.find(char::is_ascii_alphabetic);
            }
            '\t' => kept.push(' '),
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {}
            _ if character.is_control() && character != '\n' => {}
            _ => kept.push(character),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_keeps_its_last_whole_lines() {
        let report = Report::new(&SourceOrder::default());
        for number in 0..20_000 {
            report.log(&format!("é {number}"));
        }
        let log = report.take().log;
        assert!(log.len() < MAX_PENDING_BYTES + 20);
        assert!(log.starts_with("[lines omitted]\né ") && log.ends_with("é 19999\n"));
        assert!(!report.has_news());
    }
}
