//! The network daemon: a detached process that runs the overlay's data plane, so that it outlives the agent.

mod control;
pub(crate) mod files;
mod protocol;
pub(crate) mod saved;

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use control::{Supervisor, drain, free_control_ports, remove, status};
use quorate_base::TaskGroup;
pub use saved::load;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::listeners::Listeners;
use crate::socket::spawn;
use crate::{DataPlane, Desired, Status, fencing, floating};

/// The daemon's directory within the agent's.
pub const DIRECTORY: &str = "network";
/// The status is repeated this often, as a sign of life.
const HEARTBEAT: Duration = Duration::from_secs(5);
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replaced daemon keeps serving its open connections.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the daemon of `dir`, replacing any other. Its first input is read from standard input.
///
/// # Errors
/// The input or the directory cannot be used.
pub fn main(dir: &Path) -> io::Result<()> {
    let _already_leader = nix::unistd::setsid();
    crate::budget::raise_limit(u64::MAX);
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let input = protocol::decode(&input, None)?;
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(Box::pin(run(dir, input)))
}

async fn run(dir: &Path, input: Desired) -> io::Result<()> {
    let mut initial = load(dir).unwrap_or_default();
    initial.merge(input);
    // First, because the previous daemon closes its sockets when it is asked to hand over.
    let sockets = inherit_listeners(dir);
    let lock = timeout(HANDOVER_TIMEOUT, take_over(dir)).await??;
    let handle = File::open(dir)?;
    let _absent = std::fs::remove_file(files::socket(&handle));
    let listener = UnixListener::bind(files::socket(&handle))?;
    tracing::info!(pid = std::process::id(), revision = initial.map.revision, "network daemon started");

    let tasks = TaskGroup::new("network", |failure| tracing::error!("{failure}"));
    let control = tasks.child("control");
    let status = watch::Sender::new(Status {
        build: initial.node.build.clone(),
        floating: floating::inherited_reports(&initial),
        ..Status::default()
    });
    let desired = watch::Sender::new(initial);
    let mut plane = DataPlane::overlay(dir.to_owned(), sockets, status.clone(), &tasks);
    spawn(&control, "save", keep_saved(dir.to_owned(), desired.subscribe(), control.clone()));
    spawn(&control, "floating", floating::run(dir.to_owned(), desired.subscribe(), status.clone()));
    spawn(&control, "fencing", fencing::Filter::maintain(fencing::Store::of(dir)));
    spawn(&control, "accept", accept(listener, desired.clone(), status, control.clone()));
    tokio::select! {
        () = plane.run(desired.subscribe()) => {}
        () = control.cancelled() => {}
    }
    tracing::info!(pid = std::process::id(), "network daemon stopping");
    let _unfinished = timeout(DRAIN_TIMEOUT, plane.drain(|| drop(lock))).await;
    Ok(())
}

fn inherit_listeners(dir: &Path) -> Listeners {
    let Some(previous) = files::owner(dir) else { return Listeners::default() };
    Listeners::inherit(previous.as_raw()).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot inherit the previous daemon's sockets, so its ports close for a moment");
        Listeners::default()
    })
}

async fn take_over(dir: &Path) -> io::Result<File> {
    let mut previous = control::connect(dir).await.ok();
    if let Some(stream) = &mut previous {
        let _gone = protocol::write(stream, &[]).await;
    }
    loop {
        match files::lock(dir) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => sleep(Duration::from_millis(1)).await,
            result => return result,
        }
    }
}

/// Also stops the daemon when its directory is deleted.
async fn keep_saved(dir: PathBuf, mut desired: watch::Receiver<Desired>, control: TaskGroup) {
    let saver = Arc::new(Mutex::new(saved::Saver::new(dir.clone())));
    let mut unsaved = false;
    let mut has_failed = false;
    while dir.join(files::LOCK).exists() {
        let changed = desired.has_changed().unwrap_or(false);
        let current = desired.borrow_and_update().clone();
        let node = current.node.clone();
        let is_due = quorate_base::sync::lock(&saver).is_due();
        if unsaved || changed || is_due {
            let saver = Arc::clone(&saver);
            let saved =
                quorate_base::tasks::compute(move || quorate_base::sync::lock(&saver).save(current)).await;
            if let Ok(Err(error)) = &saved
                && !has_failed
            {
                tracing::warn!(error, "the network map was not saved; retrying");
            }
            has_failed = !matches!(saved, Ok(Ok(())));
        }
        files::rotate_log(&dir);
        // Managers can resend a map, but not the node's own part, so that is saved without delay.
        unsaved = timeout(SAVE_INTERVAL, desired.clone().wait_for(|now| now.node != node)).await.is_ok();
    }
    control.cancel();
}

async fn accept(
    listener: UnixListener,
    desired: watch::Sender<Desired>,
    status: watch::Sender<Status>,
    control: TaskGroup,
) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                spawn(&control, "client", serve(stream, desired.clone(), status.subscribe(), control.clone()))
            }
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn serve(
    stream: UnixStream,
    desired: watch::Sender<Desired>,
    mut status: watch::Receiver<Status>,
    control: TaskGroup,
) -> io::Result<()> {
    let (mut reader, mut writer) = stream.into_split();
    // Changes refer to the agent's input, which may be behind the daemon's.
    let mut received = None;
    let receive = async {
        loop {
            let frame = protocol::read(&mut reader).await?;
            if frame.is_empty() {
                control.cancel();
                return Ok(());
            }
            let next = protocol::decode(&frame, received.as_ref())?;
            desired.send_modify(|current| current.merge(next.clone()));
            received = Some(next);
        }
    };
    let report = async {
        loop {
            let frame = serde_json::to_vec(&*status.borrow_and_update())?;
            protocol::write(&mut writer, &frame).await?;
            let _unchanged = timeout(HEARTBEAT, status.changed()).await;
        }
    };
    let result = tokio::select! {
        result = receive => result,
        result = report => result,
    };
    let was_agent = received.is_some();
    if was_agent {
        desired.send_if_modified(Desired::lose_leader);
    }
    result
}
