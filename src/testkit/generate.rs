//! Random jobs and machines for the world.

use std::time::Duration;

use quorate_base::rand::Rng;
use quorate_model::{
    Constraint, Invalid, JobKind, JobOptions, JobSpec, Name, NodeFacts, Port, ReschedulePolicy, Resources,
    RestartCondition, Strategy, Volume,
    options::{Dependency, MigrateOptions, NodeLossOptions, UpdateOptions},
};
use quorate_state::lab;

/// Service names. A name always has the same job type.
pub const SERVICES: [&str; 3] = ["web", "api", "cache"];
/// Names of the batches.
pub const BATCHES: [&str; 2] = ["import", "report"];
/// The name of the global job.
pub const GLOBAL: &str = "monitor";
/// The name of the global batch.
pub const GLOBAL_BATCH: &str = "cleanup";
/// The node label that `distinct` constraints use.
pub const RACK: &str = "rack";

/// A random element of `choices`, or `fallback` if it is empty.
pub fn pick<T: Copy>(rng: &mut Rng, choices: &[T], fallback: T) -> T {
    rng.pick(choices).copied().unwrap_or(fallback)
}

/// A machine: two zones, two sizes, all runtimes.
#[must_use]
pub fn facts(rng: &mut Rng) -> NodeFacts {
    let cpu_millis = pick(rng, &[2000, 4000], 2000);
    let mut facts = lab::facts(Resources { cpu_millis, memory_bytes: 4 << 30 });
    facts.labels.insert("zone".to_owned(), pick(rng, &["a", "b"], "a").to_owned());
    facts.reserved = Resources { cpu_millis: 100, memory_bytes: 64 << 20 };
    facts
}

/// A random job with the given name.
///
/// Its delays are short, so that a run of a few minutes covers repeated failures.
///
/// # Errors
/// Never for the names above.
pub fn job(rng: &mut Rng, name: &str) -> Result<JobSpec, Invalid> {
    let kind = if BATCHES.contains(&name) {
        let completions = rng.between(1, 6);
        let parallelism = rng.between(1, 3);
        JobKind::Batch { completions: completions as u32, parallelism: parallelism as u32 }
    } else if name == GLOBAL {
        JobKind::Global
    } else if name == GLOBAL_BATCH {
        JobKind::GlobalBatch
    } else {
        JobKind::Service { replicas: rng.between(0, 8) as u32 }
    };
    let image = format!("app:{}", rng.below(3));
    let mut spec = lab::with_image(lab::spec(name, kind)?, &image);
    let reserve = Resources { cpu_millis: pick(rng, &[100, 300, 900], 100), memory_bytes: 64 << 20 };
    spec.containers.values_mut().for_each(|c| c.reserve = reserve);
    spec.priority = rng.between(40, 60) as u8;
    spec.reschedule = ReschedulePolicy {
        attempts: pick(rng, &[None, None, None, Some(0), Some(2)], None),
        delay: Duration::from_secs(1),
        max_delay: Duration::from_secs(8),
    };
    spec.restart.condition = pick(
        rng,
        &[RestartCondition::Any, RestartCondition::Any, RestartCondition::OnFailure, RestartCondition::Never],
        RestartCondition::Any,
    );
    place(rng, &mut spec)?;
    Ok(spec)
}

/// A new version of a service or global job: another image, which may be broken, and random policies.
#[must_use]
pub fn release(rng: &mut Rng, spec: JobSpec) -> JobSpec {
    let mut one_of = |choices: &[&str]| pick(rng, choices, "").to_owned();
    let image = one_of(&["app:0", "app:1", "app:2", "app:3", "app:missing", "app:crash", "app:unready"]);
    let mut update = UpdateOptions {
        parallelism: one_of(&["", "1", "2", "50%"]),
        canary: one_of(&["", "", "", "1", "1", "100%"]),
        order: one_of(&["", "start-first"]),
        delay: one_of(&["", "", "1s"]),
        min_healthy: one_of(&["0s", "1s", "3s"]),
        healthy_deadline: "9s".to_owned(),
        progress_deadline: "20s".to_owned(),
        max_failure_ratio: one_of(&["", "", "0.3"]),
        on_failure: one_of(&["", "rollback", "rollback", "continue"]),
        ..UpdateOptions::default()
    };
    let migrate = MigrateOptions {
        parallelism: one_of(&["", "2"]),
        min_healthy: "1s".to_owned(),
        ..MigrateOptions::default()
    };
    update.auto_promote = !update.canary.is_empty() && rng.chance(0.5);
    let mut spec = lab::with_image(spec, &image);
    let mut options = JobOptions::default();
    let loss = NodeLossOptions::default();
    match rng.below(12) {
        0 | 1 => options.on_node_loss = Some(NodeLossOptions { single_instance: true, ..loss }),
        2 => options.on_node_loss = Some(NodeLossOptions { replace_after: "3s".to_owned(), ..loss }),
        3 => options.on_node_loss = Some(NodeLossOptions { on_return: "stop-newer".to_owned(), ..loss }),
        4 => options.depends_on.push(Dependency {
            job: SERVICES[2].to_owned(),
            condition: "healthy".to_owned(),
            ..Dependency::default()
        }),
        5 => {
            spec.volumes =
                [(Name::first(), Volume::Named { source: "data".to_owned(), options: Default::default() })]
                    .into()
        }
        _ => {}
    }
    let migrate = (!spec.kind.is_global()).then_some(migrate);
    JobSpec { job_options: JobOptions { update: Some(Box::new(update)), migrate, ..options }, ..spec }
}

fn place(rng: &mut Rng, spec: &mut JobSpec) -> Result<(), Invalid> {
    spec.placement.strategy = pick(rng, &[None, Some(Strategy::Spread), Some(Strategy::Binpack)], None);
    spec.placement.max_per_node = pick(rng, &[0, 0, 0, 1, 2], 0);
    let constraint = pick(
        rng,
        &["", "", "", "node.labels.zone == a", "node.labels.zone != a", "node.labels.zone == nowhere"],
        "",
    );
    if !constraint.is_empty() {
        spec.placement.constraints = vec![Constraint::parse("constraint", constraint)?];
    }
    if rng.chance(0.2) {
        let host = pick(rng, &[8080, 9090], 8080);
        spec.ports = [(
            Name::parse("port", "http")?,
            Port { container: 80, host: Some(host), udp: false, options: Default::default() },
        )]
        .into();
    }
    Ok(())
}
