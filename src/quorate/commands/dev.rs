//! `dev`: a manager and an agent in one process, for local development.

mod banner;
mod cleanup;
mod cluster;
mod docker_context;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use quorate_agent::config::DockerConfig;
use quorate_pki::Security;
use quorate_telemetry::logging::{Format, Identity, LogConfig, LogHandle};

use self::cluster::DevCluster;
use crate::cli::print::{print, say};
use crate::daemon::{Signals, init_logging, runtime};
use crate::failure::Failure;

const EXAMPLES: &str = "\
Needs no configuration and no root access. Runs processes, and containers if a Docker engine is reachable.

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
    let log =
        LogConfig { filter: args.log_level.clone(), format: Format::Text, identity: Identity::Anonymous };
    let log = init_logging(log, &Security::PlaintextLoopback)?;
    let docker = docker_config();
    let runtime = runtime()?;
    // Installed before anything is created, so that an early Ctrl-C cleans up too.
    let signals = runtime.block_on(async { Signals::new()?.with_hangup() })?;
    if let Some(dir) = &args.data_dir {
        return runtime.block_on(Box::pin(serve(args, &prepare(dir)?, docker, log, signals)));
    }
    let dir = tempfile::Builder::new().prefix("quorate-dev-").tempdir().map_err(|error| {
        Failure::new(1, format!("cannot create a temporary directory: {error}"))
            .hint("set TMPDIR to a writable directory, or use --data-dir")
    })?;
    let served = runtime.block_on(Box::pin(serve(args, dir.path(), docker.clone(), log, signals)));
    let volumes = dir.path().join("agent/volumes");
    runtime.block_on(Box::pin(quorate_agent::volumes::release(&volumes, docker)));
    // Wait for pending file writes before deleting the directory.
    drop(runtime);
    served?;
    dir.close().map_err(|error| Failure::new(1, format!("cannot delete the temporary state: {error}")))?;
    say("Stopped. All tasks and the temporary state were removed.");
    Ok(())
}

/// The engine that the user's `docker` command talks to, if it is on this machine.
fn docker_config() -> DockerConfig {
    let socket = docker_context::socket().unwrap_or_else(|why| {
        say(&format!("warning: {why}, so containers use the standard socket"));
        None
    });
    DockerConfig { socket, ..DockerConfig::default() }
}

/// Creates the data directory, checks that it is writable and returns its absolute path.
fn prepare(dir: &Path) -> Result<PathBuf, Failure> {
    let prepared = if dir.is_file() {
        Err(std::io::ErrorKind::NotADirectory.into())
    } else {
        std::fs::create_dir_all(dir)
            .and_then(|()| tempfile::tempfile_in(dir))
            .and_then(|_| dir.canonicalize())
    };
    prepared.map_err(|error| {
        Failure::new(1, format!("cannot write to the data directory {}: {error}", dir.display()))
            .hint("choose a writable --data-dir, or omit the flag to use a temporary directory")
    })
}

async fn serve(
    args: &DevArgs,
    dir: &Path,
    docker: DockerConfig,
    log: LogHandle,
    mut signals: Signals,
) -> Result<(), Failure> {
    let mut cluster = DevCluster::start(dir, args.listen, docker, log).await?;
    let work = async {
        cluster.start_node(args).await?;
        // A closed standard output is no reason to stop the cluster.
        let _ = print(&banner::ready(&cluster, args));
        Err(cluster.failed().await)
    };
    let result = tokio::select! {
        result = work => result,
        _ = signals.next() => Ok(()),
    };
    if args.data_dir.is_some() {
        let tasks = cluster.running_tasks();
        signals.unless_interrupted(cluster.shutdown()).await;
        return result.inspect(|()| say(&banner::stopped(dir, tasks)));
    }
    if result.is_ok() {
        say("Stopping tasks (press Ctrl-C again to kill them)...");
        signals.unless_interrupted(Box::pin(cleanup::purge_jobs(&cluster))).await;
    }
    let leftovers = cleanup::leftovers(&cluster);
    cluster.shutdown().await;
    let removed = match leftovers {
        Some(leftovers) => leftovers.remove().await,
        None => Ok(()),
    };
    Failure::of_all(result.err().into_iter().chain(removed.err()).collect()).map_or(Ok(()), Err)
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
