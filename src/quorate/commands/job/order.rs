//! Orders the jobs of one command so that each comes after its dependencies.

use std::collections::BTreeMap;

use quorate_jobfile::Loaded;
use quorate_model::dependency::{cycles, start_order};
use quorate_wire::common::JobOptions;
use quorate_wire::status::Reason;

use super::get_request;
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::has_reason;

/// The direct dependencies of each job.
type Graph = BTreeMap<JobKey, Vec<JobKey>>;

pub(super) fn key(job: &Loaded) -> JobKey {
    JobKey { namespace: job.spec.namespace.to_string(), name: job.spec.name.to_string() }
}

pub(super) fn dependencies(job: &Loaded) -> Vec<JobKey> {
    named_in(job.spec.namespace.as_str(), &job.spec.job_options)
}

fn named_in(namespace: &str, options: &JobOptions) -> Vec<JobKey> {
    options
        .depends_on
        .iter()
        .map(|one| JobKey { namespace: namespace.to_owned(), name: one.job.clone() })
        .collect()
}

fn graph(jobs: &[Loaded]) -> Graph {
    jobs.iter().map(|job| (key(job), dependencies(job))).collect()
}

/// Fails if the jobs depend on each other in a cycle.
pub(super) fn check(jobs: &[Loaded]) -> Result<(), Failure> {
    ranks(jobs, &graph(jobs)).map(drop)
}

/// Sorts the jobs, following dependencies through the cluster's other jobs too. The managers refuse a cycle as well, but
/// only at the write that closes it.
pub(super) async fn with_stored(context: &Context, mut jobs: Vec<Loaded>) -> Result<Vec<Loaded>, Failure> {
    if jobs.len() < 2 {
        return Ok(jobs);
    }
    let mut graph = graph(&jobs);
    let mut wanted: Vec<JobKey> = graph.values().flatten().cloned().collect();
    while let Some(key) = wanted.pop() {
        if graph.contains_key(&key) {
            continue;
        }
        let options = match context.client.get_job(get_request(context, key.clone())).await {
            Ok(response) => response.job.and_then(|job| job.spec?.job_options),
            Err(error) if has_reason(&error, Reason::JobNotFound) => None,
            Err(error) => return Err(error.into()),
        };
        let dependencies = named_in(&key.namespace, &options.unwrap_or_default());
        wanted.extend(dependencies.iter().cloned());
        graph.insert(key, dependencies);
    }
    let ranks = ranks(&jobs, &graph)?;
    jobs.sort_by_cached_key(|job| ranks.get(&key(job)).copied());
    Ok(jobs)
}

/// The position of each job in a depth-first order, which keeps independent jobs as they were given.
fn ranks(jobs: &[Loaded], graph: &Graph) -> Result<BTreeMap<JobKey, usize>, Failure> {
    let roots: Vec<JobKey> = jobs.iter().map(key).collect();
    let dependencies = |job: &JobKey| graph.get(job).into_iter().flatten();
    if let Some(cycle) = cycles(&roots, dependencies).next() {
        return Err(cycle_error(jobs, &cycle));
    }
    Ok(start_order(&roots, dependencies).into_iter().cloned().zip(0..).collect())
}

fn cycle_error(jobs: &[Loaded], cycle: &[&JobKey]) -> Failure {
    let names: Vec<&str> = cycle.iter().map(|job| job.name.as_str()).collect();
    let member = jobs.iter().find(|job| cycle.contains(&&key(job)));
    let problem = member.map(|job| job.problem("dependsOn", "remove one of the dependencies in the cycle"));
    Failure::new(exit::INVALID, format!("dependency cycle: {}; nothing was written", names.join(" → ")))
        .with_problems(problem.into_iter().collect())
}
