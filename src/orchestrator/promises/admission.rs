//! Refuses a change that makes a promise which cannot hold even with all machines up, but never a fix for a stack whose
//! promise is broken anyway.

use quorate_model::{Job, JobStatus, Name};
use quorate_state::{State, promise};
use quorate_wire::api::{SurvivalGap, SurvivalReport, SurvivalVerdict};

use super::{fatal_gaps, recovery};
use crate::survival::{Inputs, Scope, forecast};

/// The kinds of gaps that a service has by its own settings. Any other may be due to a machine that is away.
const SELF_INFLICTED: [&str; 3] = ["constraint", "device", "policy"];

/// The judgement of a change.
#[derive(Debug, Clone)]
pub struct Admission {
    /// What the loss of a machine would do once the change is deployed.
    pub forecast: SurvivalReport,
    /// The gaps for which the change is refused.
    pub introduced: Vec<SurvivalGap>,
}

/// Judges the change from `before` to `after` for one [`promise::subject`].
#[must_use]
pub fn judge(before: &State, after: &State, inputs: &Inputs, namespace: &Name, subject: &str) -> Admission {
    let includes = |job: &Job| {
        job.namespace == *namespace && job.spec().is_some_and(|spec| promise::subject(spec) == subject)
    };
    let scope = Scope::Jobs { includes: &includes, zones: false };
    let expected = forecast(after, inputs, scope);
    let members = || after.jobs_by_name(Some(namespace), None).filter(|job| includes(job));
    let stored = |job: &Job| {
        before.job(job.id).filter(|old| old.status != JobStatus::Purging).and_then(|old| old.spec())
    };
    let has_promised = |job: &Job| stored(job).is_some_and(|spec| spec.survives_node_loss());

    let is_unchanged = members().all(|job| stored(job) == job.spec());
    if is_unchanged || fatal_gaps(&expected).next().is_none() {
        return Admission { forecast: expected, introduced: Vec::new() };
    }
    let earlier = members().any(|job| has_promised(job)).then(|| forecast(before, inputs, scope));
    let is_machine_away = recovery::is_machine_away(before, inputs);
    let is_new = |gap: &&SurvivalGap| {
        let Some(earlier) = &earlier else { return true };
        let is_known = fatal_gaps(earlier).any(|old| old.kind == gap.kind && old.job == gap.job);
        let is_outage = is_machine_away && earlier.promise() != SurvivalVerdict::Survives;
        let is_excused = is_outage && !SELF_INFLICTED.contains(&gap.kind.as_str());
        !is_known && !is_excused
    };
    let mut introduced: Vec<SurvivalGap> = fatal_gaps(&expected).filter(is_new).cloned().collect();
    if is_machine_away && !introduced.is_empty() {
        // A gap that ends with the outage must not keep an application from starting.
        let (recovered, inputs) = recovery::with_all_machines(before, after, inputs);
        introduced = fatal_gaps(&forecast(&recovered, &inputs, scope)).filter(is_new).cloned().collect();
    }
    Admission { forecast: expected, introduced }
}
