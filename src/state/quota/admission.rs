//! Refuses writes that raise a namespace's usage above a limit.

use quorate_model::{
    Job, JobSpec,
    quota::{Amounts, JOBS, amount, display},
};

use super::charges::{active_demand, charge_of, replaced};
use crate::{ErrorKind, Rejection, State, apply::Transaction, pb::QuotaRecord};

/// The limits that a usage of `after` breaks. Usage that is already above a limit may stay or fall.
pub(super) fn exceeded<'a>(
    quota: &'a QuotaRecord,
    after: &'a Amounts,
) -> impl Iterator<Item = (&'a str, u64)> {
    let limits = quota.limits.iter().map(|(resource, limit)| (resource.as_str(), *limit));
    limits
        .filter(move |(resource, limit)| amount(after, resource) > amount(&quota.used, resource).max(*limit))
}

fn check(quota: &QuotaRecord, after: &Amounts, spec: &JobSpec) -> Result<(), Rejection> {
    let details = exceeded(quota, after).map(|(resource, limit)| {
        let used = amount(&quota.used, resource);
        let [more, used, limit] =
            [amount(after, resource) - used, used, limit].map(|one| display(resource, one));
        format!("{resource}: needs {more} more, with {used} of {limit} in use")
    });
    let details = details.collect::<Vec<_>>().join("; ");
    if details.is_empty() {
        return Ok(());
    }
    let message = format!("job {} exceeds the quota of namespace {} ({details})", spec.name, spec.namespace);
    Err(Rejection::new(ErrorKind::QuotaExceeded, message))
}

/// Checks that a write fits beside what other jobs' tasks hold beyond their jobs' charges.
fn check_lingering(
    state: &State,
    quota: &QuotaRecord,
    after: &Amounts,
    spec: &JobSpec,
) -> Result<(), Rejection> {
    let raise = |resource: &str| amount(after, resource).saturating_sub(amount(&quota.used, resource));
    let raised = || quota.limits.iter().filter(|(resource, _)| raise(resource) > 0);
    let surely_fits = |(resource, limit): (&String, &u64)| {
        state.held_at_most(&spec.namespace, resource).saturating_add(raise(resource)) <= *limit
    };
    if raised().all(surely_fits) {
        return Ok(());
    }
    // The jobs of a stack are replaced together, so they may take each other's place.
    let stack = &spec.job_options.stack;
    let is_replaced = |job: &Job| {
        job.name == spec.name
            || (!stack.is_empty() && job.spec().is_some_and(|own| own.job_options.stack == *stack))
    };
    let lingering = state.lingering(&spec.namespace, |job| !is_replaced(job));
    let broken = raised().find(|(resource, limit)| {
        amount(after, resource).saturating_add(amount(&lingering, resource)) > **limit
    });
    let Some((resource, limit)) = broken else { return Ok(()) };
    let [more, used, held, limit] =
        [raise(resource), amount(&quota.used, resource), amount(&lingering, resource), *limit]
            .map(|one| display(resource, one));
    let message = format!(
        "job {} exceeds the quota of namespace {} ({resource}: needs {more} more, with {used} of {limit} in use and \
         {held} still held by tasks that are stopping or await their replacement)",
        spec.name, spec.namespace
    );
    Err(Rejection::new(ErrorKind::QuotaExceeded, message))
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
    let Some(quota) = tx.state.quota(spec.namespace.as_str()).cloned() else { return write(tx) };
    let mut trial = State::clone(tx.state);
    let mut events = Vec::new();
    let written = write(&mut Transaction { state: &mut trial, edit: tx.edit, events: &mut events })?;
    if let Some(job) = trial.job_named(&spec.namespace, &spec.name).filter(|_| spec.kind.is_global()).cloned()
    {
        // The nodes that the job was already waiting for do not stand in the way of an update.
        let waited = tx.state.job(job.id).map(|old| tx.state.split_wanted_nodes(old).1).unwrap_or_default();
        let (waiting, nodes): (Vec<u32>, Vec<u32>) =
            trial.wanted_nodes(&job).into_iter().partition(|node| waited.binary_search(node).is_ok());
        trial.put_charge(charge_of(&job, nodes, waiting.len()));
    }
    let after = &trial.quota(&quota.namespace).unwrap_or(&quota).used;
    check(&quota, after, spec)?;
    if tx.state.has_safeguards() && !tx.edit.is_launch {
        check_lingering(tx.state, &quota, after, spec)?;
    }
    *tx.state = trial;
    tx.events.append(&mut events);
    Ok(written)
}

impl State {
    /// Checks that the quota has room for `spec` as an active job. A global job counts the nodes that it has now.
    ///
    /// # Errors
    /// A rejection that names each exceeded limit.
    pub fn check_quota(&self, spec: &JobSpec) -> Result<(), Rejection> {
        self.usage_with(spec).map_or(Ok(()), |(quota, after)| check(quota, &after, spec))
    }

    /// Whether applying `spec` would start a job, or use more of a resource that its namespace's quota limits.
    #[must_use]
    pub fn raises_quota_usage(&self, spec: &JobSpec) -> bool {
        self.usage_with(spec).is_some_and(|(quota, after)| {
            let new = amount(&after, JOBS) > amount(&quota.used, JOBS);
            new || quota
                .limits
                .keys()
                .any(|resource| amount(&after, resource) > amount(&quota.used, resource))
        })
    }

    fn usage_with(&self, spec: &JobSpec) -> Option<(&QuotaRecord, Amounts)> {
        let quota = self.quota(spec.namespace.as_str())?;
        let old = self.job_named(&spec.namespace, &spec.name).and_then(|job| self.quota_charge(job));
        let new = active_demand(spec, old.map_or(0, |old| old.nodes.len()));
        Some((quota, replaced(&quota.used, old, &new)))
    }
}
