//! Rolling upgrade from release 0.1.0 to this build, under writes.
//!
//! The order is m1, n1, m2, m3, n2. Agent n1 goes early so that a new agent meets mixed managers; n3 stays on the release.

mod jobs;
mod new_field;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::check::Violation;
use crate::harness::clients::api::Api;
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::Cluster;
use crate::harness::system::process::Process;
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, retry, until};
use crate::harness::workload::run::{Run, check_history};
use crate::harness::workload::standing::{STANDING, Standing, watch_over_a_lease};
use crate::harness::workload::writers::{Plan as WritePlan, Writers};

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(90);
/// Log entries that each combination of versions must commit before digests are compared.
const ENTRIES: u64 = 50;

/// Parameters of the drill. The cluster's own executable is the release.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The executable to upgrade to.
    pub new: PathBuf,
    /// The write load during the upgrade.
    pub writes: WritePlan,
}

struct Upgrade<'a> {
    cluster: &'a mut Cluster,
    term: &'a Term,
    run: Run,
    old: Cli,
    new: Cli,
    /// The first manager's API, for reads.
    api: Api,
}

/// Runs the drill on three managers and three agents that have not been started, and returns the violations.
///
/// # Errors
/// A compatibility check fails, or a wait times out.
pub async fn drill(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Vec<Violation>> {
    let old = cluster.cli(&cluster.plan.quorate).await?;
    let new = cluster.cli(&plan.new).await?;
    ensure!(old.version != new.version, "both executables are version {}", old.version);
    let run = Run::begin(cluster)?;
    let apis = cluster.apis();
    let api = cluster.api(0)?;
    let mut upgrade = Upgrade { cluster, term, run: run.clone(), old, new, api };

    let standing = upgrade.start().await?;
    let writers = Writers::start(&plan.writes, &apis, &run.history, &run.ids, &run.group)?;
    Box::pin(upgrade.roll()).await?;
    Box::pin(upgrade.check_upgraded()).await?;
    writers.stop().await;
    let violations = upgrade.violations(&standing).await?;
    term.violations(&violations);
    Ok(violations)
}

impl Upgrade<'_> {
    async fn start(&mut self) -> Result<Standing> {
        let title = format!("Starting a cluster of version {}", self.old.version);
        let work = async |note| {
            self.cluster.start()?;
            self.cluster.ready(LIMIT, &note).await?;
            jobs::start_standing(&self.old).await?;
            let standing = Standing::look(&self.api, STANDING).await?;
            ensure!(standing.instances.len() == 6, "expected six running tasks: {standing:?}");
            Ok((standing, "each agent runs a container and a process".to_owned()))
        };
        self.term.step(&title, work).await
    }

    async fn roll(&mut self) -> Result<()> {
        self.upgrade_manager(0).await?;
        self.upgrade_agent(0).await?;
        for leader in [2, 0] {
            self.check_mixed(leader, 1).await?;
        }
        self.upgrade_manager(1).await?;
        // Ends under m3, so that the last manager is upgraded while it leads.
        for leader in [1, 2] {
            self.check_mixed(leader, 2).await?;
        }
        self.upgrade_manager(2).await?;
        self.upgrade_agent(1).await
    }

    async fn upgrade_manager(&mut self, index: usize) -> Result<()> {
        let name = self.cluster.managers[index].files.name.clone();
        let work = async |note| {
            let applied = self.cluster.ready(LIMIT, &note).await?.seen.applied;
            self.run.history.fault("upgrade", &name);
            restart_as(&mut self.cluster.managers[index].process, &self.new.path).await?;
            let status = self.cluster.caught_up(index, applied + ENTRIES, LIMIT, &note).await?;
            self.cluster.ready(LIMIT, &note).await?;
            Ok(((), format!("caught up at revision {}", status.applied)))
        };
        self.term.step(&format!("Upgrading manager {name}"), work).await
    }

    async fn upgrade_agent(&mut self, index: usize) -> Result<()> {
        let name = self.cluster.agents[index].files.name.clone();
        let work = async |_| {
            self.run.history.fault("upgrade", &name);
            restart_as(&mut self.cluster.agents[index].process, &self.new.path).await?;
            until("the agent to register", LIMIT, async || {
                self.cluster.must_run()?;
                let nodes = retry("the nodes", LIMIT, async || self.api.nodes().await).await?;
                let node = nodes.into_iter().find(|node| node.name == name);
                let version = node.context("the node is gone")?.agent_version;
                let summary = format!("it reports version {version}");
                Ok(if version == self.new.version {
                    Poll::Done(((), summary))
                } else {
                    Poll::NotYet(summary)
                })
            })
            .await
        };
        self.term.step(&format!("Upgrading agent {name}"), work).await
    }

    /// Checks the cluster under manager `leader` while only the first `upgraded` managers are new.
    async fn check_mixed(&mut self, leader: usize, upgraded: usize) -> Result<()> {
        let term = self.term;
        let apis = self.cluster.apis();
        let (new, old) = apis.split_at(upgraded);
        let name = &apis[leader].name;
        let age = if leader < upgraded { "new" } else { "old" };
        term.step(&format!("{upgraded} of 3 managers upgraded, {age} leader {name}"), async |note| {
            // A failed check ends the drill. The checks are only repeated if an election changed the leader meanwhile.
            until(&format!("{name} to lead during the checks"), LIMIT, async || {
                if self.cluster.ready(LIMIT, &note).await?.index != leader {
                    self.old.run(&["cluster", "transfer-leader", name]).await?;
                }
                // A task on every node shows that old and new agents have registered with this leader.
                jobs::run_everywhere(&self.new, &format!("mixed-{upgraded}-{name}")).await?;
                new_field::check_refused(&self.new, new, old, &self.run).await?;
                jobs::check_unchanged(&self.new).await?;
                let digests = self.verify_digests(&note).await?;
                let next = self.next_step().await?;
                Ok(if self.cluster.ready(LIMIT, &note).await?.index == leader {
                    ensure!(next == old[0].name, "upgrade-plan names {next} instead of {}", old[0].name);
                    Poll::Done(((), format!("a new field is refused, {digests}")))
                } else {
                    Poll::NotYet("it lost the leadership".to_owned())
                })
            })
            .await
        })
        .await
    }

    async fn check_upgraded(&mut self) -> Result<()> {
        let term = self.term;
        let next = self.next_step().await?;
        ensure!(next == "n3", "upgrade-plan names {next} instead of the last old agent");
        term.step("Running a job with a new field", async |_| {
            new_field::check_runs_on(&self.new, &self.api, ["n1", "n2"]).await?;
            Ok(((), "it runs on n1 and n2 only, and docker inspect shows the field".to_owned()))
        })
        .await?;
        term.step("Pinning such a job to the old agent", async |_| {
            let reason = new_field::check_pending_on(&self.new, &self.api, "n3").await?;
            Ok(((), format!("pending: {reason}")))
        })
        .await?;
        term.step("Using the old CLI and the old agent", async |_| {
            jobs::check_commands(&self.old, &self.api, "n3").await?;
            Ok(((), "run, scale, ps, logs and cluster status work".to_owned()))
        })
        .await?;
        term.step("Applying the original job files again", async |_| {
            jobs::check_unchanged(&self.new).await?;
            jobs::check_unchanged(&self.old).await?;
            Ok(((), "unchanged with both CLIs".to_owned()))
        })
        .await?;
        term.step("Comparing the managers", async |note| Ok(((), self.verify_digests(&note).await?))).await
    }

    /// The member that `cluster upgrade-plan` names, once a step is safe.
    async fn next_step(&self) -> Result<String> {
        until("a safe upgrade step", LIMIT, async || {
            Ok(match self.new.json(&["cluster", "upgrade-plan"]).await {
                Ok(plan) => Poll::Done(plan["member"]["name"].as_str().unwrap_or_default().to_owned()),
                Err(error) => Poll::NotYet(error.to_string()),
            })
        })
        .await
    }

    async fn verify_digests(&mut self, note: &Note) -> Result<String> {
        let leader = self.cluster.ready(LIMIT, note).await?;
        self.cluster.caught_up(leader.index, leader.seen.applied + ENTRIES, LIMIT, note).await?;
        self.cluster.verify_digests(&self.new).await
    }

    async fn violations(&mut self, standing: &Standing) -> Result<Vec<Violation>> {
        let work = async |note| {
            let mut found = watch_over_a_lease(self.cluster, &self.api, STANDING, standing, &note).await?;
            let (tally, lost) = check_history(&self.api, &self.run).await?;
            ensure!(tally.acknowledged > 0, "no write was acknowledged: the drill proves nothing");
            found.extend(lost);
            Ok((found, format!("{} tasks, {} acknowledged writes", standing.tasks.len(), tally.acknowledged)))
        };
        self.term.step("Checking for restarted tasks and lost writes", work).await
    }
}

async fn restart_as(process: &mut Process, executable: &Path) -> Result<()> {
    process.stop(LIMIT).await?;
    process.set_executable(executable);
    process.start().map(drop)
}
