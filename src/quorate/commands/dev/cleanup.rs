//! Removes the tasks of a temporary cluster: first gracefully, then by force.

use std::time::Duration;

use futures::future::join_all;
use quorate_agent::config::{DockerConfig, LogLimits};
use quorate_agent::runtime::docker::DockerRuntime;
use quorate_agent::runtime::process::ProcessRuntime;
use quorate_agent::runtime::{Owner, Runtime};
use quorate_agent::step::Fault;
use quorate_base::Clock;
use quorate_client::{Client, ClientError, Options};
use quorate_model::{RuntimeKind, StopPolicy};
use quorate_wire::api::DeleteJobRequest;

use super::cluster::DevCluster;
use crate::daemon::group;
use crate::failure::Failure;

/// Time limit for the graceful phase, and for the forced phase of each runtime.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Purges every job, so that tasks get their stop signal and grace period.
///
/// Best effort: [`Leftovers`] removes whatever remains.
pub(super) async fn purge_jobs(cluster: &DevCluster) {
    let purge = async {
        let client = Client::new(&[cluster.manager.addresses().api.to_string()], Options::default())?;
        let node = cluster.manager.node();
        for job in node.view().jobs() {
            let (namespace, name) = (job.namespace.to_string(), job.name.to_string());
            let request = DeleteJobRequest { namespace, name, purge: true, ..DeleteJobRequest::default() };
            if let Err(error) = client.delete_job(request).await {
                tracing::warn!(job = %job.name, %error, "cannot purge the job");
            }
        }
        cluster.applied(|| node.view().task_count() == 0).await;
        Ok::<_, ClientError>(())
    };
    let result = tokio::time::timeout(TIMEOUT, purge).await;
    if !matches!(result, Ok(Ok(()))) {
        tracing::warn!(?result, "graceful stop failed; killing the remaining tasks");
    }
}

/// The runtimes that may still have processes or containers of this cluster after its agent has stopped.
pub(super) struct Leftovers {
    owner: Owner,
    runtimes: Vec<Box<dyn Runtime>>,
}

impl Leftovers {
    /// Returns `None` if the agent never joined the cluster, and so never ran a task.
    pub(super) fn of(cluster: &DevCluster) -> Option<Self> {
        let status =
            cluster.agent.as_ref().map(|agent| agent.status()).filter(|status| !status.cluster.is_empty())?;
        let (dir, shim) = (cluster.agent_dir().join("tasks"), cluster.shim.clone());
        let processes =
            ProcessRuntime::new(dir, shim, LogLimits::default(), Clock::system(), group("cleanup"));
        let mut runtimes: Vec<Box<dyn Runtime>> = vec![Box::new(processes)];
        if cluster.docker.is_ok() || status.runtimes.contains_key(&RuntimeKind::Docker) {
            runtimes.push(Box::new(DockerRuntime::new(DockerConfig::default(), Clock::system())));
        }
        Some(Self { owner: Owner { cluster: status.cluster, node: status.node }, runtimes })
    }

    /// Kills and removes everything that belongs to this cluster.
    pub(super) async fn remove(self) -> Result<(), Failure> {
        let mut failures = Vec::new();
        for runtime in &self.runtimes {
            let removed = tokio::time::timeout(TIMEOUT, self.remove_from(runtime.as_ref())).await;
            if let Err(error) = removed.unwrap_or_else(|_| Err(Fault::unavailable("timed out"))) {
                let hint = match runtime.kind() {
                    RuntimeKind::Docker => {
                        "docker ps -a --filter name=quorate-    list the remaining containers"
                    }
                    _ => "pgrep -af agent-shim    list the remaining processes",
                };
                failures
                    .push(Failure::new(1, format!("some tasks may still be running: {error}")).hint(hint));
            }
        }
        Failure::of_all(failures).map_or(Ok(()), Err)
    }

    async fn remove_from(&self, runtime: &dyn Runtime) -> Result<(), Fault> {
        let kill = StopPolicy { signal: "SIGKILL".to_owned(), grace: Duration::ZERO };
        let units = runtime.list(&self.owner).await?;
        let removals = units.iter().map(async |unit| {
            runtime.stop(unit, Some(&kill)).await?;
            runtime.remove(unit).await
        });
        let failed = join_all(removals).await.into_iter().find_map(Result::err);
        let Some(error) = failed else { return Ok(()) };
        // Docker reports a conflict while a removal that the agent started is still in progress.
        for _ in 0..50 {
            if runtime.list(&self.owner).await?.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err(error)
    }
}
