//! Forms an mTLS cluster in the test bed with the manual's commands, runs a drill on it, and searches it for a secret.

mod clients;
mod console;
mod marker;
mod recover;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;

use crate::check::Violation;
use crate::drills::secure::console::Console;
use crate::drills::{kill_leader, manual};
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::formation::Formation;
use crate::harness::cluster::{Cluster, secure};
use crate::harness::runtime::TaskRuntime;
use crate::harness::term::Term;
use crate::harness::workload::probe;
use crate::harness::workload::writers::Plan as WritePlan;

/// The page whose section with the first `cluster init` forms the cluster.
const MANUAL: &str = "docs/reference/machines.md";
/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(90);

/// What to run on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// The kill-leader drill.
    KillLeader,
    /// The recovery runbooks.
    Recover,
    /// curl, grpcurl, Python and the CLI, directly and through HAProxy and nginx.
    Clients,
}

/// Parameters of the drill.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Root of the source tree.
    pub root: PathBuf,
    /// What to run.
    pub scenario: Scenario,
    /// Number of leader kills.
    pub rounds: u32,
    /// Seed of the workload.
    pub seed: u64,
}

/// Builds the cluster in the test bed, runs the drill and returns the violations.
///
/// # Errors
/// A command of the manual fails, or the cluster does not recover in time.
pub async fn drill(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Vec<Violation>> {
    let admin = Box::pin(form(cluster, plan, term)).await?;
    if plan.scenario == Scenario::Recover {
        // Their machines will be lost, and the drill is about the tasks on the others.
        for manager in &cluster.managers {
            admin.run(&["node", "cordon", &manager.files.name]).await?;
        }
    }
    term.step("Giving a job a secret", async |_| Ok((Box::pin(marker::plant(&admin)).await?, String::new())))
        .await?;
    let writes =
        WritePlan { writers: 4, rest: Duration::from_millis(20), seed: plan.seed, task_every: 0, again: 0.3 };
    let on = TaskRuntime::Docker;
    let standing = 5;
    let mut violations = match plan.scenario {
        Scenario::KillLeader => {
            let plan = kill_leader::Plan {
                rounds: plan.rounds,
                writes,
                on,
                standing,
                probe_interval: probe::INTERVAL,
            };
            Box::pin(kill_leader::drill(cluster, &plan, term)).await?
        }
        Scenario::Recover => {
            let plan = super::recover::Plan { root: plan.root.clone(), on, standing, writes };
            Box::pin(recover::drill(cluster, &plan, term)).await?
        }
        Scenario::Clients => Box::pin(clients::drill(cluster, &plan.root, term)).await?,
    };
    let found = term
        .step("Searching for the secret", async |_| Box::pin(marker::search(cluster, &admin)).await)
        .await?;
    term.violations(&found);
    violations.extend(found);
    Ok(violations)
}

/// Returns the CLI on the first manager, which has the admin context.
async fn form(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Cli> {
    Box::pin(Formation::default().create_hosts(cluster, term)).await?;
    cluster.managers_are_nodes = true;
    let steps = manual::steps(&plan.root, MANUAL)?;
    let init = steps.iter().find(|step| step.command.starts_with("quorate cluster init"));
    let init = init.with_context(|| format!("{MANUAL} does not create a cluster"))?;
    let mut console = Console::default();
    for mut step in steps.iter().filter(|step| step.section == init.section).cloned() {
        if plan.scenario == Scenario::Clients && console::starts_node(&step) && step.host.starts_with('m') {
            step.command += &clients::manager_flags();
        }
        Box::pin(console.execute(cluster, &step, term)).await?;
    }
    let formed = (cluster.managers.len(), cluster.agents.len());
    ensure!(
        formed == (cluster.plan.managers, cluster.plan.agents),
        "{MANUAL} starts {formed:?} managers and agents"
    );
    let admin = cluster.bed()?.host(&init.host)?.cli();
    term.step("Waiting for all voters and nodes", async |note| {
        Ok((Box::pin(secure::authorize(cluster, &admin, &note)).await?, String::new()))
    })
    .await?;
    Ok(admin)
}
