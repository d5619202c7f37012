//! A manager and an agent in one process, for local development.

mod cleanup;
mod cluster;
mod docker_context;
mod options;

use std::path::{Path, PathBuf};

use quorate_agent::config::DockerConfig;
use quorate_pki::Security;
use quorate_telemetry::logging::{Format, Identity, LogConfig, LogHandle};

use self::cluster::DevCluster;
pub use self::cluster::Summary;
pub use self::options::{DEFAULT_API, DevOptions};
use crate::error::Error;
use crate::process::{Signals, init_logging, runtime};

/// A step in the life of a development cluster that its user should know of.
#[derive(Debug)]
pub enum Event {
    /// The user's Docker context cannot be used, so containers use the standard socket.
    DockerContextIgnored {
        /// What is wrong with the context.
        reason: String,
    },
    /// The cluster can run jobs.
    Ready(Summary),
    /// A temporary cluster is stopping its tasks. Another signal kills them.
    StoppingTasks,
    /// A persistent cluster has stopped.
    StateKept {
        /// Its data directory.
        dir: PathBuf,
        /// How many tasks it left running.
        running_tasks: usize,
    },
    /// A temporary cluster has stopped, and its tasks and its state are gone.
    StateRemoved,
}

/// Runs a development cluster until a signal or a fatal error.
pub fn run(options: &DevOptions, report: &dyn Fn(Event)) -> Result<(), Error> {
    let log =
        LogConfig { filter: options.log_filter.clone(), format: Format::Text, identity: Identity::Anonymous };
    let log = init_logging(log, &Security::PlaintextLoopback)?;
    let docker = docker_config(report);
    let runtime = runtime()?;
    // Installed before anything is created, so that an early Ctrl-C cleans up too.
    let signals = runtime.block_on(async { Signals::new()?.with_hangup() })?;
    if let Some(dir) = &options.data_dir {
        return runtime.block_on(Box::pin(serve(options, &prepare(dir)?, docker, log, signals, report)));
    }
    let dir = tempfile::Builder::new().prefix("quorate-dev-").tempdir().map_err(|error| {
        Error::failed(format!("cannot create a temporary directory: {error}"))
            .hint("set TMPDIR to a writable directory, or use --data-dir")
    })?;
    let served = runtime.block_on(Box::pin(serve(options, dir.path(), docker.clone(), log, signals, report)));
    let volumes = dir.path().join("agent/volumes");
    runtime.block_on(Box::pin(quorate_agent::volumes::release(&volumes, docker)));
    // Wait for pending file writes before deleting the directory.
    drop(runtime);
    served?;
    dir.close().map_err(|error| Error::failed(format!("cannot delete the temporary state: {error}")))?;
    report(Event::StateRemoved);
    Ok(())
}

/// The engine that the user's `docker` command talks to, if it is on this machine.
fn docker_config(report: &dyn Fn(Event)) -> DockerConfig {
    let socket = docker_context::socket().unwrap_or_else(|reason| {
        report(Event::DockerContextIgnored { reason });
        None
    });
    DockerConfig { socket, ..DockerConfig::default() }
}

/// Creates the data directory, checks that it is writable and returns its absolute path.
fn prepare(dir: &Path) -> Result<PathBuf, Error> {
    let prepared = if dir.is_file() {
        Err(std::io::ErrorKind::NotADirectory.into())
    } else {
        std::fs::create_dir_all(dir)
            .and_then(|()| tempfile::tempfile_in(dir))
            .and_then(|_| dir.canonicalize())
    };
    prepared.map_err(|error| {
        Error::failed(format!("cannot write to the data directory {}: {error}", dir.display()))
            .hint("choose a writable --data-dir, or omit the flag to use a temporary directory")
    })
}

async fn serve(
    options: &DevOptions,
    dir: &Path,
    docker: DockerConfig,
    log: LogHandle,
    mut signals: Signals,
    report: &dyn Fn(Event),
) -> Result<(), Error> {
    let mut cluster = DevCluster::start(dir, options.listen, docker, log).await?;
    let work = async {
        cluster.start_node(options).await?;
        report(Event::Ready(cluster.summary()));
        Err(cluster.failed().await)
    };
    let result = tokio::select! {
        result = work => result,
        _ = signals.next() => Ok(()),
    };
    if options.data_dir.is_some() {
        let running_tasks = cluster.running_tasks();
        signals.unless_interrupted(cluster.shutdown()).await;
        return result.inspect(|()| report(Event::StateKept { dir: dir.to_owned(), running_tasks }));
    }
    if result.is_ok() {
        report(Event::StoppingTasks);
        signals.unless_interrupted(Box::pin(cleanup::purge_jobs(&cluster))).await;
    }
    let leftovers = cleanup::leftovers(&cluster);
    cluster.shutdown().await;
    let removed = match leftovers {
        Some(leftovers) => leftovers.remove().await,
        None => Ok(()),
    };
    Error::of_all(result.err().into_iter().chain(removed.err()).collect()).map_or(Ok(()), Err)
}
