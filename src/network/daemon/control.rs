//! Starts, feeds, replaces and removes the daemon from another process.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use quorate_base::Clock;
use quorate_proto::common::FloatingReport;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::files::{self, HostClaim};
use super::protocol;
use crate::host::{command, firewall, links};
use crate::{Desired, Status, fencing, floating, plan};

/// A daemon that is silent for this long is killed.
const SILENCE: Duration = Duration::from_secs(30);
/// The minimum interval between starts.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// Keeps a daemon running.
#[derive(Clone, Debug)]
pub struct Supervisor {
    /// The daemon's directory.
    pub dir: PathBuf,
    /// The executable, which calls [`super::main`] with its last argument.
    pub program: PathBuf,
    /// The arguments before the directory.
    pub args: Vec<String>,
}

impl Supervisor {
    /// Relays `desired` and `status` until it is dropped, which leaves the daemon running.
    pub async fn run(&self, desired: watch::Receiver<Desired>, status: &watch::Sender<Status>) {
        let clock = Clock::system();
        let mut _child = None;
        let mut earliest = clock.monotonic();
        loop {
            if let Ok(stream) = connect(&self.dir).await {
                match relay(stream, desired.clone(), status).await {
                    Ok(()) => tracing::info!("replacing the network daemon of another executable"),
                    Err(error) => {
                        tracing::warn!(%error, "lost the network daemon; restarting it");
                        stop(&self.dir).await;
                    }
                }
            }
            clock.sleep_until(earliest).await;
            earliest = clock.monotonic().saturating_add(RESTART_INTERVAL);
            let input = protocol::encode(&desired.borrow());
            match timeout(SILENCE, self.start(&input)).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(started) => _child = Some(started),
                Err(error) => {
                    let log = self.dir.join(files::LOG);
                    let problem = format!("cannot start the network daemon: {error}; see {}", log.display());
                    let next = without_daemon(&status.borrow(), &desired.borrow(), problem);
                    publish(status, next);
                }
            }
        }
    }

    /// Starts a daemon and waits until it has taken over.
    async fn start(&self, input: &[u8]) -> io::Result<tokio::process::Child> {
        files::create_dir(&self.dir)?;
        let log = File::options().append(true).create(true).open(self.dir.join(files::LOG));
        let mut child = tokio::process::Command::new(&self.program)
            .args(&self.args)
            .arg(self.dir.canonicalize()?)
            .current_dir("/")
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log.map_or_else(|_| Stdio::null(), Stdio::from))
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input).await?;
        }
        let pid = child.id().map(u32::cast_signed);
        while connect(&self.dir).await.and_then(|stream| stream.peer_cred()).ok().and_then(|peer| peer.pid())
            != pid
        {
            if let Some(exit) = child.try_wait()? {
                return Err(io::Error::other(exit.to_string()));
            }
            sleep(POLL).await;
        }
        Ok(child)
    }
}

/// The status while no daemon runs. The kernel keeps the rules, so the remaining tasks can still restart in place.
fn without_daemon(last: &Status, desired: &Desired, problem: String) -> Status {
    // keepalived runs on, so the other nodes must keep it as their peer.
    let floating = last.floating.iter().map(|report| FloatingReport {
        holds: false,
        ready: false,
        problem: problem.clone(),
        ..report.clone()
    });
    let mut next = Status {
        problem: Some(problem.clone()),
        address: last.address,
        wireguard_key: last.wireguard_key.clone(),
        gateway: last.gateway,
        mtu: last.mtu,
        tunnel_faults: last.tunnel_faults.clone(),
        floating: floating.collect(),
        ..Status::default()
    };
    let Some(node) = desired.node_id() else { return next };
    for (address, _) in plan::members(desired.map.tasks_on(node)) {
        if let Some(fault) = last.tasks.get(&address) {
            next.tasks.insert(address, fault.clone());
        }
    }
    next
}

fn publish(status: &watch::Sender<Status>, next: Status) {
    status.send_if_modified(|status| {
        next.log_changes(status);
        std::mem::replace(status, next) != *status
    });
}

/// Returns `Ok` when the daemon is to be replaced.
async fn relay(
    stream: UnixStream,
    desired: watch::Receiver<Desired>,
    status: &watch::Sender<Status>,
) -> io::Result<()> {
    let (mut reader, mut writer) = stream.into_split();
    let send = protocol::send_changes(&mut writer, desired.clone());
    let receive = async {
        loop {
            let next: Status =
                serde_json::from_slice(&timeout(SILENCE, protocol::read(&mut reader)).await??)?;
            let outdated = is_replaceable(&desired.borrow(), &next);
            if next.applied.is_some() {
                publish(status, next);
            }
            if outdated {
                return Ok(());
            }
        }
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}

/// A daemon of another executable stays until the agent knows everything that it does.
fn is_replaceable(desired: &Desired, status: &Status) -> bool {
    status.build != desired.node.build
        && status.applied <= Some(desired.map.version())
        && desired.has_gateway_secrets()
}

pub(super) async fn connect(dir: &Path) -> io::Result<UnixStream> {
    let handle = File::open(dir)?;
    UnixStream::connect(files::socket(&handle)).await
}

/// Asks the daemon of `dir` for its status.
///
/// # Errors
/// It is not running or does not respond.
pub async fn status(dir: &Path) -> io::Result<Status> {
    let (mut reader, _writer) = connect(dir).await?.into_split();
    Ok(serde_json::from_slice(&timeout(super::HEARTBEAT, protocol::read(&mut reader)).await??)?)
}

/// Stops the daemon of `dir` if it publishes one of the node's `control` addresses without knowing them, as after a
/// change of the configuration. It would keep the manager from starting, and with it the agent that replaces the daemon.
pub async fn free_control_ports(dir: &Path, control: &[SocketAddr]) {
    let Some(saved) = super::load(dir).filter(|saved| saved.node.config.control != control) else { return };
    let ports = plan::ports::plan(&saved);
    if let Some(port) = ports.keys().find(|port| control.iter().any(|own| port.overlaps(*own))) {
        tracing::warn!(
            "restarting the network daemon, which publishes {port} although this node listens on it"
        );
        stop(dir).await;
    }
}

/// Lets the daemon of `dir` close its ports and finish its open connections, and kills it after `limit`. Then
/// releases the floating addresses that no other node has taken. No [`Supervisor`] may be running.
pub async fn drain(dir: &Path, limit: Duration) {
    finish_connections(dir, limit).await;
    if let Some(claim) = HostClaim::of(dir) {
        Box::pin(floating::release_all(&claim)).await;
    }
}

async fn finish_connections(dir: &Path, limit: Duration) {
    let Some(pid) = files::owner(dir) else { return };
    let drained = async {
        let mut stream = connect(dir).await?;
        protocol::write(&mut stream, &[]).await?;
        // The daemon releases its lock before it has drained. The link is also gone from a zombie.
        while std::fs::read_link(format!("/proc/{pid}/exe")).is_ok() {
            sleep(POLL).await;
        }
        io::Result::Ok(())
    };
    if !matches!(timeout(limit, drained).await, Ok(Ok(()))) {
        let _ended = kill(pid, Signal::SIGKILL);
    }
}

/// Kills the daemon and the commands that it runs.
async fn stop(dir: &Path) {
    let Some(pid) = files::owner(dir) else { return };
    let _ended = nix::sys::signal::killpg(pid, Signal::SIGKILL).or_else(|_| kill(pid, Signal::SIGKILL));
    let ended = async {
        while files::owner(dir) == Some(pid) {
            sleep(POLL).await;
        }
    };
    let _stuck = timeout(SILENCE, ended).await;
}

/// Stops the daemon of `dir` and removes its devices, routes, rules and files. Touches the host only if that daemon did.
///
/// # Errors
/// Something could not be removed. Calling it again continues.
pub async fn remove(dir: &Path) -> Result<(), String> {
    if !dir.exists() {
        return Ok(());
    }
    stop(dir).await;
    if let Some(claim) = HostClaim::of(dir) {
        Box::pin(floating::release_all(&claim)).await;
        Box::pin(links::remove()).await?;
        firewall::close().await?;
        // Listing fails if the table was never loaded, as on a kernel without nftables.
        if command::run("nft --terse list table inet quorate", "").await.is_ok() {
            command::run("nft -f -", plan::ruleset::DELETE).await?;
        }
        Box::pin(fencing::Filter::remove(&fencing::Store::of(dir))).await?;
        claim.release();
    }
    std::fs::remove_dir_all(dir).map_err(|error| format!("cannot delete {}: {error}", dir.display()))
}
