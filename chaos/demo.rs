//! The demo: a job and a Compose application on three managers and three agents survive the loss of the leader.
//!
//! Everything it prints is measured in the run, and a failed check ends it with an error.

mod application;
pub mod cli;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_base::Clock;

use crate::check::durations::millis;
use crate::harness::clients::api::Api;
use crate::harness::cluster::{Cluster, Leader};
use crate::harness::runtime::{Chosen, TaskRuntime};
use crate::harness::term::{Note, Term, columns};
use crate::harness::wait::{Poll, until};
use crate::harness::workload::NAMESPACE;
use crate::harness::workload::jobs::settled;
use crate::harness::workload::probe::{Prober, Recorded};
use crate::harness::workload::run::{Run, check_history};
use crate::harness::workload::standing::{Standing, watch_over_a_lease};
use crate::harness::workload::writers::{Plan as WritePlan, Writers};

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(60);
/// How long writers write before the kill, and after the next acknowledged write.
const CALM: Duration = Duration::from_secs(1);
/// The job's namespace and name.
const JOB: (&str, &str) = ("default", "web");

/// What to show.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Root of the source tree, which has the job files.
    pub root: PathBuf,
    /// Runtime of the demo job.
    pub chosen: Chosen,
    /// How clients write while the leader is killed.
    pub writes: WritePlan,
}

/// Runs the demo until the killed manager has rejoined. Returns the address of the application, if it was deployed.
///
/// # Errors
/// A step or check fails.
pub async fn show(cluster: &mut Cluster, plan: &Plan, term: &Term) -> Result<Option<String>> {
    let run = Run::begin(cluster)?;
    term.say(&format!("Runtime: {} ({})", plan.chosen.on.name(), plan.chosen.why));
    term.say(&format!("Logs, configuration and data: {}", cluster.directory().display()));

    term.heading("Start three managers and three agents");
    let leader = start(cluster, term).await?;

    term.heading("Deploy a Compose application");
    let address = if plan.chosen.on == TaskRuntime::Docker {
        Some(Box::pin(application::deploy(cluster, &plan.root, term)).await?)
    } else {
        term.say("Skipped: a Compose file needs the Docker runtime.");
        None
    };

    term.heading("Run a job");
    let api = cluster.api(leader.index)?;
    let file = job_file(plan.chosen.on);
    cli::quorate(cluster, &plan.root, &["run", file], term).await?;
    let standing = term
        .step("All replicas are running", async |note| {
            settled(&api, JOB.0, JOB.1, LIMIT, &note).await?;
            let standing = Standing::look(&api, JOB.0).await?;
            let summary =
                format!("{} tasks, each confirmed by {}", standing.tasks.len(), confirmed_by(plan.chosen.on));
            Ok((standing, summary))
        })
        .await?;
    cli::quorate(cluster, &plan.root, &["ps", JOB.1], term).await?;
    cli::quorate(cluster, &plan.root, &["cluster", "status"], term).await?;

    term.heading("Kill the leader");
    let failover = Box::pin(lose_the_leader(cluster, plan, &run, term));
    let fallen = application::serving(address.as_deref(), term, failover).await?;
    clear_away(cluster, &run, term).await?;

    term.heading("Check the tasks");
    let new_leader = agreed(cluster).await?;
    let api = cluster.api(new_leader.index)?;
    prove_untouched(cluster, &api, &standing, term).await?;

    term.heading("Restart the killed manager");
    bring_back(cluster, &fallen, term).await?;
    cli::quorate(cluster, &plan.root, &["cluster", "status"], term).await?;
    Ok(address)
}

/// What to try next, on the cluster that is left running.
pub fn suggest(cluster: &Cluster, plan: &Plan, application: Option<&str>, term: &Term) {
    let quorate = cluster.plan.quorate.display();
    let second = cluster.managers.get(1).and_then(|manager| manager.process.pid()).unwrap_or_default();
    let admin = cluster.managers.first().map_or("", |manager| manager.files.admin.as_str());
    term.heading("The cluster is still running. Try these in another terminal:");
    let lines = [
        format!("export QUORATE_MANAGERS={}", cluster.addresses()),
        format!("alias quorate={quorate}"),
        process_ids(cluster),
        format!("quorate ps {}", JOB.1),
        format!("quorate scale {}=9", JOB.1),
        "quorate node ls".to_owned(),
        format!("quorate run {}/config/jobs/batch.yaml", plan.root.display()),
        format!("kill -9 {second}                  # another manager; then: quorate cluster status"),
        format!("curl {admin}/metrics"),
        format!("quorate stop {}", JOB.1),
    ];
    lines.iter().for_each(|line| term.command(line));
    if let Some(address) = application {
        term.command(&format!("curl {address}"));
        term.command("quorate compose -p hello ps --tasks");
    }
    term.say(&format!("\n{}", web_ui(cluster)));
    term.say("\nPress Ctrl-C to stop the cluster.");
}

/// Shell assignments such as `m1=4242`, which docs/internals/walkthrough.md uses.
fn process_ids(cluster: &Cluster) -> String {
    let managers = cluster.managers.iter().map(|one| (&one.files.name, one.process.pid()));
    let agents = cluster.agents.iter().map(|one| (&one.files.name, one.process.pid()));
    let assignments = managers.chain(agents).filter_map(|(name, pid)| Some(format!("{name}={}", pid?)));
    assignments.collect::<Vec<_>>().join(" ")
}

fn web_ui(cluster: &Cluster) -> String {
    format!(
        "Web UI: http://{}/ui/",
        cluster.managers.first().map_or("", |manager| manager.files.api.as_str())
    )
}

async fn start(cluster: &mut Cluster, term: &Term) -> Result<Leader> {
    let leader = term
        .step("Starting six processes", async |note| {
            cluster.start()?;
            let leader = ready_for_a_failure(cluster, &note).await?;
            let summary =
                format!("{} is the leader in term {}", cluster.manager_name(leader.index), leader.seen.term);
            Ok((leader, summary))
        })
        .await?;
    let mut rows = Vec::new();
    for manager in &cluster.managers {
        let pid = manager.process.pid().unwrap_or_default();
        rows.push(vec![
            format!("manager {}", manager.files.name),
            format!("pid {pid}"),
            format!("api {}", manager.files.api),
            format!("agents {}", manager.files.agents),
            format!("raft {}", manager.files.raft),
            format!("admin {}", manager.files.admin),
        ]);
    }
    for agent in &cluster.agents {
        let pid = agent.process.pid().unwrap_or_default();
        rows.push(vec![format!("agent {}", agent.files.name), format!("pid {pid}")]);
    }
    columns(&rows).iter().for_each(|line| term.detail(line));
    term.detail(&web_ui(cluster));
    Ok(leader)
}

/// Kills the leader under load and returns its last status.
async fn lose_the_leader(cluster: &mut Cluster, plan: &Plan, run: &Run, term: &Term) -> Result<Leader> {
    let clock = Clock::system();
    let leader = agreed(cluster).await?;
    let name = cluster.manager_name(leader.index);
    let pid =
        cluster.managers.get(leader.index).and_then(|manager| manager.process.pid()).unwrap_or_default();
    let writers = Writers::start(&plan.writes, &cluster.apis(), &run.history, &run.ids, &run.group)?;
    let title = format!("{} clients are submitting jobs", plan.writes.writers);
    term.step(&title, async |_| {
        clock.sleep(CALM).await;
        Ok(((), format!("{} calls so far", run.history.calls()?.len())))
    })
    .await?;

    let recovery = term
        .step(&format!("SIGKILL to {name} (pid {pid}) while they write"), async |note| {
            let at = cluster.kill_manager(leader.index).await?;
            run.history.fault("kill", &name);
            note.set("waiting for the next acknowledged write");
            let survivors = Recorded::all(cluster.apis().into_iter().filter(|api| api.name != name), run);
            let prober = Prober { members: &survivors, group: &run.group };
            let recovery = prober.next_acknowledged("demo", at, LIMIT).await?;
            let summary = format!(
                "the next write was acknowledged {} after the kill, by {}",
                millis(recovery.after),
                recovery.ack.manager
            );
            Ok((recovery, summary))
        })
        .await?;

    let (tally, violations) = term
        .step("Checking every write against the stored jobs", async |note| {
            clock.sleep(CALM).await;
            note.set("waiting for calls in flight");
            writers.stop().await;
            let next = agreed(cluster).await?;
            if next.seen.term <= leader.seen.term {
                bail!("term {} follows term {}: the leader was not lost", next.seen.term, leader.seen.term);
            }
            let (tally, violations) = check_history(&cluster.api(next.index)?, run).await?;
            let summary = format!(
                "{} acknowledged, none lost, none duplicated; {} rejected, {} unknown",
                tally.acknowledged, tally.refused, tally.unknown
            );
            if violations.is_empty() {
                Ok(((tally, violations), summary))
            } else {
                term.violations(&violations);
                bail!("{} invariant violations", violations.len())
            }
        })
        .await?;
    if tally.acknowledged == 0 || !violations.is_empty() || recovery.ack.revision <= leader.seen.applied {
        bail!(
            "the next acknowledged write is at revision {}, and the dead leader had {}",
            recovery.ack.revision,
            leader.seen.applied
        );
    }
    Ok(leader)
}

/// Purges the writers' jobs, to leave a tidy cluster for the user.
async fn clear_away(cluster: &mut Cluster, run: &Run, term: &Term) -> Result<()> {
    let leader = agreed(cluster).await?;
    let api = cluster.api(leader.index)?;
    term.step("Deleting the clients' jobs", async |note| {
        let jobs = api.jobs(NAMESPACE).await?;
        for (number, job) in jobs.iter().enumerate() {
            note.set(format!("{number} of {}", jobs.len()));
            api.delete(NAMESPACE, &job.name, &run.ids.generate(), LIMIT).await?;
        }
        until("the jobs to be deleted", LIMIT, async || {
            let left = api.jobs(NAMESPACE).await?.len();
            Ok(if left == 0 { Poll::Done(()) } else { Poll::NotYet(format!("{left} are left")) }.noted(&note))
        })
        .await?;
        Ok(((), format!("{} deleted", jobs.len())))
    })
    .await
}

/// Watches the tasks for longer than a lease under the new leader: a node counted as lost by mistake would show.
async fn prove_untouched(cluster: &mut Cluster, api: &Api, standing: &Standing, term: &Term) -> Result<()> {
    let title = format!("Watching {} tasks for longer than a lease", standing.tasks.len());
    term.step(&title, async |note| {
        let violations = watch_over_a_lease(cluster, api, JOB.0, standing, &note).await?;
        if !violations.is_empty() {
            term.violations(&violations);
            bail!("{} tasks were disrupted", violations.len());
        }
        Ok(((), "none was restarted, moved or lost".to_owned()))
    })
    .await?;
    let mut rows = vec![["TASK", "JOB", "NODE", "INSTANCE", "RESTARTS", ""].map(ToOwned::to_owned).to_vec()];
    for task in &standing.tasks {
        rows.push(vec![
            task.id.clone(),
            task.label.clone(),
            task.node.clone(),
            task.instance.chars().take(16).collect(),
            task.restarts.to_string(),
            "same as before".to_owned(),
        ]);
    }
    term.table(&rows);
    Ok(())
}

async fn bring_back(cluster: &mut Cluster, fallen: &Leader, term: &Term) -> Result<()> {
    let name = cluster.manager_name(fallen.index);
    let target = agreed(cluster).await?.seen.applied;
    let title = format!("Restarting {name}, {} revisions behind", target.saturating_sub(fallen.seen.applied));
    term.step(&title, async |note: Note| {
        let pid = cluster.start_manager(fallen.index)?;
        let seen = cluster.caught_up(fallen.index, target, LIMIT, &note).await?;
        let leader = ready_for_a_failure(cluster, &note).await?;
        let summary = format!(
            "pid {pid} is at revision {} and follows {} in term {}",
            seen.applied,
            cluster.manager_name(leader.index),
            seen.term
        );
        Ok(((), summary))
    })
    .await
}

/// Waits until the cluster is ready, and its leader has learned that every follower keeps up.
async fn ready_for_a_failure(cluster: &mut Cluster, note: &Note) -> Result<Leader> {
    until("the cluster to tolerate a failure", LIMIT, async || {
        let leader = cluster.ready(LIMIT, note).await?;
        let look = match leader.seen.failure_tolerance {
            Some(1..) => Poll::Done(leader),
            _ => Poll::NotYet("the leader does not count on every follower yet".to_owned()),
        };
        Ok(look.noted(note))
    })
    .await
}

async fn agreed(cluster: &mut Cluster) -> Result<Leader> {
    cluster.elected("a leader that all agree on", LIMIT).await
}

const fn job_file(on: TaskRuntime) -> &'static str {
    match on {
        TaskRuntime::Docker => "config/jobs/web.yaml",
        TaskRuntime::Process | TaskRuntime::Fake => "config/jobs/web-process.yaml",
    }
}

const fn confirmed_by(on: TaskRuntime) -> &'static str {
    match on {
        TaskRuntime::Docker => "the Docker engine (container id)",
        TaskRuntime::Process | TaskRuntime::Fake => "the kernel (pid and start time)",
    }
}
