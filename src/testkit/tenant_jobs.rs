//! Random jobs that use devices, priorities, anti-affinity, rebalancing, indexes and schedules.

use std::time::Duration;

use quorate_base::rand::Rng;
use quorate_model::{
    Invalid, JobKind, JobSpec,
    batch::{KeepOptions, PeriodicOptions},
    device::{Device, DeviceRequest, ResourceOptions},
    options::{JobAffinity, MigrateOptions, UpdateOptions},
};
use quorate_state::lab;

use crate::generate::pick;

/// A service with a high priority that needs devices.
const URGENT: &str = "inference";
/// A service with a low priority that needs devices.
const BACKGROUND: &str = "training";
/// A service that may be rebalanced, and may avoid another.
pub(crate) const BALANCED: &str = "frontend";
const INDEXED: &str = "shards";
pub(crate) const PERIODIC: &str = "backup";
pub(crate) const NAMES: [&str; 5] = [URGENT, BACKGROUND, BALANCED, INDEXED, PERIODIC];

/// The devices of a machine.
pub(crate) fn gpus(count: u64) -> Vec<Device> {
    (0..count).map(|id| Device { kind: "gpu".to_owned(), id: id.to_string(), ..Device::default() }).collect()
}

pub(crate) fn with_gpus(mut spec: JobSpec, count: u32) -> JobSpec {
    for container in spec.containers.values_mut().filter(|_| count > 0) {
        let devices = vec![DeviceRequest { kind: "gpu".to_owned(), count: Some(count) }];
        container.options.resources = Some(ResourceOptions { devices });
    }
    spec
}

/// The same job, kept off the nodes of `other`.
pub(crate) fn avoiding(mut spec: JobSpec, other: &str) -> JobSpec {
    let rule = JobAffinity { job: other.to_owned(), ..JobAffinity::default() };
    spec.job_options.placement.get_or_insert_default().job_anti_affinities.push(rule);
    spec
}

/// A batch that runs at every multiple of `seconds`, which must divide 60.
pub(crate) fn periodic(seconds: u64, overlap: &str) -> Result<JobSpec, Invalid> {
    let mut spec = lab::spec(PERIODIC, JobKind::Batch { completions: 1, parallelism: 1 })?;
    spec.job_options.periodic = Some(Box::new(PeriodicOptions {
        cron: vec![format!("*/{seconds} * * * * *")],
        overlap: overlap.to_owned(),
        keep: Some(KeepOptions { successful: Some(1), failed: Some(1) }),
        ..PeriodicOptions::default()
    }));
    Ok(spec)
}

/// A random job with one of the [`NAMES`].
pub(crate) fn job(rng: &mut Rng, name: &str) -> Result<JobSpec, Invalid> {
    let mut spec = match name {
        PERIODIC => periodic(pick(rng, &[2, 3, 5], 5), pick(rng, &["", "", "forbid", "replace"], ""))?,
        INDEXED => indexed(rng)?,
        URGENT => JobSpec { priority: 80, ..with_gpus(service(rng, name, 3)?, pick(rng, &[1, 1, 2], 1)) },
        BACKGROUND => JobSpec { priority: 20, ..with_gpus(service(rng, name, 5)?, 1) },
        _ if rng.chance(0.5) => avoiding(service(rng, name, 7)?, pick(rng, &[URGENT, INDEXED], URGENT)),
        _ => service(rng, name, 7)?,
    };
    spec.reschedule.delay = Duration::from_secs(1);
    spec.reschedule.max_delay = Duration::from_secs(8);
    Ok(lab::with_image(spec, pick(rng, &["app:0", "app:0", "app:1"], "app:0")))
}

fn indexed(rng: &mut Rng) -> Result<JobSpec, Invalid> {
    let completions = rng.between(3, 6) as u32;
    let parallelism = rng.between(1, 3) as u32;
    let mut spec = lab::spec(INDEXED, JobKind::Batch { completions, parallelism })?;
    spec.job_options.indexed = true;
    spec.job_options.deadline = pick(rng, &["", "", "8s"], "").into();
    Ok(with_gpus(spec, pick(rng, &[0, 1], 0)))
}

fn service(rng: &mut Rng, name: &str, max_replicas: u64) -> Result<JobSpec, Invalid> {
    let mut spec = lab::spec(name, JobKind::Service { replicas: rng.between(2, max_replicas) as u32 })?;
    spec.job_options.update = Some(Box::new(UpdateOptions {
        parallelism: "2".to_owned(),
        order: pick(rng, &["", "", "start-first"], "").to_owned(),
        min_healthy: "1s".to_owned(),
        healthy_deadline: "9s".to_owned(),
        progress_deadline: "20s".to_owned(),
        ..UpdateOptions::default()
    }));
    let (rebalance, after) = if rng.chance(0.5) { ("auto", "2s") } else { ("", "") };
    spec.job_options.migrate = Some(MigrateOptions {
        parallelism: pick(rng, &["", "2"], "").to_owned(),
        min_healthy: "1s".to_owned(),
        rebalance: rebalance.to_owned(),
        rebalance_after: after.to_owned(),
    });
    Ok(spec)
}
