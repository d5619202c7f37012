//! Removes the tasks that a stopped agent left running.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use quorate_agent::AgentConfig;
use quorate_base::Clock;
use quorate_model::{RuntimeKind, StopPolicy};
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::process::ProcessRuntime;
use quorate_runtime::{Fault, Owner, Runtime};

use crate::error::Error;
use crate::process::group;

/// Time limit for the graceful phase, which otherwise ends with the longest grace period.
const GRACE_LIMIT: Duration = Duration::from_secs(15 * 60);
/// Time limit for listing the tasks of a runtime, and for its forced phase.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The runtimes that may still have processes or containers of a node.
pub struct Leftovers {
    pub(crate) owner: Owner,
    pub(crate) secrets_dir: Option<PathBuf>,
    pub(crate) runtimes: Vec<Box<dyn Runtime>>,
}

impl Leftovers {
    /// Returns `None` if the agent never joined a cluster, and so never ran a task. `warn` receives what
    /// cannot be cleaned up.
    pub async fn of_agent(config: &AgentConfig, data_dir: &Path, warn: fn(&str)) -> Option<Self> {
        let owner = Owner { cluster: quorate_agent::stored_cluster(data_dir)?, node: config.node.clone() };
        let mut runtimes: Vec<Box<dyn Runtime>> = Vec::new();
        if let Some(process) = config.runtimes.process.clone() {
            let dir = data_dir.join("tasks");
            runtimes.push(Box::new(ProcessRuntime::new(
                dir,
                process.shim,
                process.logs,
                Clock::system(),
                group("cleanup"),
            )));
        }
        if let Some(docker) = config.runtimes.docker.clone() {
            let docker = DockerRuntime::new(docker.in_data_dir(data_dir), Clock::system());
            match docker.probe().await {
                Ok(_) => runtimes.push(Box::new(docker)),
                Err(error) => warn(&format!("containers, if there are any, were not removed: {error}")),
            }
        }
        Some(Self { owner, runtimes, secrets_dir: config.secrets_dir.clone() })
    }

    /// Gives every task its stop signal and grace period. Best effort.
    pub async fn stop(&self) {
        let stops = self.runtimes.iter().map(async |runtime| {
            let units = tokio::time::timeout(TIMEOUT, runtime.list(&self.owner)).await;
            let units = units.ok().and_then(Result::ok).unwrap_or_default();
            join_all(units.iter().map(|unit| runtime.stop(unit, None))).await;
        });
        let _ = tokio::time::timeout(GRACE_LIMIT, join_all(stops)).await;
    }

    /// Kills and removes everything that belongs to the node.
    pub async fn remove(self) -> Result<(), Error> {
        let mut errors = Vec::new();
        for runtime in &self.runtimes {
            let removed = tokio::time::timeout(TIMEOUT, self.remove_from(runtime.as_ref())).await;
            if let Err(error) = removed.unwrap_or_else(|_| Err(Fault::unavailable("timed out"))) {
                let hint = match runtime.kind() {
                    RuntimeKind::Docker => {
                        "docker ps -a --filter name=quorate-    list the remaining containers"
                    }
                    _ => "pgrep -af agent-shim    list the remaining processes",
                };
                errors.push(Error::failed(format!("some tasks may still be running: {error}")).hint(hint));
            }
        }
        quorate_agent::secrets::release_node(self.secrets_dir.as_deref(), &self.owner);
        Error::of_all(errors).map_or(Ok(()), Err)
    }

    async fn remove_from(&self, runtime: &dyn Runtime) -> Result<(), Fault> {
        // Docker reports a conflict while a removal that the agent started is still in progress.
        for _ in 0..50 {
            if self.try_remove_from(runtime).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.try_remove_from(runtime).await
    }

    async fn try_remove_from(&self, runtime: &dyn Runtime) -> Result<(), Fault> {
        let kill = StopPolicy { signal: "SIGKILL".to_owned(), grace: Duration::ZERO };
        let units = runtime.list(&self.owner).await?;
        let removals = units.iter().map(async |unit| {
            runtime.stop(unit, Some(&kill)).await?;
            runtime.remove(unit).await?;
            runtime.remove_holder(unit).await
        });
        join_all(removals).await.into_iter().collect::<Result<(), _>>()?;
        runtime.remove_unused(&self.owner).await
    }
}
