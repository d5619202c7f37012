//! Creates a run. It is submitted like any other job, so quotas and all other checks apply to it.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{
    Invalid, Job, JobSpec, Name, Volume, VolumeOptions,
    batch::{MAX_RUNS, Overlap, RunValues, run_name},
};

use super::end_runs;
use crate::{
    ErrorKind, Receipt, Rejection, State,
    apply::{Edit, Transaction, job::apply_job},
    caps::Author,
    feature::Feature,
    pb::{BatchRun, BatchRunLink, BatchTemplate},
};

pub(super) fn wrong_state(job: &Job, why: &str) -> Rejection {
    Rejection::new(ErrorKind::WrongState, format!("job {} {why}", job.key()))
}

/// Starts a run of `job` with the time, parameters and payload of `input`. The receipt has its name and number.
pub(super) fn launch(
    tx: &mut Transaction<'_>,
    job: &Job,
    input: BatchRun,
    times: &BTreeMap<String, String>,
) -> Result<Receipt, Rejection> {
    let (spec, known) = ready_template(tx.state, job)?;
    let payload = input.payload.unwrap_or_default();
    let parameters = spec.run_parameters(&input.parameters, payload.len()).map_err(Rejection::Invalid)?;
    let replaces = replaced_runs(tx.state, job, spec)?;
    let invalid = |invalid: Invalid| Rejection::Invalid(invalid.into());
    let (number, name) = free_name(tx.state, job, known.last_number).map_err(invalid)?;
    let run = spec.for_run(name, RunValues { number, parameters: &parameters, times }).map_err(invalid)?;
    let run = Arc::new(run);

    let id = tx.state.meta.next_job;
    // A schedule launches runs on behalf of the template's author.
    let author = if known.confined { Author::Confined } else { tx.edit.author };
    let edit = Edit { author, is_launch: true, ..tx.edit.clone() };
    // Replaced runs release their quota first, but must keep running if the new one is rejected.
    tx.atomically(|draft| {
        if !replaces.is_empty() {
            end_runs(draft, job.id, false);
        }
        apply_job(&mut draft.with_edit(&edit), &run, None)
    })?;

    let template = job.id.0;
    let payload = spec.job_options.payload.map(|_| payload);
    let template_version = if tx.state.has(Feature::RunOrigins) { job.version.0 } else { 0 };
    tx.put(BatchRun { job: id, template, template_version, number, parameters, payload, replaces, ..input });
    tx.put(BatchRunLink { template, job: id });
    tx.put(BatchTemplate {
        last_number: number,
        started: known.started + 1,
        retained: known.retained + 1,
        ..known
    });
    Ok(Receipt::Resource { key: run.name.to_string(), version: number, unchanged: false })
}

fn ready_template<'a>(state: &State, job: &'a Job) -> Result<(&'a JobSpec, BatchTemplate), Rejection> {
    let refuse = |why: &str| Err(wrong_state(job, why));
    let Some((spec, known)) = job.spec().filter(|spec| spec.is_template()).zip(state.template(job.id)) else {
        return refuse("is neither periodic nor parameterized: to run it again, use quorate job restart");
    };
    if !job.status.wants_tasks() {
        return refuse("is stopped: submit it again first");
    }
    if known.retained >= MAX_RUNS {
        return refuse(&format!("has reached the limit of {MAX_RUNS} runs: wait for some to finish"));
    }
    // A new job would mount the cluster volume, which the template's author was never checked for.
    for volume in spec.volumes.values() {
        if let Volume::Named { source, options } = volume
            && *options == VolumeOptions::default()
            && state.volume(job.namespace.as_str(), source).is_some()
        {
            return refuse(&format!(
                "mounts the engine's volume {source}, and a cluster volume now has that name: set external: true \
                 to use it, or delete it"
            ));
        }
    }
    Ok((&**spec, known.clone()))
}

fn replaced_runs(state: &State, job: &Job, spec: &JobSpec) -> Result<Vec<u32>, Rejection> {
    let unfinished = || state.unfinished_runs(job.id);
    let blocking = || unfinished().find(|run| !state.is_obsolete_run(job, run));
    match spec.run_policy().overlap {
        Overlap::Allow => Ok(Vec::new()),
        Overlap::Forbid if let Some(run) = blocking() => {
            Err(wrong_state(job, &format!("forbids overlap, and {} has not finished", run.name)))
        }
        Overlap::Replace | Overlap::Forbid => Ok(unfinished().map(|run| run.id.0).collect()),
    }
}

/// The first number after `number` whose name no job has.
fn free_name(state: &State, job: &Job, mut number: u64) -> Result<(u64, Name), Invalid> {
    loop {
        number += 1;
        let name = run_name(&job.name, number)?;
        if state.job_named(&job.namespace, &name).is_none() {
            return Ok((number, name));
        }
    }
}

/// Notes who wrote the job of `spec`, if it is a template.
pub(crate) fn note_author(tx: &mut Transaction<'_>, spec: &JobSpec) {
    if !spec.is_template() || !tx.state.has(Feature::RunOrigins) {
        return;
    }
    let confined = tx.edit.author == Author::Confined;
    let known = tx.state.job_named(&spec.namespace, &spec.name).and_then(|job| tx.state.template(job.id));
    if let Some(known) = known.filter(|known| known.confined != confined).cloned() {
        tx.put(BatchTemplate { confined, ..known });
    }
}
