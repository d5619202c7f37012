//! The messages that `dev` prints when it is ready and when it exits.

use std::path::Path;

use quorate_daemon::dev::{DEFAULT_API, Summary};
use quorate_daemon_shared::quoted;

use super::DevArgs;

/// Describes the cluster and suggests first commands.
///
/// The commands always pass `-m`, so that a saved context cannot send them to another cluster.
pub(super) fn ready(cluster: &Summary, args: &DevArgs) -> String {
    let api = cluster.api;
    let admin = cluster.admin;
    let dir = cluster.dir.display();
    let gateway = cluster.http_port;
    let moved = match args.listen {
        None if api != DEFAULT_API => format!(" ({DEFAULT_API} is in use)"),
        _ => String::new(),
    };
    let runtimes = match &cluster.docker {
        Ok(version) => format!("process, docker {version}"),
        Err(reason) => format!("process only\n  Docker    {reason}"),
    };
    let first_steps = first_steps(&program(), &api.to_string(), cluster.docker.is_ok());
    let (lifetime, on_exit) = match args.data_dir {
        Some(_) => ("persistent", "Tasks keep running and the state is kept."),
        None => ("temporary", "This stops all tasks and deletes the state."),
    };
    format!(
        "\
Quorate development cluster is ready.

  API       {api}{moved}
  Web UI    http://{api}/ui/
  Gateway   http://127.0.0.1:{gateway} (once a service has a route)
  Metrics   http://{admin}/metrics
  Data      {dir} ({lifetime})
  Runtimes  {runtimes}

{first_steps}

The API has no authentication: any user of this machine can run commands as you.
Press Ctrl-C to exit. {on_exit}"
    )
}

fn first_steps(quorate: &str, api: &str, has_docker: bool) -> String {
    if has_docker {
        return format!(
            "\
Try this in another terminal, in a directory that has a Compose file:

  {quorate} -m {api} compose up
  {quorate} -m {api} compose status
  {quorate} -m {api} compose logs
  {quorate} -m {api} compose down"
        );
    }
    format!(
        "\
With Docker, quorate compose up deploys a Compose file here. Without it, try a process in another terminal:

  {quorate} job init --name hello --runtime process
  {quorate} -m {api} run hello.yaml
  {quorate} -m {api} ps
  {quorate} -m {api} logs hello
  {quorate} -m {api} stop hello"
    )
}

/// Describes what a persistent cluster leaves behind.
pub(super) fn stopped(dir: &Path, running_tasks: usize) -> String {
    let resume = match running_tasks {
        0 => "To resume".to_owned(),
        1 => "1 task is still running. To adopt it".to_owned(),
        count => format!("{count} tasks are still running. To adopt them"),
    };
    format!(
        "Stopped. The state is kept. {resume}, run:\n\n  {} dev --data-dir {}",
        program(),
        quoted(&dir.to_string_lossy())
    )
}

/// `quorate` if `PATH` resolves that name to this executable, otherwise the full path.
fn program() -> String {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates =
        std::env::split_paths(&path).filter_map(|dir| dir.join("quorate").canonicalize().ok());
    match (std::env::current_exe(), candidates.find(|candidate| candidate.is_file())) {
        (Ok(this), found) if found.as_ref() != Some(&this) => quoted(&this.to_string_lossy()),
        _ => "quorate".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::Cli;

    #[test]
    fn with_docker_the_first_step_is_compose_up() {
        let text = first_steps("quorate", "127.0.0.1:7420", true);
        let lines: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        assert_eq!(lines[0], "quorate -m 127.0.0.1:7420 compose up");
        for line in lines {
            Cli::try_parse_from(line.split(' ')).unwrap();
        }
    }
}
