//! Stacks and jobs that would not survive the loss of a machine, although they promise to.

use std::collections::BTreeSet;

use quorate_state::{State, notification::AlertKind, pb::BrokenPromise, promise};

use super::survey::{Survey, Verdict};

/// The records have had their patience already.
pub(super) fn judge(survey: &mut Survey<'_>, view: &State) {
    let specs = view.jobs().filter(|job| promise::is_made_by(job)).filter_map(|job| job.spec());
    let subjects: BTreeSet<_> = specs.map(|spec| (spec.namespace.as_str(), promise::subject(spec))).collect();
    for (namespace, subject) in subjects {
        let verdict = match promise::broken(view, namespace, &subject) {
            Some(BrokenPromise { service, message, remedy, .. }) => {
                let who = if service.is_empty() { "it" } else { service };
                Verdict::failing(format!("{who} would not survive {message}; {remedy}"))
            }
            None => Verdict::Fine("it survives the loss of any one machine again"),
        };
        survey.judge(AlertKind::PromiseBroken, namespace, &subject, verdict);
    }
}
