//! Turns each drill's arguments into its plan and its cluster, and runs it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use quorate_base::Rng;
use quorate_chaos::check::Violation;
use quorate_chaos::drills::faults::{self, Kind};
use quorate_chaos::drills::{
    balance, compose, deploy, foreign, kill_agents, kill_leader, mixed, overload, recover, secure, watch,
};
use quorate_chaos::harness::cluster::{Cluster, Plan as ClusterPlan};
use quorate_chaos::harness::runtime::{Choice, TaskRuntime, choose};
use quorate_chaos::harness::term::Term;
use quorate_chaos::harness::workload::probe;
use quorate_chaos::harness::workload::writers::Plan as WritePlan;

use crate::command::args::{
    BalanceArgs, BedArgs, DeployArgs, FaultArgs, ForeignArgs, KillAgentsArgs, KillLeaderArgs, OverloadArgs,
    RecoverArgs, SecureArgs, WatchArgs,
};
use crate::command::outcome::{Verdict, finish, guarded, supervise, verdict};

pub(super) async fn run_kill_leader(quorate: &Path, args: KillLeaderArgs, term: &Term) -> Result<Verdict> {
    let chosen = choose(args.runtime).await?;
    let seed = seed(args.seed);
    let writes = WritePlan {
        writers: args.writers,
        rest: Duration::from_millis(args.rest),
        seed,
        task_every: 32,
        again: args.again,
    };
    let plan = kill_leader::Plan {
        rounds: args.rounds,
        writes,
        on: chosen.on,
        standing: args.standing,
        probe_interval: args.probe_interval.map_or(probe::INTERVAL, Duration::from_millis),
    };
    term.say(&format!(
        "Runtime: {} ({}) · seed {seed} · {} writers",
        chosen.on.name(),
        chosen.why,
        args.writers
    ));
    let nodes = ClusterPlan { lease: Duration::from_secs(args.lease), ..three_by_three(quorate, chosen.on) };
    let cluster = if args.mixed_with.is_some() { Cluster::empty(nodes) } else { Cluster::configure(nodes) }?;
    term.say(&format!("Logs, history and data: {}", cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| match &args.mixed_with {
        Some(other) => Box::pin(mixed::drill(cluster, other, &plan, term)).await,
        None => Box::pin(kill_leader::drill(cluster, &plan, term)).await,
    })
    .await
}

pub(super) async fn run_kill_agents(quorate: &Path, args: KillAgentsArgs, term: &Term) -> Result<Verdict> {
    let chosen = choose(args.runtime).await?;
    let seed = seed(args.seed);
    let rounds = args.rounds;
    let standing = args.standing;
    let faults = args.faults;
    let plan = kill_agents::Plan { rounds, on: chosen.on, standing, faults, seed };
    term.say(&format!("Runtime: {} ({}) · seed {seed}", chosen.on.name(), chosen.why));
    let cluster = Cluster::configure(ClusterPlan { proxied: true, ..three_by_three(quorate, chosen.on) })?;
    term.say(&format!("Logs, history and data: {}", cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| {
        Box::pin(kill_agents::drill(cluster, &plan, term)).await
    })
    .await
}

pub(super) async fn run_watch(quorate: &Path, args: WatchArgs, term: &Term) -> Result<Verdict> {
    let seed = seed(args.seed);
    let rest = Duration::from_millis(20);
    let writes = WritePlan { writers: args.writers, rest, seed, task_every: 4, again: 0.3 };
    let plan = watch::Plan { rounds: args.rounds, watchers: args.watchers, writes };
    let cluster = Cluster::configure(three_by_three(quorate, TaskRuntime::Fake))?;
    term.say(&format!("seed {seed} · Logs, history and data: {}", cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| Box::pin(watch::drill(cluster, &plan, term)).await)
        .await
}

pub(super) async fn run_overload(quorate: &Path, args: OverloadArgs, term: &Term) -> Result<Verdict> {
    let plan = overload::Plan { tasks_per_job: args.tasks_per_job, span: Duration::from_secs(args.seconds) };
    let runtimes = overload::RUNTIMES.to_vec();
    let cluster =
        Cluster::configure(ClusterPlan { runtimes, ..three_by_three(quorate, TaskRuntime::Process) })?;
    term.say(&format!("Logs and data: {}", cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| Box::pin(overload::drill(cluster, plan, term)).await)
        .await
}

pub(super) async fn run_recover(
    quorate: &Path,
    root: PathBuf,
    args: RecoverArgs,
    term: &Term,
) -> Result<Verdict> {
    let chosen = choose(args.runtime).await?;
    let writes =
        WritePlan { writers: 4, rest: Duration::from_millis(10), seed: 1, task_every: 0, again: 0.0 };
    let plan = recover::Plan { root, on: chosen.on, standing: args.standing, writes };
    term.say(&format!("Runtime: {} ({})", chosen.on.name(), chosen.why));
    // A long lease, so that slow manager starts on a busy machine do not mark nodes down.
    let lease = Duration::from_secs(15);
    let cluster = Cluster::configure(ClusterPlan { lease, ..three_by_three(quorate, chosen.on) })?;
    term.say(&format!("Logs, history and data: {}", cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| Box::pin(recover::drill(cluster, &plan, term)).await)
        .await
}

pub(super) async fn run_deploy(quorate: &Path, args: DeployArgs, term: &Term) -> Result<Verdict> {
    let seed = seed(args.seed);
    term.say(&format!("seed {seed}"));
    run_in_bed(quorate, (3, 3), args.bed, term, async |cluster, term| {
        Box::pin(deploy::drill(cluster, seed, term)).await
    })
    .await
}

pub(super) async fn run_secure(
    quorate: &Path,
    root: PathBuf,
    args: SecureArgs,
    term: &Term,
) -> Result<Verdict> {
    let plan = secure::Plan { root, scenario: args.scenario, rounds: args.rounds, seed: seed(args.seed) };
    term.say(&format!("seed {}", plan.seed));
    run_in_bed(quorate, (3, 2), args.bed, term, async |cluster, term| {
        Box::pin(secure::drill(cluster, &plan, term)).await
    })
    .await
}

pub(super) async fn run_compose(
    quorate: &Path,
    root: PathBuf,
    args: BedArgs,
    term: &Term,
) -> Result<Verdict> {
    run_in_bed(quorate, (3, 0), args, term, async |cluster, term| {
        Box::pin(compose::drill(cluster, &root, term)).await
    })
    .await
}

/// Runs a drill that builds its cluster in the test bed.
pub(super) async fn run_in_bed(
    quorate: &Path,
    (managers, agents): (usize, usize),
    args: BedArgs,
    term: &Term,
    drill: impl AsyncFnOnce(&mut Cluster, &Term) -> Result<Vec<Violation>>,
) -> Result<Verdict> {
    let on = choose(Choice::Docker).await?.on;
    // Long enough for a node to restart on a busy machine.
    let lease = Duration::from_secs(15);
    let cluster = Cluster::empty(ClusterPlan { managers, agents, lease, ..three_by_three(quorate, on) })?;
    term.say(&format!("Logs and data: {}", cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| drill(cluster, term).await).await
}

pub(super) async fn run_foreign(
    quorate: &Path,
    root: PathBuf,
    args: ForeignArgs,
    term: &Term,
) -> Result<Verdict> {
    let plan = foreign::Plan { python: args.python, root };
    let cluster = Cluster::configure(three_by_three(quorate, TaskRuntime::Fake))?;
    term.say(&format!("Logs and data: {}", cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| Box::pin(foreign::drill(cluster, &plan, term)).await)
        .await
}

pub(super) async fn run_faults(quorate: &Path, kind: Kind, args: FaultArgs, term: &Term) -> Result<Verdict> {
    let plan = faults::Plan { kind, rounds: args.rounds, seed: seed(args.seed) };
    let (cluster, mut means) = faults::configure(three_by_three(quorate, TaskRuntime::Process), kind)?;
    term.say(&format!("seed {} · Logs, history and data: {}", plan.seed, cluster.directory().display()));
    supervise(cluster, args.keep, term, async |cluster| {
        Box::pin(faults::drill(cluster, &mut means, &plan, term)).await
    })
    .await
}

pub(super) async fn run_balance(
    quorate: &Path,
    root: PathBuf,
    args: BalanceArgs,
    term: &Term,
) -> Result<Verdict> {
    let seed = seed(args.seed);
    let plan = balance::Plan { laps: args.laps, root, seed };
    let (mut cluster, mut balancers) = balance::configure(three_by_three(quorate, TaskRuntime::Fake), &plan)?;
    term.say(&format!("seed {seed} · Logs, history and data: {}", cluster.directory().display()));
    let drilled = guarded(Box::pin(async {
        Ok(verdict(&balance::drill(&mut cluster, &mut balancers, &plan, term).await?, term))
    }))
    .await;
    balancers.stop().await?;
    finish(cluster, drilled, args.keep, term).await
}

/// The given seed, or a random one.
fn seed(given: Option<u64>) -> u64 {
    given.unwrap_or_else(|| Rng::from_entropy().below(1_000_000))
}

/// Three managers and three agents that can run tasks on `on`.
pub(super) fn three_by_three(quorate: &Path, on: TaskRuntime) -> ClusterPlan {
    let runtimes: &[&'static str] = match on {
        TaskRuntime::Docker => &["docker", "process", "fake"],
        TaskRuntime::Process | TaskRuntime::Fake => &["process", "fake"],
    };
    ClusterPlan::new(quorate, 3, 3, runtimes)
}
