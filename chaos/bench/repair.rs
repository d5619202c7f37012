//! The time to repair a service of high priority beside a huge job of low priority, against the idle cluster.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use nix::sys::signal::Signal;
use quorate_base::Clock;
use quorate_wire::api::{JobSpec, TaskState};
use quorate_wire::common::Resources;

use crate::api::Api;
use crate::bench::machine::{cores, load_average};
use crate::bench::{LIMIT, Plan, fleet};
use crate::cluster::Cluster;
use crate::cluster::process::Process;
use crate::drills::{Run, submit_and_settle};
use crate::report::{Spans, columns, millis};
use crate::term::Term;
use crate::wait::{Poll, until};
use crate::workload::{TaskRuntime, idle_service};

/// The highest acceptable ratio of the median beside the job to the idle one.
const TARGET_RATIO: f64 = 1.2;
/// Fake agents, of 16 cores each.
const FLEET: u32 = 50;
const NAMESPACE: &str = "repair";
const SERVICE: &str = "critical";

/// A service of priority 100 on agents that run only processes, and a fleet of fake agents for everything else.
pub(crate) struct Scene {
    /// The manager that led at the start.
    pub(crate) api: Api,
    first_term: u64,
    /// Killed when it is dropped.
    _fleet: Process,
}

impl Scene {
    /// The runtimes that the cluster's own agents must have.
    pub(crate) const RUNTIMES: [&str; 1] = ["process"];

    /// Starts the cluster, the fleet and the service.
    pub(crate) async fn start(cluster: &mut Cluster, run: &Run, term: &Term) -> Result<Self> {
        let title = format!("Starting the cluster, {FLEET} fake agents and a service of priority 100");
        term.step(&title, async |note| {
            cluster.start()?;
            let leader = cluster.ready(LIMIT, &note).await?;
            let api = cluster.apis().into_iter().nth(leader.index).context("the leader is unknown")?;
            let mut fleet = Process::new(fleet::program(FLEET, cluster));
            fleet.start()?;
            until("the fleet to be ready", LIMIT, async || {
                fleet.must_run()?;
                let ready = api.status().await?.nodes_ready.saturating_sub(leader.seen.nodes_ready);
                Ok(if ready >= FLEET { Poll::Done(()) } else { Poll::NotYet(format!("{ready} are ready")) })
            })
            .await?;
            let service =
                JobSpec { priority: 100, ..idle_service(NAMESPACE, SERVICE, TaskRuntime::Process, 1) };
            submit_and_settle(&api, run, service, LIMIT, &note).await?;
            let first_term = api.status().await?.term;
            let machine = format!("{} cores, load average {}", cores(), load_average());
            Ok((Self { api, first_term, _fleet: fleet }, machine))
        })
        .await
    }

    /// Times one repair of the service.
    pub(crate) async fn repair(&self, cluster: &mut Cluster) -> Result<Duration> {
        time_repair(cluster, &self.api, NAMESPACE, SERVICE).await
    }

    /// The terms that have begun since the start.
    pub(crate) async fn elections(&self) -> Result<u64> {
        Ok(self.api.status().await?.term - self.first_term)
    }

    async fn repairs(&self, cluster: &mut Cluster, rounds: u32, title: &str, term: &Term) -> Result<Spans> {
        term.step(title, async |note| {
            let mut spans = Spans::default();
            for round in 1..=rounds {
                note.set(format!("round {round} of {rounds}"));
                spans.push(self.repair(cluster).await?);
            }
            Ok((spans, String::new()))
        })
        .await
    }
}

/// Measures and prints.
///
/// # Errors
/// The cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let mut cluster = Cluster::configure(plan.cluster(3, 3, &Scene::RUNTIMES))?;
    let run = Run::begin(&cluster)?;
    let scene = Box::pin(Scene::start(&mut cluster, &run, term)).await?;
    let idle =
        Box::pin(scene.repairs(&mut cluster, plan.rounds, "Repairs on the idle cluster", term)).await?;
    let idle_elections = scene.elections().await?;

    // The first repair begins with the submission, so the rounds cover the job's busiest time and what follows.
    let created = scene.api.create(huge_job(plan.objects), &run.ids.generate(), LIMIT).await;
    created.map_err(|refused| anyhow!(refused.error))?;
    let busy = Box::pin(scene.repairs(&mut cluster, plan.rounds, "Repairs beside the job", term)).await?;
    let busy_elections = scene.elections().await? - idle_elections;

    let row = |cluster: String, spans: &Spans, elections: u64| {
        let [median, longest] = [50, 100].map(|percent| millis(spans.percentile(percent)));
        vec![cluster, spans.len().to_string(), median, longest, elections.to_string()]
    };
    let rows = [
        ["CLUSTER", "SAMPLES", "P50", "MAX", "ELECTIONS"].map(ToOwned::to_owned).to_vec(),
        row("idle".to_owned(), &idle, idle_elections),
        row(format!("beside {} replicas of priority 1", plan.objects), &busy, busy_elections),
    ];
    let [median, longest] = [50, 100].map(|at| busy.percentile(at).div_duration_f64(idle.percentile(at)));
    let verdict = if median <= TARGET_RATIO && busy_elections == 0 { "met" } else { "MISSED" };
    term.heading("From a node's silence to the replacement of its task of priority 100");
    columns(&rows).iter().for_each(|line| term.quote(line));
    term.quote(&format!(
        "Ratio to idle: {median:.2} (maxima: {longest:.2}). Target: ≤ {TARGET_RATIO} and no election, {verdict}"
    ));

    // A process task outlives its agent, so it is stopped first.
    let deleted = scene.api.delete(NAMESPACE, SERVICE, &run.ids.generate(), LIMIT).await;
    deleted.map_err(|refused| anyhow!(refused.error))?;
    until("the service to stop", LIMIT, async || {
        let is_left = scene.api.sees(NAMESPACE, SERVICE, LIMIT).await?;
        Ok(if is_left { Poll::NotYet("it has tasks".to_owned()) } else { Poll::Done(()) })
    })
    .await?;
    drop(scene);
    cluster.stop().await
}

/// A service of the lowest priority, of which the fleet fits 800 replicas.
fn huge_job(replicas: u32) -> JobSpec {
    let mut spec = JobSpec { priority: 1, ..idle_service(NAMESPACE, "huge", TaskRuntime::Fake, replicas) };
    for container in spec.containers.values_mut() {
        container.reserve = Some(Resources { cpu_millis: 1_000, ..Resources::default() });
    }
    spec
}

/// Silences the node of a job's only task, and returns the time until the job runs on another node.
pub(super) async fn time_repair(
    cluster: &mut Cluster,
    api: &Api,
    namespace: &str,
    job: &str,
) -> Result<Duration> {
    let victim = running_node(api, namespace, job, None).await?;
    // A dead machine closes no connection, so the agent is frozen rather than killed.
    let agent = cluster.process(&victim)?;
    let clock = Clock::system();
    let died = clock.monotonic();
    agent.signal(Signal::SIGSTOP)?;
    let replaced = running_node(api, namespace, job, Some(&victim)).await;
    let elapsed = clock.monotonic().since(died);
    agent.signal(Signal::SIGCONT)?;
    replaced.map(|_| elapsed)
}

/// Waits until `job` has one task that is not on the node `except`, and that task runs. Returns its node.
async fn running_node(api: &Api, namespace: &str, job: &str, except: Option<&str>) -> Result<String> {
    until(&format!("a running task of {job}"), LIMIT, async || {
        let mut tasks = match api.tasks_of(namespace, job).await {
            Ok(tasks) => tasks,
            Err(error) => return Ok(Poll::NotYet(format!("{error:#}"))),
        };
        tasks.retain(|task| except != Some(task.node.as_str()));
        Ok(match tasks.as_slice() {
            [only] if only.state() == TaskState::Running => Poll::Done(only.node.clone()),
            _ => Poll::NotYet(format!("it has {} tasks", tasks.len())),
        })
    })
    .await
}
