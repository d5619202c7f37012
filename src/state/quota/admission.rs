//! Refuses writes that raise a namespace's usage above a limit.
//!
//! Only a rise is refused, so a namespace whose limit was lowered can still update and shrink its jobs. A write must fit
//! beside what the other jobs declare (ADR 0028), and beside what their tasks still hold beyond that.

use quorate_model::recorded::errors::quota_exceeded;
use quorate_model::{
    Job, JobSpec,
    quota::{Amounts, JOBS, amount, display},
};

use super::charges::{active_demand, charge_of, replaced};
use crate::{ErrorKind, Rejection, State, apply::Transaction, feature::Feature, pb::QuotaRecord};

/// How much more of a resource the namespace uses with a usage of `after`. 0 if it uses less.
fn increase(quota: &QuotaRecord, after: &Amounts, resource: &str) -> u64 {
    amount(after, resource).saturating_sub(amount(&quota.used, resource))
}

/// The limits on the resources of which `after` uses more.
fn limits_on_increases<'a>(
    quota: &'a QuotaRecord,
    after: &'a Amounts,
) -> impl Iterator<Item = (&'a str, u64)> {
    let limits = quota.limits.iter().map(|(resource, limit)| (resource.as_str(), *limit));
    limits.filter(move |(resource, _)| increase(quota, after, resource) > 0)
}

/// The limits that a usage of `after` breaks. Usage that is already above a limit may stay or fall.
pub(super) fn exceeded<'a>(
    quota: &'a QuotaRecord,
    after: &'a Amounts,
) -> impl Iterator<Item = (&'a str, u64)> {
    limits_on_increases(quota, after).filter(move |(resource, limit)| amount(after, resource) > *limit)
}

fn describe_shortage(quota: &QuotaRecord, after: &Amounts, resource: &str, limit: u64) -> String {
    let more = display(resource, increase(quota, after, resource));
    let used = display(resource, amount(&quota.used, resource));
    let limit = display(resource, limit);
    format!("{resource}: needs {more} more, with {used} of {limit} in use")
}

fn rejection(spec: &JobSpec, details: &str) -> Rejection {
    let message = format!("{} ({details})", quota_exceeded(&spec.name, &spec.namespace));
    Rejection::new(ErrorKind::QuotaExceeded, message)
}

/// Checks that a write fits beside what the other jobs declare.
fn check_declared(quota: &QuotaRecord, after: &Amounts, spec: &JobSpec) -> Result<(), Rejection> {
    let shortages: Vec<String> = exceeded(quota, after)
        .map(|(resource, limit)| describe_shortage(quota, after, resource, limit))
        .collect();
    if shortages.is_empty() { Ok(()) } else { Err(rejection(spec, &shortages.join("; "))) }
}

/// Checks that a write fits beside what other jobs' tasks hold beyond their jobs' charges.
fn check_lingering(
    state: &State,
    quota: &QuotaRecord,
    after: &Amounts,
    spec: &JobSpec,
) -> Result<(), Rejection> {
    // An upper bound usually settles it, without a pass over the namespace's tasks.
    let surely_fits = limits_on_increases(quota, after).all(|(resource, limit)| {
        let held = state.held_at_most(&spec.namespace, resource);
        held.saturating_add(increase(quota, after, resource)) <= limit
    });
    if surely_fits {
        return Ok(());
    }
    let lingering = state.lingering(&spec.namespace, |job| !is_replaced_by(job, spec));
    for (resource, limit) in limits_on_increases(quota, after) {
        let held = amount(&lingering, resource);
        if amount(after, resource).saturating_add(held) > limit {
            let shortage = describe_shortage(quota, after, resource, limit);
            let held = display(resource, held);
            let details = format!(
                "{shortage} and {held} still held by tasks that are stopping or await their replacement"
            );
            return Err(rejection(spec, &details));
        }
    }
    Ok(())
}

/// Whether the job of `spec` may take the place of `job`. The jobs of a stack are replaced together, so they may take each
/// other's.
fn is_replaced_by(job: &Job, spec: &JobSpec) -> bool {
    let stack = &spec.job_options.stack;
    let shares_stack = !stack.is_empty() && job.spec().is_some_and(|other| other.job_options.stack == *stack);
    job.name == spec.name || shares_stack
}

/// Runs `write`, which stores the job of `spec`, if the caps and the quota of its namespace have room.
pub(crate) fn guard<T>(
    tx: &mut Transaction<'_>,
    spec: &JobSpec,
    write: impl FnOnce(&mut Transaction<'_>) -> Result<T, Rejection>,
) -> Result<T, Rejection> {
    tx.state.check_job_caps(spec, tx.edit.author)?;
    let written = within_quota(tx, spec, write)?;
    crate::batch::note_author(tx, spec);
    Ok(written)
}

/// Under a quota, `write` runs on a copy, which is kept only if it fits.
fn within_quota<T>(
    tx: &mut Transaction<'_>,
    spec: &JobSpec,
    write: impl FnOnce(&mut Transaction<'_>) -> Result<T, Rejection>,
) -> Result<T, Rejection> {
    // A record that only sets caps refuses nothing here. Every write to a copy duplicates its paths through the tables.
    let needs_trial = |quota: &&QuotaRecord| !quota.limits.is_empty() || spec.kind.is_global();
    let Some(quota) = tx.state.quota(spec.namespace.as_str()).filter(needs_trial).cloned() else {
        return write(tx);
    };
    let before = tx.state.clone();
    tx.atomically(|trial| {
        let written = write(trial)?;
        if spec.kind.is_global() {
            charge_wanted_nodes(&before, trial.state, spec);
        }

        let after = &trial.state.quota(&quota.namespace).unwrap_or(&quota).used;
        check_declared(&quota, after, spec)?;
        // A run may replace earlier ones that are still stopping.
        let counts_lingering = before.has(Feature::QuotaGrants) && !trial.edit.is_launch;
        if counts_lingering {
            check_lingering(&before, &quota, after, spec)?;
        }
        Ok(written)
    })
}

/// A global job declares no size, so the write is charged for the nodes that the job wants in `trial`.
fn charge_wanted_nodes(before: &State, trial: &mut State, spec: &JobSpec) {
    let Some(job) = trial.job_named(&spec.namespace, &spec.name).cloned() else { return };
    // The nodes that the job was already waiting for do not stand in the way of an update.
    let (_, already_waiting) =
        before.job(job.id).map(|old| before.split_wanted_nodes(old)).unwrap_or_default();
    let (waiting, charged): (Vec<u32>, Vec<u32>) =
        trial.wanted_nodes(&job).into_iter().partition(|node| already_waiting.binary_search(node).is_ok());
    trial.put_charge(charge_of(&job, charged, waiting.len()));
}

impl State {
    /// Checks that the quota has room for `spec` as an active job. A global job counts the nodes that it has now.
    ///
    /// # Errors
    /// A rejection that names each exceeded limit.
    pub fn check_quota(&self, spec: &JobSpec) -> Result<(), Rejection> {
        let Some((quota, after)) = self.usage_with(spec) else { return Ok(()) };
        check_declared(quota, &after, spec)
    }

    /// Whether applying `spec` would start a job, or use more of a resource that its namespace's quota limits.
    #[must_use]
    pub fn raises_quota_usage(&self, spec: &JobSpec) -> bool {
        let Some((quota, after)) = self.usage_with(spec) else { return false };
        let starts_job = increase(quota, &after, JOBS) > 0;
        let uses_more = limits_on_increases(quota, &after).next().is_some();
        starts_job || uses_more
    }

    /// The quota of the spec's namespace, and its usage with `spec` as an active job.
    fn usage_with(&self, spec: &JobSpec) -> Option<(&QuotaRecord, Amounts)> {
        let quota = self.quota(spec.namespace.as_str())?;
        let old = self.job_named(&spec.namespace, &spec.name).and_then(|job| self.quota_charge(job));
        let new = active_demand(spec, old.map_or(0, |old| old.nodes.len()));
        Some((quota, replaced(&quota.used, old, &new)))
    }
}
