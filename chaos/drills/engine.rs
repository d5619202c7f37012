//! Restarts, kills and freezes one host's Docker engine under a service, with and without live-restore.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use quorate_base::Clock;

use crate::check::Violation;
use crate::check::durations::millis;
use crate::harness::bed::engine::Socket;
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::Cluster;
use crate::harness::runtime::IMAGE;
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, until};
use crate::harness::workload::replicas::{self, JOB, REPLICAS, SERVE};
use crate::harness::workload::standing::Standing;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(120);
/// Pause between runs of `node ls`.
const INTERVAL: Duration = Duration::from_millis(200);
/// The agents give up on their engine sooner than by default.
const SETTINGS: &str = "\n[docker]\noutage_grace = \"10s\"\n";
/// Longer than that grace period.
const PAST_GRACE: Duration = Duration::from_secs(15);
/// What `node ls` says about a dead and a frozen engine.
const REASONS: [&str; 2] = ["the Docker engine is", "the docker runtime does not respond"];
/// The agents' hosts, and whether their engines have live-restore.
const HOSTS: [(&str, bool); 2] = [("n1", false), ("n2", true)];

/// Builds the cluster in the test bed, runs the drill and returns the violations.
///
/// # Errors
/// An outage is not reported, or the service does not return to full strength in time.
pub async fn drill(cluster: &mut Cluster, term: &Term) -> Result<Vec<Violation>> {
    let title = "Starting a manager, 2 agents with their engines, and the service";
    let cli =
        term.step(title, async |note| Ok((Box::pin(start(cluster, &note)).await?, String::new()))).await?;
    let mut violations = Vec::new();
    for signal in [Signal::SIGTERM, Signal::SIGKILL, Signal::SIGSTOP] {
        for (host, live_restore) in HOSTS {
            let affected = Box::pin(occupy(cluster, &cli, host)).await?;
            let restart = signal == Signal::SIGTERM;
            let api = cluster.managers[0].api.clone();
            let standing = Standing::look_in(cluster.engines(), &api, "").await?;
            let containers_survive = live_restore || signal == Signal::SIGSTOP;
            let standing = if containers_survive { standing } else { standing.without(host) };
            let title = format!(
                "{} the engine under {affected} replicas, {} live-restore",
                if restart { "Restart of".to_owned() } else { format!("{signal} to") },
                if live_restore { "with" } else { "without" }
            );
            term.step(&title, async |note| {
                cluster.bed()?.engine(host)?.process.signal(signal)?;
                let outage = if restart { String::new() } else { Box::pin(outage(&cli, host)).await? };
                let took = Box::pin(resume(cluster, &cli, host, signal, &note)).await?;
                Ok(((), format!("{outage}ps and the engines agree {} after its return", millis(took))))
            })
            .await?;
            let found = standing.violations(&api, "").await?;
            term.violations(&found);
            violations.extend(found);
        }
    }
    Ok(violations)
}

async fn start(cluster: &mut Cluster, note: &Note) -> Result<Cli> {
    let bed = cluster.configure_in_bed().await?;
    for (host, live_restore) in HOSTS {
        bed.add_engine(host, live_restore).await?;
    }
    for agent in &cluster.agents {
        fs::write(&agent.files.config, fs::read_to_string(&agent.files.config)? + SETTINGS)?;
    }
    cluster.start()?;
    cluster.ready(LIMIT, note).await?;
    let cli = cluster.cli();
    let job = replicas::job("v1", IMAGE, SERVE) + "reschedule: {delay: 1s, maxDelay: 1s}\n";
    cli.run(&["run", &cli.job_file(JOB, &job)?]).await?;
    Ok(cli)
}

/// Returns how many replicas the host runs. A slow restart of its engine may have moved them all away.
async fn occupy(cluster: &Cluster, cli: &Cli, host: &str) -> Result<usize> {
    let own: Vec<Socket> = cluster.engines().into_iter().filter(|engine| engine.host == host).collect();
    if replicas::containers(&own).await?.is_empty() {
        cli.run(&["scale", &format!("{JOB}=0")]).await?;
        cli.run(&["scale", &format!("{JOB}={REPLICAS}")]).await?;
    }
    let affected = replicas::containers(&own).await?.len();
    ensure!(affected > 0, "{host} runs no replica: the round would prove nothing");
    Ok(affected)
}

/// Waits until the outage is reported, and then past its grace period. The containers run on, and must be left alone.
async fn outage(cli: &Cli, host: &str) -> Result<String> {
    let clock = Clock::system();
    let start = clock.monotonic();
    let tasks = async || cli.run(&["ps", JOB, "--quiet"]).await;
    let before = tasks().await?;
    reported(cli, host, true).await?;
    let shown = clock.monotonic().since(start);
    clock.sleep(PAST_GRACE).await;
    ensure!(tasks().await? == before, "tasks that still ran were replaced");
    Ok(format!("in node ls after {}; ", millis(shown)))
}

/// Brings the engine back. Returns the time from then until the service is as it should be.
async fn resume(
    cluster: &mut Cluster,
    cli: &Cli,
    host: &str,
    signal: Signal,
    note: &Note,
) -> Result<Duration> {
    let engine = cluster.bed()?.engine(host)?;
    if signal == Signal::SIGSTOP {
        engine.process.signal(Signal::SIGCONT)?;
    } else {
        engine.process.ended(LIMIT).await?;
        engine.start().await?;
    }
    let clock = Clock::system();
    let start = clock.monotonic();
    reported(cli, host, false).await?;
    full_strength(cli, &cluster.engines(), note).await?;
    cluster.must_run()?;
    Ok(clock.monotonic().since(start))
}

/// Waits until the table of `node ls` does, or does not, report the host's engine as unavailable.
async fn reported(cli: &Cli, host: &str, down: bool) -> Result<()> {
    until(&format!("node ls to show the state of {host}'s engine"), LIMIT, async || {
        let table = cli.run(&["node", "ls"]).await?;
        if table.lines().any(|line| line.contains(host) && REASONS.iter().any(|reason| line.contains(reason)))
            == down
        {
            return Ok(Poll::Done(()));
        }
        Clock::system().sleep(INTERVAL).await;
        Ok(Poll::NotYet(table))
    })
    .await
}

async fn full_strength(cli: &Cli, engines: &[Socket], note: &Note) -> Result<()> {
    until("full strength", LIMIT, async || {
        Ok(replicas::settled(cli, engines, &[("v1", REPLICAS)]).await?.noted(note))
    })
    .await
}
