//! Collects verdicts, and compares them with the open alerts.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::task::cut;
use quorate_state::{
    Resource as _, State,
    notification::{Alert, AlertKind, alert_key},
    pb::{AlertTransition, OpenAlert},
};

/// The longest message, in bytes.
const MAX_MESSAGE: usize = 600;
/// The end of an alert whose subject got no verdict.
const GONE: &str = "it was removed, or is no longer watched";

/// The condition of one subject in one respect.
pub(super) enum Verdict {
    /// It has a problem. One with another `occurrence` than the open alert's is announced again.
    Failing { occurrence: String, message: String },
    /// It is between the thresholds, or nothing is known. An open alert stays open.
    Undecided,
    /// It has no problem. The text ends an open alert.
    Fine(&'static str),
}

impl Verdict {
    /// A problem that is announced once, however its details change.
    pub(super) fn failing(message: impl Into<String>) -> Self {
        Self::failing_as("", message)
    }

    pub(super) fn failing_as(occurrence: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Failing { occurrence: occurrence.into(), message: message.into() }
    }
}

pub(super) struct Survey<'a> {
    open: BTreeMap<String, &'a OpenAlert>,
    /// The keys of the open alerts whose subjects have had a verdict.
    judged: BTreeSet<String>,
    transitions: Vec<AlertTransition>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(view: &'a State) -> Self {
        let open = view.list::<OpenAlert>("").map(|open| (open.key(), open)).collect();
        Self { open, judged: BTreeSet::new(), transitions: Vec::new() }
    }

    pub(super) fn is_open(&self, kind: AlertKind, namespace: &str, subject: &str) -> bool {
        self.open.contains_key(&alert_key(namespace, kind.as_str(), subject))
    }

    pub(super) fn judge(&mut self, kind: AlertKind, namespace: &str, subject: &str, verdict: Verdict) {
        let key = alert_key(namespace, kind.as_str(), subject);
        let open = self.open.get(&key).copied();
        if open.is_some() {
            self.judged.insert(key);
        }
        let (occurrence, message, resolved) = match verdict {
            Verdict::Failing { occurrence, message }
                if open.is_none_or(|open| open.occurrence != occurrence) =>
            {
                (occurrence, message, false)
            }
            Verdict::Fine(message) if open.is_some() => (String::new(), message.to_owned(), true),
            Verdict::Failing { .. } | Verdict::Fine(_) | Verdict::Undecided => return,
        };
        let alert = Alert {
            kind: kind.as_str().to_owned(),
            namespace: namespace.to_owned(),
            subject: subject.to_owned(),
            // Messages quote the output of tasks and tools.
            message: cut(&message, MAX_MESSAGE).replace(char::is_control, " "),
            ..Alert::default()
        };
        self.transitions.push(AlertTransition { alert: Some(alert), occurrence, resolved });
    }

    pub(super) fn finish(mut self) -> Vec<AlertTransition> {
        let orphaned = self.open.iter().filter(|(key, _)| !self.judged.contains(*key));
        for alert in orphaned.filter_map(|(_, open)| open.alert.clone()) {
            let alert = Some(Alert { message: GONE.to_owned(), ..alert });
            self.transitions.push(AlertTransition { alert, occurrence: String::new(), resolved: true });
        }
        self.transitions
    }
}
