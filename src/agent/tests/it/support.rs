//! Shared test helpers.

pub(crate) mod engine;
pub(crate) mod manager;
mod services;

use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::time::Duration;

use quorate_agent::config::{LogLimits, ShimCommand};
use quorate_base::{Clock, TaskGroup};
use quorate_model::{ContainerSpec, Epoch, JobVersion, Name, RuntimeKind, Slot, StopPolicy, TaskId};
use quorate_runtime::process::ProcessRuntime;
use quorate_runtime::{Exit, Observed, Owner, Unit, Work};

/// The timeout that turns a hang into a failure.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const CLUSTER: &str = "01ARYZ6S41TSV4RRFFQ69G5FAV";

/// The first call of a test whose name ends in `_as_root`.
#[track_caller]
pub(crate) fn require_root() {
    assert!(
        nix::unistd::geteuid().is_root(),
        "this test needs root: run it as root, or leave such tests out with -E 'not test(/_as_root$/)'"
    );
}

pub(crate) fn name(text: &str) -> Name {
    Name::parse("name", text).unwrap()
}

/// Awaits `future`, at most [`TIMEOUT`].
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("{what}: not within {TIMEOUT:?}"))
}

/// Polls `poll` until it returns a value.
pub(crate) async fn until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    soon(what, async {
        loop {
            if let Some(found) = poll() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
}

pub(crate) fn group() -> TaskGroup {
    TaskGroup::new("test", |failure| eprintln!("{failure}"))
}

pub(crate) fn unit(task: u64) -> Unit {
    Unit {
        owner: Owner { cluster: CLUSTER.into(), node: name("n1") },
        epoch: Epoch(1),
        task: TaskId(task),
        container: name("main"),
        namespace: name("default"),
        job: name("web"),
        version: JobVersion(1),
        slot: Slot(0),
    }
}

/// `sh -c SCRIPT` as task `task`.
pub(crate) fn shell(task: u64, script: &str) -> Work {
    let spec = ContainerSpec {
        runtime: RuntimeKind::Process,
        command: ["sh", "-c", script].map(str::to_owned).to_vec(),
        stop: StopPolicy { grace: Duration::from_secs(20), ..StopPolicy::default() },
        ..ContainerSpec::default()
    };
    Work {
        unit: unit(task),
        spec,
        volumes: BTreeMap::new(),
        ports: BTreeMap::new(),
        options: Default::default(),
        secrets: Default::default(),
        sandbox: Default::default(),
    }
}

pub(crate) fn shim() -> ShimCommand {
    ShimCommand { program: env!("CARGO_BIN_EXE_agent-shim-for-tests").into(), args: Vec::new() }
}

pub(crate) fn processes(root: &Path) -> ProcessRuntime {
    ProcessRuntime::new(root.to_owned(), shim(), LogLimits::default(), Clock::system(), group())
}

pub(crate) fn instance(seen: &Observed) -> String {
    match seen {
        Observed::Running { instance, .. } => instance.to_string(),
        other => panic!("does not run: {other:?}"),
    }
}

/// The pid of a running process.
pub(crate) fn pid(seen: &Observed) -> i32 {
    instance(seen).split(':').next().unwrap().parse().unwrap()
}

pub(crate) fn exit(seen: Observed) -> Exit {
    match seen {
        Observed::Exited(exit) => exit,
        other => panic!("has not ended: {other:?}"),
    }
}

/// What a process wrote to `stream` (stdout, stderr) since its output was last rotated.
pub(crate) fn output(dir: &std::path::Path, stream: &str) -> String {
    let text = std::fs::read_to_string(dir.join("output.log")).unwrap_or_default();
    let marks = if stream == "stdout" { ["o", "O"] } else { ["e", "E"] };
    let mut out = String::new();
    for line in text.lines().skip(1) {
        let mut parts = line.splitn(3, ' ');
        let (_, Some(mark), Some(data)) = (parts.next(), parts.next(), parts.next()) else { continue };
        if marks.contains(&mark) {
            out.push_str(data);
            out.push_str(if mark == marks[0] { "\n" } else { "" });
        }
    }
    out
}
