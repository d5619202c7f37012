//! Turns the reports on all promises into the few changes that are worth recording.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_base::Mono;
use quorate_model::{Job, JobId};
use quorate_state::{
    State,
    pb::{BrokenPromise, PromiseChanges},
    promise,
    volume::transfers::clip,
};
use quorate_wire::api::{SurvivalReport, SurvivalVerdict};

use super::cause;
use crate::survival::{self, Inputs, Scope};

/// How long a promise must fail before it counts as broken. That is enough for a restart of an agent, or an update.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The same while the cluster is closing every gap by itself.
pub const PENDING_PATIENCE: Duration = Duration::from_secs(15 * 60);
/// The same if the recorded gap has closed, and the status would go on naming it.
const CORRECTION_PATIENCE: Duration = Duration::from_secs(5);
/// Bounds a log entry. The next pass continues.
const MAX_CHANGES: usize = 100;

/// The report on each promise, by namespace and [`promise::subject`].
pub type Reports = BTreeMap<(String, String), SurvivalReport>;

/// Whether there is a promise to judge, or a record to end.
#[must_use]
pub fn has_work(view: &State) -> bool {
    view.count::<BrokenPromise>() > 0 || view.jobs().any(|job| promise::is_made_by(job))
}

/// Judges all promises, simulating each loss once.
#[must_use]
pub fn reports(view: &State, inputs: &Inputs) -> Reports {
    let mut members = BTreeMap::<(String, String), BTreeSet<JobId>>::new();
    for job in view.jobs().filter(|job| promise::is_made_by(job) && view.run(job.id).is_none()) {
        let Some(spec) = job.spec() else { continue };
        let key = (job.namespace.to_string(), promise::subject(spec));
        members.entry(key).or_insert_with(|| view.with_stack_jobs(job).iter().map(|one| one.id).collect());
    }
    if members.is_empty() {
        return Reports::new();
    }
    let filters: Vec<_> = members.values().map(|ids| move |job: &Job| ids.contains(&job.id)).collect();
    let scopes: Vec<Scope<'_>> =
        filters.iter().map(|includes| Scope::Jobs { includes, zones: false }).collect();
    members.keys().cloned().zip(survival::reports(view, inputs, &scopes)).collect()
}

/// Since when a leader has seen a promise in each state.
#[derive(Debug, Default)]
struct Streaks {
    is_open: Option<Mono>,
    fails: Option<Mono>,
}

/// What a leader remembers between passes. It only delays changes, so a new leader needs none of it.
#[derive(Debug, Default)]
pub struct Watch(BTreeMap<(String, String), Streaks>);

impl Watch {
    /// The records to write and to delete.
    pub fn changes(&mut self, view: &State, reports: &Reports, now: Mono) -> PromiseChanges {
        self.0.retain(|key, _| reports.contains_key(key));
        let is_withdrawn =
            |one: &&BrokenPromise| !reports.contains_key(&(one.namespace.clone(), one.subject.clone()));
        let ended = view.list::<BrokenPromise>("").filter(is_withdrawn).cloned().collect();
        let mut changes = PromiseChanges { broken: Vec::new(), ended };
        for (key @ (namespace, subject), report) in reports {
            let streaks = self.0.entry(key.clone()).or_default();
            let recorded = promise::broken(view, namespace, subject);
            let lasted = |since: &mut Option<Mono>| now.since(*since.get_or_insert(now));
            if holds(report) {
                // At once, so that the status agrees with `check`. The patience keeps the record from flapping.
                *streaks = Streaks::default();
                changes.ended.extend(recorded.cloned());
                continue;
            }
            // Messages contain ages and amounts, so the record stays for as long as its gap does.
            if recorded.is_some_and(|recorded| is_current(recorded, report)) {
                *streaks = Streaks::default();
                continue;
            }
            let patience = match recorded {
                Some(recorded) if has_closed(recorded, report) => CORRECTION_PATIENCE,
                Some(_) => PATIENCE,
                None => PENDING_PATIENCE,
            };
            let is_overdue = lasted(&mut streaks.is_open) >= patience;
            if is_overdue
                || (report.promise() == SurvivalVerdict::Fails && lasted(&mut streaks.fails) >= PATIENCE)
            {
                changes.broken.extend(record(namespace, subject, report));
            }
        }
        changes.broken.truncate(MAX_CHANGES);
        changes.ended.truncate(MAX_CHANGES);
        changes
    }
}

/// Whether a report ends the record of a broken promise.
#[must_use]
pub fn holds(report: &SurvivalReport) -> bool {
    report.promise() <= SurvivalVerdict::Survives
}

fn has_closed(recorded: &BrokenPromise, report: &SurvivalReport) -> bool {
    !report.gaps.iter().any(|gap| gap.kind == recorded.reason && gap.service == recorded.service)
}

fn is_current(recorded: &BrokenPromise, report: &SurvivalReport) -> bool {
    record(&recorded.namespace, &recorded.subject, report).is_some_and(|worst| {
        worst.reason == recorded.reason
            && worst.service == recorded.service
            && worst.remedy == recorded.remedy
    })
}

fn record(namespace: &str, subject: &str, report: &SurvivalReport) -> Option<BrokenPromise> {
    let worst = report.gaps.iter().find(|gap| gap.breaks_promise)?;
    Some(BrokenPromise {
        namespace: namespace.to_owned(),
        subject: subject.to_owned(),
        service: worst.service.clone(),
        reason: worst.kind.clone(),
        message: clip(&cause(worst)),
        remedy: clip(&worst.remedy),
    })
}
