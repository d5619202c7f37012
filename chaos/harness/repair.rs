//! Silences a node, and times the replacement of its task.

use std::time::Duration;

use anyhow::Result;
use nix::sys::signal::Signal;
use quorate_base::Clock;
use quorate_wire::api::{JobSpec, TaskState};

use crate::harness::clients::api::Api;
use crate::harness::cluster::{Cluster, fleet};
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::system::machine::cores_and_load;
use crate::harness::system::process::Process;
use crate::harness::term::Term;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::jobs::submit_and_settle;
use crate::harness::workload::run::Run;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(120);
/// Fake agents, of 16 cores each.
const FLEET: u32 = 50;
/// The namespace of the service.
pub(crate) const NAMESPACE: &str = "repair";
/// Its name.
pub(crate) const SERVICE: &str = "critical";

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
            let api = cluster.api(leader.index)?;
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
            let machine = cores_and_load();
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
}

/// Silences the node of a job's only task, and returns the time until the job runs on another node.
pub(crate) async fn time_repair(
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
