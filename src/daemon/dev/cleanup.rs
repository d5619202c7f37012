//! Removes the tasks of a temporary cluster: first gracefully, then by force.

use std::time::Duration;

use quorate_agent::config::LogLimits;
use quorate_base::Clock;
use quorate_client::{Client, ClientError, Options};
use quorate_model::RuntimeKind;
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::process::ProcessRuntime;
use quorate_runtime::{Owner, Runtime};
use quorate_wire::api::DeleteJobRequest;

use super::cluster::DevCluster;
use crate::node::leftovers::Leftovers;
use crate::process::group;

/// Time limit for the graceful phase.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Purges every job, so that tasks get their stop signal and grace period.
///
/// Best effort: [`Leftovers`] removes whatever remains.
pub(super) async fn purge_jobs(cluster: &DevCluster) {
    let purge = async {
        let client = Client::new(&[cluster.manager.addresses().api.to_string()], Options::default())?;
        let node = cluster.manager.node();
        for job in node.view().jobs() {
            let namespace = job.namespace.to_string();
            let name = job.name.to_string();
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

/// Returns `None` if the agent never joined the cluster, and so never ran a task.
pub(super) fn leftovers(cluster: &DevCluster) -> Option<Leftovers> {
    let status =
        cluster.agent.as_ref().map(|agent| agent.status()).filter(|status| !status.cluster.is_empty())?;
    let dir = cluster.agent_dir().join("tasks");
    let shim = cluster.shim.clone();
    let processes = ProcessRuntime::new(dir, shim, LogLimits::default(), Clock::system(), group("cleanup"));
    let mut runtimes: Vec<Box<dyn Runtime>> = vec![Box::new(processes)];
    if cluster.docker.is_ok() || status.runtimes.contains_key(&RuntimeKind::Docker) {
        runtimes.push(Box::new(DockerRuntime::new(cluster.docker_config.clone(), Clock::system())));
    }
    Some(Leftovers {
        owner: Owner { cluster: status.cluster, node: status.node },
        runtimes,
        secrets_dir: None,
    })
}
