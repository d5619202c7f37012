//! Jobs with `hostname`, a field that the release does not know.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use quorate_wire::api::TaskState;
use quorate_wire::common::ContainerOptions;

use super::LIMIT;
use super::jobs::{container, container_on, tasks_of};
use crate::harness::clients::api::Api;
use crate::harness::clients::cli::Cli;
use crate::harness::clients::docker;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::wait::{Poll, retry, until};
use crate::harness::workload::run::Run;

const JOB: &str = "named";
const HOSTNAME: &str = "custom-host";

/// Four replicas, which need two nodes and would spread over three.
fn job_file(cli: &Cli) -> Result<String> {
    cli.job_file(
        JOB,
        &format!("replicas: 4\nplacement: {{maxPerNode: 2}}\nhostname: {HOSTNAME}\n{}", container()),
    )
}

/// While `old` managers remain, the job is refused with their names and is not stored.
pub(super) async fn check_refused(cli: &Cli, new: &[Api], old: &[Api], run: &Run) -> Result<()> {
    let check = |error: &str| {
        let named = old.iter().all(|manager| error.contains(&manager.name));
        ensure!(named && error.to_lowercase().contains("upgrade"), "the old managers are not named: {error}");
        Ok(())
    };
    // A plain gRPC call, so that the manager refuses and not the CLI.
    let mut spec = idle_service("default", JOB, TaskRuntime::Docker, 1);
    for container in spec.containers.values_mut() {
        container.options = Some(ContainerOptions { hostname: HOSTNAME.to_owned(), ..Default::default() });
    }
    for manager in new {
        let response = manager.create(spec.clone(), &run.ids.generate(), LIMIT).await;
        check(&response.err().with_context(|| format!("{} accepted the new field", manager.name))?.error)?;
    }
    // An old manager would silently drop the field, so the CLI must not send it. `--balanced` keeps it on that manager.
    let file = job_file(cli)?;
    for manager in new.iter().chain(old) {
        check(&cli.error(&["-m", &manager.address, "run", "-d", &file]).await?)?;
        check(&cli.error(&["-m", &manager.address, "--balanced", "run", "-d", &file]).await?)?;
        let stored = retry("a read", LIMIT, async || manager.sees("default", JOB, LIMIT).await).await?;
        ensure!(!stored, "{} stored the refused job", manager.name);
    }
    Ok(())
}

/// Once all managers are new, the job runs on exactly `nodes`, and the engine has the field.
pub(super) async fn check_runs_on(cli: &Cli, api: &Api, nodes: [&str; 2]) -> Result<()> {
    let file = job_file(cli)?;
    retry("the leader to raise the cluster version", LIMIT, async || cli.run(&["run", "-d", &file]).await)
        .await?;
    cli.run(&["run", &file]).await?;
    let tasks = tasks_of(api, JOB).await?;
    let used: BTreeSet<&str> = tasks.iter().map(|task| task.node.as_str()).collect();
    ensure!(used == BTreeSet::from(nodes), "the job runs on {used:?}, expected {nodes:?}");
    for task in &tasks {
        let hostname = docker::hostname(&task.instance).await?;
        ensure!(hostname == HOSTNAME, "the container of task {} has hostname {hostname:?}", task.id);
    }
    Ok(())
}

/// Pinned to the old agent `node`, such a job stays pending. Returns the reason.
pub(super) async fn check_pending_on(cli: &Cli, api: &Api, node: &str) -> Result<String> {
    let file = cli.job_file("pinned", &format!("hostname: {HOSTNAME}\n{}", container_on(node)))?;
    cli.run(&["run", "-d", &file]).await?;
    until("a pending task that asks for an upgrade", LIMIT, async || {
        let Some(task) = tasks_of(api, "pinned").await?.pop() else {
            return Ok(Poll::NotYet("the job has no task".to_owned()));
        };
        ensure!(task.node.is_empty(), "task {} was placed on {}", task.id, task.node);
        let pending = task.state() == TaskState::Pending;
        let reason = task.placement_failure.unwrap_or_default().summary;
        Ok(if pending && reason.contains("upgrade") { Poll::Done(reason) } else { Poll::NotYet(reason) })
    })
    .await
}
