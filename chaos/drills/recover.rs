//! Destroys a majority of the managers, then all of them, and executes the runbooks' commands.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::signal::Signal;
use tokio::process::Command;

use crate::check::Violation;
use crate::drills::manual;
use crate::harness::clients::cli::combined;
use crate::harness::cluster::Cluster;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::Term;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::run::{Run, check_history};
use crate::harness::workload::standing::{STANDING, Standing, watch_over_a_lease};
use crate::harness::workload::writers::{Plan as WritePlan, Writers};

/// The runbook for the loss of a majority.
pub(super) const QUORUM_LOST: &str = "docs/operate/quorum-lost.md";
/// The runbook for backup and restore.
pub(super) const RESTORE: &str = "docs/operate/restore.md";
/// The section of each runbook for clusters without TLS. The rest is for the [secure drill](super::secure).
pub(super) const PLAINTEXT: &str = "Plaintext clusters";
/// The data directory in the runbooks.
const DATA: &str = "/var/lib/quorate/manager";
/// The configuration file and the backup directory in the runbooks.
const CONFIG: &str = "/etc/quorate/manager.toml";
const BACKUPS: &str = "/backup";
/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(90);
/// Writes before the loss.
const WRITES: u64 = 200;

/// Parameters of the drill.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Root of the source tree.
    pub root: PathBuf,
    /// Runtime of the long-running tasks.
    pub on: TaskRuntime,
    /// Number of long-running tasks.
    pub standing: u32,
    /// How clients write before the loss.
    pub writes: WritePlan,
}

/// A runbook command and the machine it runs on.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Step {
    machine: usize,
    command: String,
}

/// Starts the cluster, runs the drill and returns the violations.
///
/// # Errors
/// A runbook command fails, or the cluster does not recover in time.
pub async fn drill(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Vec<Violation>> {
    let quorum_lost = steps(&plan.root, QUORUM_LOST)?;
    let restore = steps(&plan.root, RESTORE)?;
    let run = Run::begin(cluster)?;
    let standing = begin(cluster, plan, &run, term).await?;
    let kept = lose(cluster, &run, term).await?;
    let mut recovered = false;
    for step in &quorum_lost {
        // The third machine comes back with its old disk before anybody empties it.
        if step.machine == 2 && kept.exists() {
            returns(cluster, &kept, term).await?;
        }
        follow(cluster, step, recovered, term).await?;
        recovered |=
            step.command.starts_with("quorate cluster recover") && !step.command.contains("--dry-run");
    }
    ensure!(recovered, "{QUORUM_LOST} does not recover anything");
    let mut violations = judge(cluster, &run, &standing, term).await?;
    let mut restored = false;
    for step in &restore {
        if step.command.starts_with("quorate snapshot restore") {
            lose_all(cluster, &run, term).await?;
            restored = true;
        }
        follow(cluster, step, true, term).await?;
    }
    ensure!(restored, "{RESTORE} does not restore anything");
    violations.extend(judge(cluster, &run, &standing, term).await?);
    Ok(violations)
}

/// A cluster with tasks and acknowledged writes, all of which the first manager has.
pub(super) async fn begin(cluster: &mut Cluster, plan: &Plan, run: &Run, term: &Term) -> Result<Standing> {
    let title = format!("Starting a cluster with {} tasks on {}", plan.standing, plan.on.name());
    let standing = term
        .step(&title, async |note| {
            cluster.start()?;
            cluster.ready(LIMIT, &note).await?;
            let api = cluster.api(0)?;
            let spec = idle_service(STANDING, "standing", plan.on, plan.standing);
            let standing = Standing::start(cluster, &api, run, spec, LIMIT, &note).await?;
            Ok((standing, "all running".to_owned()))
        })
        .await?;
    term.step("Writing", async |note| {
        let leader = cluster.ready(LIMIT, &note).await?;
        let writers = Writers::start(&plan.writes, &cluster.apis(), &run.history, &run.ids, &run.group)?;
        cluster.caught_up(leader.index, leader.seen.applied + WRITES, LIMIT, &note).await?;
        writers.stop().await;
        let end = cluster.ready(LIMIT, &note).await?.seen.applied;
        cluster.caught_up(0, end, LIMIT, &note).await?;
        Ok(((), format!("m1 has everything up to revision {end}")))
    })
    .await?;
    Ok(standing)
}

/// Kills two managers at once and removes their data. Returns where the third manager's old data is kept.
async fn lose(cluster: &mut Cluster, run: &Run, term: &Term) -> Result<PathBuf> {
    term.step("Losing m2 and m3 with their disks", async |_| {
        for lost in &cluster.managers[1..] {
            lost.process.signal(Signal::SIGKILL)?;
        }
        for lost in &mut cluster.managers[1..] {
            lost.process.ended(LIMIT).await?;
            run.history.fault("destroy", &lost.files.name);
        }
        fs::remove_dir_all(&cluster.managers[1].files.data)?;
        let data = &cluster.managers[2].files.data;
        let kept = cluster.directory().join("old-disk-of-m3");
        fs::rename(data, &kept)?;
        Ok((kept, "m1 is left without a quorum".to_owned()))
    })
    .await
}

/// SIGKILL on all managers; no disk is left.
async fn lose_all(cluster: &mut Cluster, run: &Run, term: &Term) -> Result<()> {
    term.step("Losing all managers with their disks", async |_| {
        for index in 0..cluster.managers.len() {
            cluster.kill_manager(index).await?;
            fs::remove_dir_all(&cluster.managers[index].files.data)?;
        }
        run.history.fault("destroy", "all managers");
        Ok(((), "only the backup is left".to_owned()))
    })
    .await
}

/// Starts the third manager on its old data. It must detect the recovery and exit.
async fn returns(cluster: &mut Cluster, kept: &Path, term: &Term) -> Result<()> {
    term.step("m3 comes back with its old disk", async |_| {
        let old = &mut cluster.managers[2];
        fs::rename(kept, &old.files.data)?;
        for expected in ["was recovered without this manager, in epoch", "was recovered without it, in epoch"]
        {
            old.process.start()?;
            let ended = old.process.ended(LIMIT).await?;
            let text = old.process.log_tail(3);
            ensure!(!ended.success() && text.contains(expected), "it exited with {ended}:\n{text}");
        }
        Ok(((), "it exited, and refuses to start again".to_owned()))
    })
    .await
}

/// Executes one runbook command.
async fn follow(cluster: &mut Cluster, step: &Step, recovered: bool, term: &Term) -> Result<()> {
    let Step { machine, command } = step;
    term.command(&format!("m{}$ {command}", machine + 1));
    let manager = cluster.managers.get_mut(*machine).context("the runbook names an unknown machine")?;
    match command.as_str() {
        "systemctl stop quorate-manager" => manager.process.stop(LIMIT).await,
        "systemctl start quorate-manager" => manager.process.start().map(drop),
        "quorate cluster status" if recovered => {
            // The others join one by one.
            until("a cluster that tolerates a loss", LIMIT, async || {
                cluster.must_run()?;
                let (code, out) = shell(cluster, step).await?;
                let done = code == 0 && out.matches(" voter ").count() == cluster.managers.len();
                Ok(if done { Poll::Done(out) } else { Poll::NotYet(format!("status {code}:\n{out}")) })
            })
            .await
            .map(|out| out.lines().for_each(|line| term.quote(line)))
        }
        _ => {
            let (code, out) = shell(cluster, step).await?;
            out.lines().for_each(|line| term.quote(line));
            // Before the recovery it says that there is no quorum.
            let expected = if command == "quorate cluster status" { 9 } else { 0 };
            if code != expected {
                bail!("`{command}` exited with {code}, expected {expected}");
            }
            Ok(())
        }
    }
}

/// Runs a command in a shell, with the paths and the executable of this cluster: its exit code and all that it printed.
async fn shell(cluster: &Cluster, step: &Step) -> Result<(i32, String)> {
    let manager = &cluster.managers[step.machine];
    let quorate = cluster.plan.quorate.parent().context("the executable has no directory")?;
    let path = std::env::var("PATH").unwrap_or_default();
    let files = &manager.files;
    let here = [(DATA, files.data.as_path()), (CONFIG, &files.config), (BACKUPS, cluster.directory())];
    let command = here
        .iter()
        .fold(step.command.clone(), |command, (text, path)| command.replace(text, &path.to_string_lossy()));
    let output = Command::new("/bin/sh")
        .args(["-c", &command])
        .env("PATH", format!("{}:{path}", quorate.display()))
        .env("QUORATE_MANAGERS", cluster.addresses())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(LIMIT, output).await.context("the command timed out")??;
    Ok(combined(output))
}

/// Checks the tasks and the write history.
pub(super) async fn judge(
    cluster: &mut Cluster,
    run: &Run,
    standing: &Standing,
    term: &Term,
) -> Result<Vec<Violation>> {
    let mut violations = term
        .step("Watching the long-running tasks for longer than a lease", async |note| {
            cluster.ready(LIMIT, &note).await?;
            let api = cluster.api(0)?;
            let touched = watch_over_a_lease(cluster, &api, STANDING, standing, &note).await?;
            let text =
                if touched.is_empty() { "none was restarted, moved or lost" } else { "some were disrupted" };
            Ok((touched, text.to_owned()))
        })
        .await?;
    let found = term
        .step("Checking the history", async |_| {
            let (tally, found) = check_history(&cluster.api(0)?, run).await?;
            ensure!(tally.acknowledged > 0, "no write was acknowledged: the drill proves nothing");
            Ok((found, format!("checked {} acknowledged writes", tally.acknowledged)))
        })
        .await?;
    violations.extend(found);
    term.violations(&violations);
    Ok(violations)
}

/// The commands of a runbook for a plaintext cluster.
fn steps(root: &Path, runbook: &str) -> Result<Vec<Step>> {
    let step = |step: manual::Step| {
        let machine = ["m1", "m2", "m3"].iter().position(|name| *name == step.host);
        Ok(Step {
            machine: machine.with_context(|| format!("{runbook} names the host {}", step.host))?,
            command: step.command,
        })
    };
    manual::steps(root, runbook)?.into_iter().filter(|step| step.section == PLAINTEXT).map(step).collect()
}
