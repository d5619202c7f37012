//! The recovery runbooks on an mTLS cluster, whose lost managers also lose their keys and certificates.

use std::fs;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;

use super::LIMIT;
use super::console::Console;
use crate::check::Violation;
use crate::drills::manual::{self, Step};
use crate::drills::recover::{PLAINTEXT, Plan, QUORUM_LOST, RESTORE, begin, judge};
use crate::harness::cluster::Cluster;
use crate::harness::term::Term;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::run::Run;

pub(super) async fn drill(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Vec<Violation>> {
    let run = Run::begin(cluster)?;
    let mut console = Console::default();
    let standing = begin(cluster, plan, &run, term).await?;
    cluster.kill_manager(2).await?;
    destroy(cluster, &["m2"], &run, term).await?;
    let mut returned = false;
    for (number, step) in steps(plan, QUORUM_LOST)?.iter().enumerate() {
        if step.host == "m3" && !returned {
            returns(cluster, term).await?;
            returned = true;
        }
        if number == 0 {
            confirm_loss(cluster, step).await?;
        } else {
            Box::pin(console.execute(cluster, step, term)).await?;
        }
    }
    let mut violations = judge(cluster, &run, &standing, term).await?;
    let mut restored = false;
    for step in &steps(plan, RESTORE)? {
        if step.command.starts_with("quorate snapshot restore") {
            destroy(cluster, &["m1", "m2", "m3"], &run, term).await?;
            restored = true;
        }
        Box::pin(console.execute(cluster, step, term)).await?;
    }
    ensure!(restored, "{RESTORE} does not restore anything");
    violations.extend(judge(cluster, &run, &standing, term).await?);
    Ok(violations)
}

fn steps(plan: &Plan, runbook: &str) -> Result<Vec<Step>> {
    Ok(manual::steps(&plan.root, runbook)?.into_iter().filter(|step| step.section != PLAINTEXT).collect())
}

/// The runbook's first command must report the loss.
async fn confirm_loss(cluster: &mut Cluster, step: &Step) -> Result<()> {
    let cli = cluster.bed()?.host(&step.host)?.cli();
    until(&format!("`{}` to report no quorum", step.command), LIMIT, async || {
        let (code, printed) = cli.shell(&step.command).await?;
        Ok(if code == 9 && printed.contains("no quorum") { Poll::Done(()) } else { Poll::NotYet(printed) })
    })
    .await
}

/// Starts m3 on its old data. It must detect the recovery and exit.
async fn returns(cluster: &mut Cluster, term: &Term) -> Result<()> {
    let process = cluster.process("m3")?;
    process.start()?;
    let status = process.ended(LIMIT).await?;
    let log = process.log_tail(10);
    ensure!(!status.success() && log.contains("was recovered without"), "m3 exited with {status}:\n{log}");
    term.tick("m3 came back with its old disk, detected the recovery and exited");
    Ok(())
}

/// Kills nodes at once and removes all that Quorate wrote on their hosts, contexts included.
async fn destroy(cluster: &mut Cluster, hosts: &[&str], run: &Run, term: &Term) -> Result<()> {
    for host in hosts {
        cluster.process(host)?.signal(Signal::SIGKILL)?;
    }
    for name in hosts {
        cluster.process(name)?.ended(LIMIT).await?;
        let host = cluster.bed()?.host(name)?;
        let paths = ["/var/lib/quorate", "/root/.config"].map(|path| host.path(path));
        paths.iter().filter(|path| path.exists()).try_for_each(fs::remove_dir_all)?;
        run.history.fault("destroy", name);
    }
    term.tick(&format!("Lost {} with their disks", hosts.join(", ")));
    Ok(())
}
