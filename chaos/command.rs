//! `chaos`: the demo, the drills and the benchmarks against real clusters.

mod args;

use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Parser as _;
use quorate_base::{Clock, RequestIds, Rng};
use quorate_chaos::check::Violation;
use quorate_chaos::cluster::{Cluster, Plan as ClusterPlan, scratch};
use quorate_chaos::demo::runtime::{Choice, choose};
use quorate_chaos::drills::faults::{self, Kind};
use quorate_chaos::drills::{
    balance, control, deploy, engine, foreign, kill_agents, kill_leader, overload, recover, secure, upgrade,
    watch,
};
use quorate_chaos::queue;
use quorate_chaos::term::Term;
use quorate_chaos::workload::{Plan as WritePlan, TaskRuntime};
use quorate_chaos::{all, bench, demo, drills, namespaces};
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{
    BalanceArgs, BedArgs, BenchArgs, Cli, Command, DemoArgs, DeployArgs, FaultArgs, ForeignArgs,
    KillAgentsArgs, KillLeaderArgs, OverloadArgs, RecoverArgs, SecureArgs, UpgradeArgs, WatchArgs,
};

/// How a command ended.
enum Verdict {
    Passed,
    Failed,
    Interrupted,
}

fn main() -> ExitCode {
    match begin(Cli::parse()) {
        Ok(Verdict::Passed) => ExitCode::SUCCESS,
        Ok(Verdict::Failed) => ExitCode::FAILURE,
        Ok(Verdict::Interrupted) => ExitCode::from(130),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn begin(cli: Cli) -> Result<Verdict> {
    if let Command::Queue(impairment) = cli.command {
        return queue::serve(impairment).map(|()| Verdict::Passed);
    }
    if matches!(cli.command, Command::HttpsLoad) {
        return bench::https_load::run().map(|()| Verdict::Passed);
    }
    if cli.command.needs_namespaces() {
        namespaces::enter()?;
    }
    // Single-threaded: the kernel kills child processes when the thread that started them exits.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start")?.block_on(run(cli))
}

async fn run(cli: Cli) -> Result<Verdict> {
    let term = Term::stdout();
    let swept = scratch::sweep_leftovers();
    if swept > 0 {
        term.say(&format!("cleaned up after {swept} killed runs"));
    }
    let quorate = cli.quorate.canonicalize().unwrap_or(cli.quorate);
    let root = cli.root.canonicalize().context("--root does not exist")?;
    let faults = cli.command.faults();
    match cli.command {
        Command::Pause(args)
        | Command::Partition(args)
        | Command::Weather(args)
        | Command::Disk(args)
        | Command::Clock(args) => {
            Box::pin(run_faults(quorate, faults.context("not a fault drill")?, args, &term)).await
        }
        Command::All(args) => {
            let seed = seed(args.seed);
            term.say(&format!("seed {seed}"));
            let plan = all::Plan { quorate, root, time: Duration::from_secs(60 * args.minutes), seed };
            let passed = all::run(&plan, &term, interrupted()).await?;
            Ok(if passed { Verdict::Passed } else { Verdict::Failed })
        }
        Command::Control(args) => {
            guarded(Box::pin(async {
                let violations = control::run(&quorate, args.rounds, &term).await?;
                violations.iter().take(20).for_each(|violation| term.cross(&violation.to_string()));
                Ok(verdict(&violations, &term))
            }))
            .await
        }
        Command::Queue(_) | Command::HttpsLoad => bail!("this command is internal"),
        Command::Demo(args) => run_demo(quorate, root, args, &term).await,
        Command::KillLeader(args) => Box::pin(run_kill_leader(quorate, args, &term)).await,
        Command::KillAgents(args) => Box::pin(run_kill_agents(quorate, args, &term)).await,
        Command::Watch(args) => Box::pin(run_watch(quorate, args, &term)).await,
        Command::Overload(args) => Box::pin(run_overload(quorate, args, &term)).await,
        Command::Recover(args) => Box::pin(run_recover(quorate, root, args, &term)).await,
        Command::Upgrade(args) => Box::pin(run_upgrade(quorate, args, &term)).await,
        Command::Deploy(args) => Box::pin(run_deploy(quorate, args, &term)).await,
        Command::Engine(args) => Box::pin(run_in_bed(quorate, (1, 2), args, &term, engine::drill)).await,
        Command::Bed { script, bed } => {
            let drill = async |cluster: &mut Cluster, term: &Term| Box::pin(script.run(cluster, term)).await;
            Box::pin(run_in_bed(quorate, (script.managers, script.agents), bed, &term, drill)).await
        }
        Command::Compose(args) => Box::pin(run_compose(quorate, root, args, &term)).await,
        Command::Secure(args) => Box::pin(run_secure(quorate, root, args, &term)).await,
        Command::Foreign(args) => Box::pin(run_foreign(quorate, root, args, &term)).await,
        Command::Balance(args) => Box::pin(run_balance(quorate, root, args, &term)).await,
        Command::Bench(args) => run_bench(quorate, args, &term).await,
    }
}

async fn run_bench(quorate: PathBuf, args: BenchArgs, term: &Term) -> Result<Verdict> {
    let plan = bench::Plan {
        quorate,
        rounds: args.rounds,
        replicas: args.replicas,
        agents: args.agents,
        clients: args.clients,
        span: Duration::from_secs(args.seconds),
        watchers: args.watchers,
        kills: args.kills,
        objects: args.objects,
        fleet: args.fleet,
        fleet_map: args.fleet_map,
        baseline: args.baseline,
        growth: args.growth,
        tasks: args.tasks,
        window: Duration::from_secs(args.window),
        busy: Duration::from_secs(args.busy),
        parts: args.parts,
    };
    guarded(Box::pin(async { bench::print(&plan, term).await.map(|()| Verdict::Passed) })).await
}

async fn run_demo(quorate: PathBuf, root: PathBuf, args: DemoArgs, term: &Term) -> Result<Verdict> {
    let chosen = choose(args.runtime).await?;
    let writes =
        WritePlan { writers: 4, rest: Duration::from_millis(25), seed: 1, task_every: 0, again: 0.0 };
    let mut cluster = Cluster::configure(three_by_three(quorate, chosen.on, true))?;
    let plan = demo::Plan { root, chosen, writes };
    let shown = guarded(Box::pin(async {
        let application = Box::pin(demo::show(&mut cluster, &plan, term)).await?;
        if args.exit {
            return Ok(Verdict::Passed);
        }
        demo::suggest(&cluster, &plan, application.as_deref(), term);
        interrupted().await.map(|()| Verdict::Passed)
    }))
    .await;
    finish(cluster, shown, args.keep, term).await
}

async fn run_kill_leader(quorate: PathBuf, args: KillLeaderArgs, term: &Term) -> Result<Verdict> {
    let chosen = choose(args.runtime).await?;
    let seed = seed(args.seed);
    let writes = WritePlan {
        writers: args.writers,
        rest: Duration::from_millis(args.rest),
        seed,
        task_every: 32,
        again: args.again,
    };
    let plan = kill_leader::Plan { rounds: args.rounds, writes, on: chosen.on, standing: args.standing };
    term.say(&format!(
        "Runtime: {} ({}) · seed {seed} · {} writers",
        chosen.on.name(),
        chosen.why,
        args.writers
    ));
    let mut cluster = Cluster::configure(three_by_three(quorate, chosen.on, false))?;
    term.say(&format!("Logs, history and data: {}", cluster.directory().display()));
    let drilled =
        guarded(Box::pin(async { Ok(verdict(&kill_leader::drill(&mut cluster, &plan, term).await?, term)) }))
            .await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_kill_agents(quorate: PathBuf, args: KillAgentsArgs, term: &Term) -> Result<Verdict> {
    let chosen = choose(args.runtime).await?;
    let seed = seed(args.seed);
    let rounds = args.rounds;
    let standing = args.standing;
    let faults = args.faults;
    let plan = kill_agents::Plan { rounds, on: chosen.on, standing, faults, seed };
    term.say(&format!("Runtime: {} ({}) · seed {seed}", chosen.on.name(), chosen.why));
    let mut cluster =
        Cluster::configure(ClusterPlan { proxied: true, ..three_by_three(quorate, chosen.on, false) })?;
    term.say(&format!("Logs, history and data: {}", cluster.directory().display()));
    let drilled = guarded(Box::pin(async {
        Ok(verdict(&Box::pin(kill_agents::drill(&mut cluster, &plan, term)).await?, term))
    }))
    .await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_watch(quorate: PathBuf, args: WatchArgs, term: &Term) -> Result<Verdict> {
    let seed = seed(args.seed);
    let rest = Duration::from_millis(20);
    let writes = WritePlan { writers: args.writers, rest, seed, task_every: 4, again: 0.3 };
    let plan = watch::Plan { rounds: args.rounds, watchers: args.watchers, writes };
    let mut cluster = Cluster::configure(three_by_three(quorate, TaskRuntime::Fake, false))?;
    term.say(&format!("seed {seed} · Logs, history and data: {}", cluster.directory().display()));
    let drilled =
        guarded(Box::pin(async { Ok(verdict(&watch::drill(&mut cluster, &plan, term).await?, term)) })).await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_overload(quorate: PathBuf, args: OverloadArgs, term: &Term) -> Result<Verdict> {
    let plan = overload::Plan { tasks_per_job: args.tasks_per_job, span: Duration::from_secs(args.seconds) };
    let runtimes = overload::RUNTIMES.to_vec();
    let mut cluster =
        Cluster::configure(ClusterPlan { runtimes, ..three_by_three(quorate, TaskRuntime::Process, false) })?;
    term.say(&format!("Logs and data: {}", cluster.directory().display()));
    let drilled =
        guarded(Box::pin(async { Ok(verdict(&overload::drill(&mut cluster, plan, term).await?, term)) }))
            .await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_recover(quorate: PathBuf, root: PathBuf, args: RecoverArgs, term: &Term) -> Result<Verdict> {
    let chosen = choose(args.runtime).await?;
    let writes =
        WritePlan { writers: 4, rest: Duration::from_millis(10), seed: 1, task_every: 0, again: 0.0 };
    let plan = recover::Plan { root, on: chosen.on, standing: args.standing, writes };
    term.say(&format!("Runtime: {} ({})", chosen.on.name(), chosen.why));
    // A long lease, so that slow manager starts on a busy machine do not mark nodes down.
    let lease = Duration::from_secs(15);
    let mut cluster = Cluster::configure(ClusterPlan { lease, ..three_by_three(quorate, chosen.on, false) })?;
    term.say(&format!("Logs, history and data: {}", cluster.directory().display()));
    let drilled =
        guarded(Box::pin(async { Ok(verdict(&recover::drill(&mut cluster, &plan, term).await?, term)) }))
            .await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_upgrade(quorate: PathBuf, args: UpgradeArgs, term: &Term) -> Result<Verdict> {
    let chosen = choose(Choice::Docker).await?;
    let old = args.from.canonicalize().with_context(|| format!("--from {}", args.from.display()))?;
    let seed = seed(args.seed);
    let writes = WritePlan { writers: 3, rest: Duration::from_millis(50), seed, task_every: 32, again: 0.3 };
    let plan = upgrade::Plan { new: quorate, writes };
    // Long enough for an agent to restart on a busy machine.
    let lease = Duration::from_secs(15);
    let mut cluster = Cluster::configure(ClusterPlan { lease, ..three_by_three(old, chosen.on, false) })?;
    term.say(&format!("seed {seed} · Logs, history and data: {}", cluster.directory().display()));
    let drilled =
        guarded(Box::pin(async { Ok(verdict(&upgrade::drill(&mut cluster, &plan, term).await?, term)) }))
            .await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_deploy(quorate: PathBuf, args: DeployArgs, term: &Term) -> Result<Verdict> {
    let seed = seed(args.seed);
    term.say(&format!("seed {seed}"));
    run_in_bed(quorate, (3, 3), args.bed, term, async |cluster, term| {
        Box::pin(deploy::drill(cluster, seed, term)).await
    })
    .await
}

async fn run_secure(quorate: PathBuf, root: PathBuf, args: SecureArgs, term: &Term) -> Result<Verdict> {
    let plan = secure::Plan { root, scenario: args.scenario, rounds: args.rounds, seed: seed(args.seed) };
    term.say(&format!("seed {}", plan.seed));
    run_in_bed(quorate, (3, 2), args.bed, term, async |cluster, term| {
        Box::pin(secure::drill(cluster, &plan, term)).await
    })
    .await
}

async fn run_compose(quorate: PathBuf, root: PathBuf, args: BedArgs, term: &Term) -> Result<Verdict> {
    run_in_bed(quorate, (3, 0), args, term, async |cluster, term| {
        Box::pin(drills::compose::drill(cluster, &root, term)).await
    })
    .await
}

/// Runs a drill that builds its cluster in the test bed.
async fn run_in_bed(
    quorate: PathBuf,
    (managers, agents): (usize, usize),
    args: BedArgs,
    term: &Term,
    drill: impl AsyncFnOnce(&mut Cluster, &Term) -> Result<Vec<Violation>>,
) -> Result<Verdict> {
    let on = choose(Choice::Docker).await?.on;
    // Long enough for a node to restart on a busy machine.
    let lease = Duration::from_secs(15);
    let mut cluster =
        Cluster::empty(ClusterPlan { managers, agents, lease, ..three_by_three(quorate, on, false) })?;
    term.say(&format!("Logs and data: {}", cluster.directory().display()));
    let drilled = guarded(Box::pin(async { Ok(verdict(&drill(&mut cluster, term).await?, term)) })).await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_foreign(quorate: PathBuf, root: PathBuf, args: ForeignArgs, term: &Term) -> Result<Verdict> {
    let plan = foreign::Plan { python: args.python, root };
    let mut cluster = Cluster::configure(three_by_three(quorate, TaskRuntime::Fake, false))?;
    term.say(&format!("Logs and data: {}", cluster.directory().display()));
    let drilled =
        guarded(Box::pin(async { Ok(verdict(&foreign::drill(&mut cluster, &plan, term).await?, term)) }))
            .await;
    finish(cluster, drilled, args.keep, term).await
}

async fn run_faults(quorate: PathBuf, kind: Kind, args: FaultArgs, term: &Term) -> Result<Verdict> {
    let plan = faults::Plan { kind, rounds: args.rounds, seed: seed(args.seed) };
    let (mut cluster, mut means) =
        faults::configure(three_by_three(quorate, TaskRuntime::Process, false), kind)?;
    term.say(&format!("seed {} · Logs, history and data: {}", plan.seed, cluster.directory().display()));
    let drilled = guarded(Box::pin(async {
        Ok(verdict(&faults::drill(&mut cluster, &mut means, &plan, term).await?, term))
    }))
    .await;
    finish(cluster, drilled, args.keep, term).await
}

/// The given seed, or a random one.
fn seed(given: Option<u64>) -> u64 {
    given.unwrap_or_else(|| Rng::from_entropy().below(1_000_000))
}

async fn run_balance(quorate: PathBuf, root: PathBuf, args: BalanceArgs, term: &Term) -> Result<Verdict> {
    let seed = seed(args.seed);
    let plan = balance::Plan { laps: args.laps, root, seed };
    let (mut cluster, mut balancers) =
        balance::configure(three_by_three(quorate, TaskRuntime::Fake, false), &plan)?;
    term.say(&format!("seed {seed} · Logs, history and data: {}", cluster.directory().display()));
    let drilled = guarded(Box::pin(async {
        Ok(verdict(&balance::drill(&mut cluster, &mut balancers, &plan, term).await?, term))
    }))
    .await;
    balancers.stop().await?;
    finish(cluster, drilled, args.keep, term).await
}

fn verdict(violations: &[Violation], term: &Term) -> Verdict {
    if violations.is_empty() {
        term.tick("all checks passed");
        return Verdict::Passed;
    }
    term.cross(&format!("{} violations", violations.len()));
    Verdict::Failed
}

fn three_by_three(quorate: PathBuf, on: TaskRuntime, documented_ports: bool) -> ClusterPlan {
    let runtimes = match on {
        TaskRuntime::Docker => vec!["docker", "process", "fake"],
        TaskRuntime::Process | TaskRuntime::Fake => vec!["process", "fake"],
    };
    ClusterPlan {
        quorate,
        managers: 3,
        agents: 3,
        runtimes,
        lease: Duration::from_secs(5),
        documented_ports,
        proxied: false,
    }
}

/// Runs `work` until it finishes or is interrupted.
async fn guarded(work: Pin<Box<dyn Future<Output = Result<Verdict>> + '_>>) -> Result<Verdict> {
    tokio::select! {
        ended = work => ended,
        asked = interrupted() => asked.map(|()| Verdict::Interrupted),
    }
}

async fn interrupted() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        asked = tokio::signal::ctrl_c() => asked.context("cannot install the Ctrl-C handler"),
        _ = terminate.recv() => Ok(()),
    }
}

/// Stops the cluster gracefully, whatever the result. Dropping it kills anything that remains.
async fn finish(mut cluster: Cluster, ended: Result<Verdict>, keep: bool, term: &Term) -> Result<Verdict> {
    let passed = matches!(ended, Ok(Verdict::Passed | Verdict::Interrupted));
    if keep || !passed {
        cluster.keep_directory();
        term.say(&format!("\nLogs, history and data are kept in {}", cluster.directory().display()));
    }
    term.heading("Clean up");
    let ids = RequestIds::new(Clock::system(), Rng::from_entropy());
    let stopped = term
        .step("Stopping the cluster", async |note| {
            if let Ok(leader) = cluster.agreed_leader().await
                && let Some(api) = cluster.apis().get(leader.index)
            {
                drills::delete_all(api, &ids, Duration::from_secs(30), &note).await?;
            }
            note.set("stopping the processes");
            cluster.stop().await?;
            Ok(((), "all tasks and processes stopped".to_owned()))
        })
        .await;
    let ended = ended?;
    stopped?;
    Ok(ended)
}
