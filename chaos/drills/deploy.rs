//! Takes an HTTP service through good and bad updates and a drain, killing the leader during each.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_base::{Clock, Rng};

use crate::check::{Violation, availability};
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::Cluster;
use crate::harness::runtime::IMAGE;
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, retry, until};
use crate::harness::workload::replicas::{self, JOB, REPLICAS, SERVE};

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(60);
const PARALLELISM: usize = 2;
/// The exit code of `run` after a rollback.
const ROLLED_BACK: i32 = 4;
const RUN: &[&str] = &["run", "web.yaml"];

/// One command of an operator.
struct Change {
    title: &'static str,
    /// The job file from now on.
    job: Option<String>,
    command: &'static [&'static str],
    exit_code: i32,
    /// The fewest replicas that must respond at any time.
    budget: usize,
    /// The leader is killed within this time after the first new task or preparation. The change cannot finish sooner.
    kill_within: Duration,
    /// The replicas of each version afterwards.
    result: &'static [(&'static str, usize)],
}

fn job(version: &str, image: &str, serve: &str, update: &str) -> String {
    format!(
        "{}update: {{parallelism: {PARALLELISM}, onFailure: rollback, {update}}}\nmigrate: {{minHealthy: 2s}}\n",
        replicas::job(version, image, serve)
    )
}

fn changes() -> [Change; 7] {
    let stop_first = |title, seconds, exit_code, job| Change {
        title,
        job: Some(job),
        command: RUN,
        exit_code,
        budget: REPLICAS - PARALLELISM,
        kill_within: Duration::from_secs(seconds),
        result: &[("v2", REPLICAS)],
    };
    let start_first = |title, seconds, command: &'static [&'static str]| Change {
        title,
        job: None,
        command,
        exit_code: 0,
        budget: REPLICAS,
        kill_within: Duration::from_secs(seconds),
        result: &[("v3", REPLICAS)],
    };
    let quick = "minHealthy: 2s";
    let impatient = "minHealthy: 2s, healthyDeadline: 8s";
    let crash = "httpd -p 8080 -h /www; sleep 3; exit 1";
    let unready = "exec httpd -f -p 8080 -h /tmp";
    [
        stop_first("A good update", 8, 0, job("v2", IMAGE, SERVE, quick)),
        // No registry listens on the hosts' loopback addresses.
        stop_first(
            "A missing image",
            0,
            ROLLED_BACK,
            job("missing", "127.0.0.1:5000/missing:1", SERVE, impatient),
        ),
        stop_first("A late crash", 5, ROLLED_BACK, job("crash", IMAGE, crash, "minHealthy: 10s")),
        // Its probes fail it long before the deadline.
        stop_first(
            "A version that is never ready",
            3,
            ROLLED_BACK,
            job("unready", IMAGE, unready, impatient),
        ),
        Change {
            job: Some(job("v3", IMAGE, SERVE, "minHealthy: 2s, canary: 1, order: start-first")),
            result: &[("v2", REPLICAS), ("v3", 1)],
            ..start_first("A canary", 2, RUN)
        },
        start_first("Its promotion, start-first", 8, &["deployment", "promote", JOB]),
        start_first("A drain", 2, &["node", "drain", "n1"]),
    ]
}

/// Builds the cluster in the test bed, runs the drill and returns the violations.
///
/// # Errors
/// A command has the wrong result, or the service does not reach the expected state in time.
pub async fn drill(cluster: &mut Cluster, seed: u64, term: &Term) -> Result<Vec<Violation>> {
    // The default. A new leader waits for one lease before it takes the next step.
    cluster.plan.lease = Duration::from_secs(5);
    let cli = term
        .step("Starting 3 managers, 3 agents with their engines, and the service", async |note| {
            let bed = cluster.configure_in_bed().await?;
            for host in ["n1", "n2", "n3"] {
                bed.add_engine(host, false).await?;
            }
            cluster.start()?;
            cluster.ready(LIMIT, &note).await?;
            let cli = cluster.cli();
            cli.job_file(JOB, &job("v1", IMAGE, SERVE, "minHealthy: 0s"))?;
            cli.run(RUN).await?;
            Ok((cli, String::new()))
        })
        .await?;
    let engines = cluster.engines();
    let mut rng = Rng::seeded(seed);
    let mut violations = Vec::new();
    for change in changes() {
        let delay = change.kill_within * u32::try_from(rng.below(1_000))? / 1_000;
        let mut samples = Vec::new();
        let printed = term
            .step(change.title, async |note| {
                let printed = tokio::select! {
                    biased;
                    error = replicas::count(&engines, &mut samples) => Err(error),
                    printed = Box::pin(apply(cluster, &cli, &change, delay, &note)) => printed,
                }?;
                Ok((printed, format!("budget {}; {}", change.budget, availability::summary(&samples))))
            })
            .await;
        let found = availability::check(&samples, change.budget);
        term.violations(&found);
        violations.extend(found);
        term.command(&format!("quorate {}", change.command.join(" ")));
        printed?.lines().filter(|line| !line.contains(" running=")).for_each(|line| term.quote(line));
    }
    let left = cluster.bed()?.engine("n1")?.socket.containers().await?;
    ensure!(left.is_empty(), "the drained node still runs {left:?}");
    Ok(violations)
}

/// Runs the change's command across a leader kill, checks the result and returns what the command printed.
async fn apply(
    cluster: &mut Cluster,
    cli: &Cli,
    change: &Change,
    delay: Duration,
    note: &Note,
) -> Result<String> {
    if let Some(job) = &change.job {
        cli.job_file(JOB, job)?;
    }
    let leader = cluster.ready(LIMIT, note).await?.index;
    let api = cluster.managers[leader].api.clone();
    let tasks = async || retry("the tasks", LIMIT, async || api.all_tasks("").await).await;
    let before = tasks().await?;
    let killed = Cell::new(false);
    let command = async {
        let (code, printed) = cli.attempt(change.command).await?;
        ensure!(code == change.exit_code, "exit code {code}, expected {}:\n{printed}", change.exit_code);
        ensure!(killed.get(), "the command returned before the leader was killed:\n{printed}");
        anyhow::Ok(printed)
    };
    let fault = async {
        until("the first new task or preparation", LIMIT, async || {
            let tasks = tasks().await?;
            let has_new_task = tasks.iter().any(|task| before.iter().all(|old| old.id != task.id));
            // An update to a missing image never gets as far as a task.
            let job = retry("the job", LIMIT, async || api.job("default", JOB).await).await?;
            let is_preparing = job.deployment.is_some_and(|latest| latest.reason.starts_with("preparing"));
            Ok(if has_new_task || is_preparing {
                Poll::Done(())
            } else {
                Poll::NotYet("there is none".to_owned())
            })
        })
        .await?;
        Clock::system().sleep(delay).await;
        let leader = cluster.ready(LIMIT, note).await?.index;
        killed.set(true);
        cluster.kill_manager(leader).await?;
        cluster.ready(LIMIT, note).await?;
        note.set("the leader was killed and replaced");
        cluster.start_manager(leader)
    };
    let (printed, _) = tokio::try_join!(command, fault)?;
    let engines = cluster.engines();
    until(&format!("the replicas to be {:?}", change.result), LIMIT, async || {
        Ok(replicas::settled(cli, &engines, change.result).await?.noted(note))
    })
    .await?;
    if change.exit_code == ROLLED_BACK {
        let status = cli.json(&["deployment", "status", JOB]).await?;
        let latest = &status["deployment"];
        let rolled_back =
            latest["status"] == "DEPLOYMENT_STATUS_SUCCESSFUL" && !latest["rollbackOf"].is_null();
        ensure!(rolled_back, "the latest deployment is not a finished rollback: {latest}");
    }
    Ok(printed)
}
