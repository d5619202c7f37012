//! Jobs that use only released fields, and the commands that must keep working on them.

use anyhow::{Result, ensure};
use quorate_wire::api::{Task, TaskState};

use super::LIMIT;
use crate::harness::clients::api::Api;
use crate::harness::clients::cli::Cli;
use crate::harness::runtime::IMAGE;
use crate::harness::wait::{Poll, retry, until};
use crate::harness::workload::standing::STANDING;

/// `${HOME}` and `$$` are for the task's shell: a CLI that interpolated them would change the spec.
const COMMAND: &str = r#"command: [/bin/sh, -c, 'echo "home=${HOME} pid=$$"; exec sleep 1000000']
stop: {signal: SIGKILL}
"#;
const ONE_PER_NODE: &str = "replicas: 3\nplacement: {maxPerNode: 1}\n";

/// Job-file fields of an idle container.
pub(super) fn container() -> String {
    format!("image: {IMAGE}\nimagePull: {{policy: never}}\n{COMMAND}")
}

/// Job-file fields of an idle container that can only run on `node`.
pub(super) fn container_on(node: &str) -> String {
    format!("placement: {{constraints: [node.name == {node}]}}\n{}", container())
}

/// The live tasks of a job in the default namespace.
pub(super) async fn tasks_of(api: &Api, job: &str) -> Result<Vec<Task>> {
    Ok(retry("the tasks", LIMIT, async || api.tasks("default").await)
        .await?
        .into_iter()
        .filter(|task| task.job == job)
        .collect())
}

fn standing_files(cli: &Cli) -> Result<[String; 2]> {
    let common = format!("namespace: {STANDING}\n{ONE_PER_NODE}");
    Ok([
        cli.job_file("containers", &format!("{common}{}", container()))?,
        cli.job_file("processes", &format!("{common}runtime: process\n{COMMAND}"))?,
    ])
}

/// Starts a container and a process on every node.
pub(super) async fn start_standing(cli: &Cli) -> Result<()> {
    for file in standing_files(cli)? {
        cli.run(&["run", &file]).await?;
    }
    Ok(())
}

/// Applying the files of [`start_standing`] again changes nothing.
pub(super) async fn check_unchanged(cli: &Cli) -> Result<()> {
    for file in standing_files(cli)? {
        let response = cli.json(&["run", "-d", &file]).await?;
        ensure!(response["unchanged"] == true, "CLI {} changed {file}: {response}", cli.version);
    }
    Ok(())
}

/// Starts a process on every node and waits until all of them run.
pub(super) async fn run_everywhere(cli: &Cli, name: &str) -> Result<()> {
    let file = cli.job_file(name, &format!("{ONE_PER_NODE}runtime: process\n{COMMAND}"))?;
    cli.run(&["run", &file]).await.map(drop)
}

/// The everyday commands work on a new job on `node`.
pub(super) async fn check_commands(cli: &Cli, api: &Api, node: &str) -> Result<()> {
    cli.run(&["run", &cli.job_file("legacy", &container_on(node))?]).await?;
    cli.run(&["scale", "legacy=2"]).await?;
    let tasks = tasks_of(api, "legacy").await?;
    let running = tasks.iter().filter(|task| task.node == node && task.state() == TaskState::Running);
    ensure!(running.count() == 2, "expected two running tasks on {node}: {tasks:?}");

    // The listing includes tasks with new fields, and one that is pending for a reason the release does not know.
    let listed = cli.run(&["ps"]).await?;
    for task in retry("the tasks", LIMIT, async || api.tasks("default").await).await? {
        ensure!(listed.split_whitespace().any(|word| word == task.id), "ps lacks {}:\n{listed}", task.id);
    }
    for (namespace, job, lines) in [("default", "legacy", 2), (STANDING, "containers", 3)] {
        until(&format!("a log line from each task of {job}"), LIMIT, async || {
            let logs = cli.run(&["logs", "--namespace", namespace, job]).await?;
            Ok(if logs.matches("home=/ pid=").count() == lines { Poll::Done(()) } else { Poll::NotYet(logs) })
        })
        .await?;
    }
    let status = cli.run(&["cluster", "status"]).await?;
    ensure!(status.matches(" voter ").count() == 3, "expected three voters:\n{status}");
    Ok(())
}
