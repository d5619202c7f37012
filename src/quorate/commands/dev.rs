//! `dev`: a manager and an agent in one process, for local development.

mod banner;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, ValueHint};
use quorate_daemon::dev::{self, DevOptions, Event};

use crate::cli::failure::Failure;
use crate::cli::print::{print, say};

const EXAMPLES: &str = "\
Needs no configuration. Runs processes as your user.
Containers need access to a Docker engine, which means root or the group docker.

Examples:
  # Start a temporary cluster; Ctrl-C stops its tasks and deletes its state
  quorate dev
  # Keep the state and the running tasks across restarts
  quorate dev --data-dir ./quorate-data";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DevArgs {
    /// Keep the state in this directory and leave tasks running on exit [default: a temporary directory]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    data_dir: Option<PathBuf>,
    /// Loopback address for the API; port 0 picks a free port [default: 127.0.0.1:7420, or a free port if taken]
    #[arg(long, alias = "api-listen", value_name = "IP:PORT", value_parser = loopback_address)]
    listen: Option<SocketAddr>,
    /// Port of the HTTP gateway on localhost [default: 7480]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Port of the HTTPS gateway on localhost [default: 7443]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    https_port: Option<u16>,
    /// Log level or target=level pairs, such as info,openraft=off
    #[arg(long, value_name = "FILTER", default_value = "error,openraft=off")]
    log_level: String,
}

/// Parses `IP:PORT`, `localhost:PORT`, `:PORT` or `PORT`.
fn loopback_address(text: &str) -> Result<SocketAddr, &'static str> {
    let port = text.strip_prefix("localhost:").or(text.strip_prefix(':')).unwrap_or(text);
    if let Ok(port) = port.parse() {
        return Ok(SocketAddr::from(([127, 0, 0, 1], port)));
    }
    match text.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_loopback() => Ok(address),
        Ok(_) => Err("quorate dev only listens on loopback addresses, such as 127.0.0.1:7420"),
        Err(_) => Err("expected IP:PORT, such as 127.0.0.1:7420"),
    }
}

pub(super) fn run(args: &DevArgs) -> Result<(), Failure> {
    let options = DevOptions {
        data_dir: args.data_dir.clone(),
        listen: args.listen,
        http_port: args.http_port,
        https_port: args.https_port,
        log_filter: args.log_level.clone(),
    };
    Ok(dev::run(&options, &|event| report(args, event))?)
}

fn report(args: &DevArgs, event: Event) {
    match event {
        Event::DockerContextIgnored { reason } => {
            say(&format!("warning: {reason}, so containers use the standard socket"));
        }
        Event::Ready(cluster) => {
            // A closed standard output is no reason to stop the cluster.
            let _ = print(&banner::ready(&cluster, args));
        }
        Event::StoppingTasks => say("Stopping tasks (press Ctrl-C again to kill them)..."),
        Event::StateKept { dir, running_tasks } => say(&banner::stopped(&dir, running_tasks)),
        Event::StateRemoved => say("Stopped. All tasks and the temporary state were removed."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_are_accepted() {
        for text in ["127.0.0.1:8000", "localhost:8000", ":8000", "8000"] {
            assert_eq!(loopback_address(text).unwrap().to_string(), "127.0.0.1:8000");
        }
        assert_eq!(loopback_address("[::1]:0").unwrap().to_string(), "[::1]:0");
        assert!(loopback_address("0.0.0.0:8000").unwrap_err().contains("loopback"));
        for text in ["", "localhost", "127.0.0.1:70000"] {
            assert!(loopback_address(text).unwrap_err().contains("expected IP:PORT"));
        }
    }
}
