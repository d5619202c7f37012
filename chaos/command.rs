//! The command line: maps each command to the demo, a drill or the benchmarks.

pub(crate) mod args;
mod drills;
pub(crate) mod outcome;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_chaos::drills::{control, engine};
use quorate_chaos::harness::cluster::{Cluster, Plan as ClusterPlan};
use quorate_chaos::harness::faults::queue;
use quorate_chaos::harness::runtime::choose;
use quorate_chaos::harness::system::{namespaces, scratch};
use quorate_chaos::harness::term::Term;
use quorate_chaos::harness::workload::writers::Plan as WritePlan;
use quorate_chaos::{bench, demo};

use crate::command::args::{BenchArgs, Cli, Command, DemoArgs};
use crate::command::outcome::{Verdict, finish, guarded, interrupted, verdict};

/// Runs the command.
pub(crate) fn execute(cli: Cli) -> Result<Verdict> {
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
            Box::pin(drills::run_faults(&quorate, faults.context("not a fault drill")?, args, &term)).await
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
        Command::KillLeader(args) => Box::pin(drills::run_kill_leader(&quorate, args, &term)).await,
        Command::KillAgents(args) => Box::pin(drills::run_kill_agents(&quorate, args, &term)).await,
        Command::Watch(args) => Box::pin(drills::run_watch(&quorate, args, &term)).await,
        Command::Overload(args) => Box::pin(drills::run_overload(&quorate, args, &term)).await,
        Command::Recover(args) => Box::pin(drills::run_recover(&quorate, root, args, &term)).await,
        Command::Deploy(args) => Box::pin(drills::run_deploy(&quorate, args, &term)).await,
        Command::Engine(args) => {
            Box::pin(drills::run_in_bed(&quorate, (1, 2), args, &term, engine::drill)).await
        }
        Command::Bed { script, bed } => {
            let drill = async |cluster: &mut Cluster, term: &Term| Box::pin(script.run(cluster, term)).await;
            Box::pin(drills::run_in_bed(&quorate, (script.managers, script.agents), bed, &term, drill)).await
        }
        Command::Compose(args) => Box::pin(drills::run_compose(&quorate, root, args, &term)).await,
        Command::Secure(args) => Box::pin(drills::run_secure(&quorate, root, args, &term)).await,
        Command::Foreign(args) => Box::pin(drills::run_foreign(&quorate, root, args, &term)).await,
        Command::Balance(args) => Box::pin(drills::run_balance(&quorate, root, args, &term)).await,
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
    let mut cluster = Cluster::configure(ClusterPlan {
        documented_ports: true,
        ..drills::three_by_three(&quorate, chosen.on)
    })?;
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
