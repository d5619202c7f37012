//! The jobs of the combined workload: an application with a database, a migration, a schedule and an urgent neighbor.
//!
//! Every release has its own image tag, so the invariants can tell which one a task runs.

use std::time::Duration;

use quorate_base::rand::Rng;
use quorate_model::{
    Constraint, Invalid, JobKind, JobSpec, Name, Volume,
    options::{DataReference, Dependency, MigrateOptions, NodeLossOptions, UpdateOptions},
};
use quorate_state::lab;

use crate::{
    generate::{GLOBAL, pick},
    tenant_jobs,
};

const WEB: &str = "web";
const API: &str = "api";
/// The service that others depend on.
const DATABASE: &str = "db";
/// The jobs that have deployments.
pub(crate) const DEPLOYED: [&str; 4] = [WEB, API, DATABASE, GLOBAL];
/// A batch that others depend on, and that `keepFinished` purges.
pub(crate) const MIGRATION: &str = "migration";
/// A large service with a high priority.
pub(crate) const URGENT: &str = "urgent";
/// The name of both the config and the secret.
pub(crate) const DATA: &str = "settings";

/// More CPU than any machine has, in millicores.
const TOO_LARGE: u64 = 64_000;

/// The first version of a job in [`DEPLOYED`]. It can run.
pub(crate) fn first_release(rng: &mut Rng, name: &str, tag: u64) -> Result<JobSpec, Invalid> {
    let kind = match name {
        GLOBAL => JobKind::Global,
        DATABASE => JobKind::Service { replicas: rng.between(1, 2) as u32 },
        _ => JobKind::Service { replicas: rng.between(2, 4) as u32 },
    };
    let mut spec = quick_retries(lab::spec(name, kind)?);
    for container in spec.containers.values_mut() {
        let data = DataReference { name: DATA.to_owned(), ..DataReference::default() };
        container.options.configs.push(data.clone());
        if rng.chance(0.6) {
            container.options.secrets.push(data);
        }
    }
    if name != DATABASE {
        spec.job_options.depends_on = dependencies(rng);
    } else if rng.chance(0.4) {
        let volume = Volume::Named { source: "data".to_owned(), options: Default::default() };
        spec.volumes.insert(Name::first(), volume);
    }
    if name != GLOBAL {
        spec.job_options.on_node_loss = node_loss(rng);
        spec.job_options.migrate =
            Some(MigrateOptions { min_healthy: "1s".to_owned(), ..MigrateOptions::default() });
    }
    spec.job_options.update = Some(Box::new(update_policy(rng, &spec)));
    Ok(lab::with_image(sized(spec, pick(rng, &[100, 300, 600], 100)), &format!("app:good-{tag}")))
}

/// The next version of a job in [`DEPLOYED`]. It may be broken, fit nowhere or match no node.
pub(crate) fn next_release(rng: &mut Rng, mut spec: JobSpec, tag: u64) -> Result<JobSpec, Invalid> {
    let zone = pick(rng, &["", "", "", "", "", "", "", "a", "b", "nowhere"], "");
    spec.placement.constraints.clear();
    if !zone.is_empty() {
        let constraint = Constraint::parse("constraint", &format!("node.labels.zone == {zone}"))?;
        spec.placement.constraints.push(constraint);
    }
    spec.job_options.update = Some(Box::new(update_policy(rng, &spec)));
    let only_moves = !zone.is_empty() && rng.chance(0.5);
    if only_moves {
        return Ok(spec);
    }
    let cpu_millis = pick(rng, &[100, 100, 100, 300, 300, 300, 600, 600, 1_500, TOO_LARGE], 100);
    let quality =
        pick(rng, &["good", "good", "good", "good", "crash", "crash", "missing", "unready"], "good");
    Ok(lab::with_image(sized(spec, cpu_millis), &format!("app:{quality}-{tag}")))
}

pub(crate) fn migration() -> Result<JobSpec, Invalid> {
    let mut spec = quick_retries(lab::spec(MIGRATION, JobKind::Batch { completions: 1, parallelism: 1 })?);
    spec.job_options.keep_finished = "5s".to_owned();
    Ok(spec)
}

/// A job that rarely fits without preemption, and often never starts.
pub(crate) fn urgent(rng: &mut Rng, tag: u64) -> Result<JobSpec, Invalid> {
    let mut spec = quick_retries(lab::spec(URGENT, JobKind::Service { replicas: rng.between(1, 2) as u32 })?);
    spec.priority = 90;
    spec.job_options.update = Some(Box::new(deadlines()));
    let quality = pick(rng, &["good", "missing", "missing", "crash"], "good");
    Ok(lab::with_image(sized(spec, pick(rng, &[1_800, 3_600], 1_800)), &format!("app:{quality}-{tag}")))
}

/// A schedule whose runs may be unable to start.
pub(crate) fn schedule(rng: &mut Rng, tag: u64) -> Result<JobSpec, Invalid> {
    let overlap = pick(rng, &["forbid", "forbid", "forbid", "replace"], "forbid");
    let spec = quick_retries(tenant_jobs::periodic(5, overlap)?);
    let (quality, cpu_millis) =
        pick(rng, &[("good", 100), ("good", 100), ("missing", 100), ("good", TOO_LARGE)], ("good", 100));
    Ok(lab::with_image(sized(spec, cpu_millis), &format!("app:{quality}-{tag}")))
}

fn dependencies(rng: &mut Rng) -> Vec<Dependency> {
    let mut wanted = vec![(MIGRATION, "completed"), (DATABASE, "healthy")];
    wanted.retain(|_| rng.chance(0.4));
    let dependency = |(job, condition): (&str, &str)| Dependency {
        job: job.to_owned(),
        condition: condition.to_owned(),
        ..Dependency::default()
    };
    wanted.into_iter().map(dependency).collect()
}

fn node_loss(rng: &mut Rng) -> Option<NodeLossOptions> {
    let default = NodeLossOptions::default();
    match rng.below(10) {
        0 => Some(NodeLossOptions { single_instance: true, ..default }),
        1 => Some(NodeLossOptions { replace_after: "3s".to_owned(), ..default }),
        2 => Some(NodeLossOptions { on_return: "stop-newer".to_owned(), ..default }),
        _ => None,
    }
}

/// Deadlines that are short enough for several deployments to end within a run.
pub(crate) fn deadlines() -> UpdateOptions {
    UpdateOptions {
        min_healthy: "1s".to_owned(),
        healthy_deadline: "6s".to_owned(),
        progress_deadline: "10s".to_owned(),
        ..UpdateOptions::default()
    }
}

fn update_policy(rng: &mut Rng, spec: &JobSpec) -> UpdateOptions {
    let mut one_of = |choices: &[&str]| pick(rng, choices, "").to_owned();
    let mut update = UpdateOptions {
        parallelism: one_of(&["1", "1", "2"]),
        min_healthy: one_of(&["1s", "2s", "5s"]),
        on_failure: one_of(&["pause", "pause", "pause", "rollback", "continue"]),
        ..deadlines()
    };
    if !spec.single_instance() {
        update.order = one_of(&["", "", "start-first"]);
        update.canary = one_of(&["", "1"]);
        update.auto_promote = !update.canary.is_empty() && rng.chance(0.15);
    }
    update
}

pub(crate) fn quick_retries(mut spec: JobSpec) -> JobSpec {
    spec.reschedule.delay = Duration::from_secs(1);
    spec.reschedule.max_delay = Duration::from_secs(8);
    spec
}

pub(crate) fn sized(mut spec: JobSpec, cpu_millis: u64) -> JobSpec {
    spec.containers.values_mut().for_each(|container| container.reserve.cpu_millis = cpu_millis);
    spec
}
