//! Runs `quorate source-worker` on a checkout.

use std::fs::OpenOptions;
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::OFlag;
use prost::Message as _;
use quorate_wire::agent::{SourceDeployment, SourceFault, SourceOrder, SourceOutcome, SourceWork};
use tokio::process::Command;

use super::checkout::Checkout;
use super::failure::Failure;
use super::report::Report;
use super::run_dir::RunDir;
use super::sandbox::{CHECKOUT, Sandbox, find};
use super::{diagnosis, process};

/// The five minutes that restoring may take, and some time to report. The worker keeps its own deadlines.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(315);
const OUTCOME_FILE: &str = "outcome";
const WANTED_FILE: &str = "wanted";
const MAX_OUTCOME_BYTES: u64 = 1 << 20;
/// A panic, an abort for lack of memory or stack, and a segmentation fault. The same commit would cause them again.
const CRASH_CODES: [i32; 3] = [101, 134, 139];

pub(super) struct Worker<'a> {
    pub(super) dir: &'a RunDir,
    pub(super) executable: &'a Path,
    /// Only if the source may build.
    pub(super) docker_socket: Option<&'a Path>,
    pub(super) order: &'a SourceOrder,
    pub(super) deployment: &'a SourceDeployment,
    pub(super) report: &'a Report,
}

/// How a worker has ended, unless with a failure.
enum End {
    Deployed,
    /// It has done nothing, because it needs these submodules.
    Wants(Vec<String>),
    /// It gave no outcome, for this reason, and may have changed the stack.
    Broken(&'static str),
}

impl Worker<'_> {
    /// Returns the submodules that must be added to the checkout first, if there are any.
    pub(super) async fn deploy(&self, checkout: &Checkout<'_>) -> Result<Option<Vec<String>>, Failure> {
        let limit = Duration::from_millis(self.deployment.timeout_ms).saturating_add(RESTORE_TIMEOUT);
        let work = SourceWork {
            unfetched: checkout.unfetched.clone(),
            missing_submodules: checkout.missing_submodules(),
            ..self.work()
        };
        match self.run("deploy", work, limit).await? {
            End::Deployed => Ok(None),
            End::Wants(submodules) => Ok(Some(submodules)),
            End::Broken(reason) => {
                self.restore(format!("deploying the commit {reason}: see the run's log")).await.map(|()| None)
            }
        }
    }

    /// Returns the stack to its fallback revision, and fails with `refusal`.
    pub(super) async fn restore(&self, refusal: String) -> Result<(), Failure> {
        let deployment = Some(SourceDeployment { is_unsettled: true, ..self.deployment.clone() });
        let work = SourceWork { deployment, refusal: refusal.clone(), ..self.work() };
        Err(match self.run("restore", work, RESTORE_TIMEOUT).await? {
            End::Deployed | End::Wants(_) => Failure::commit(refusal),
            End::Broken(reason) => Failure::node(format!("{refusal}; restoring the stack {reason}")),
        })
    }

    fn work(&self) -> SourceWork {
        SourceWork {
            namespace: self.order.namespace.clone(),
            name: self.order.name.clone(),
            deployment: Some(self.deployment.clone()),
            checkout: CHECKOUT.to_owned(),
            outcome_file: format!("/var/tmp/{OUTCOME_FILE}"),
            wanted_file: format!("/var/tmp/{WANTED_FILE}"),
            ..SourceWork::default()
        }
    }

    async fn run(&self, scratch: &str, work: SourceWork, limit: Duration) -> Result<End, Failure> {
        let scratch = self.dir.directory(scratch)?;
        let command = self.command(&scratch, work.refusal.is_empty())?;
        let input = work.encode_to_vec();
        let Ok(output) =
            tokio::time::timeout(limit, Box::pin(process::stream(command, &input, self.report))).await
        else {
            return Ok(End::Broken("did not end in time"));
        };
        let output = output?;
        let wanted_file = scratch.join(WANTED_FILE);
        if let Some(wanted) = read(&wanted_file).filter(|_| output.succeeded()) {
            std::fs::remove_file(wanted_file)?;
            return Ok(End::Wants(String::from_utf8_lossy(&wanted).split('\0').map(str::to_owned).collect()));
        }
        let mut outcome =
            read(&scratch.join(OUTCOME_FILE)).and_then(|bytes| SourceOutcome::decode(bytes.as_slice()).ok());
        self.report.set_result(outcome.as_mut().and_then(|outcome| outcome.result.take()));
        match outcome {
            Some(outcome) if outcome.fault() != SourceFault::Unspecified => {
                Err(Failure { fault: outcome.fault(), message: outcome.message })
            }
            // Success is an empty file, which a worker that died while writing would leave too.
            Some(_) if output.succeeded() => Ok(End::Deployed),
            _ if output.code.is_some_and(|code| CRASH_CODES.contains(&code)) => {
                Ok(End::Broken("crashed or ran out of memory"))
            }
            _ => Err(diagnosis::of_node(&output).unwrap_or_else(|| {
                Failure::node(
                    "the deployment ended without a result: see the run's log, and check the node's memory",
                )
            })),
        }
    }

    fn command(&self, scratch: &Path, needs_files: bool) -> Result<Command, Failure> {
        let mut sandbox = Sandbox::new(self.dir)?;
        // On disk, because a built image passes through it.
        sandbox.writable(scratch, "/var/tmp");
        sandbox.env("TMPDIR", "/var/tmp");
        let files = if needs_files { self.dir.checkout() } else { self.dir.directory("empty")? };
        sandbox.read_only(&files, CHECKOUT);
        // Only the worker knows whether the commit needs these.
        for program in ["sops", "docker"].into_iter().filter_map(find) {
            sandbox.program(&program)?;
        }
        if let Some(socket) = self.docker_socket {
            sandbox.docker(socket);
        }
        sandbox.running_program(self.executable, "quorate");
        let mut command = sandbox.command("quorate")?;
        command.arg("source-worker");
        Ok(command)
    }
}

fn read(path: &Path) -> Option<Vec<u8>> {
    // The sandbox could have left a link or a pipe there.
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    let file = OpenOptions::new().read(true).custom_flags(flags.bits()).open(path).ok()?;
    let mut bytes = Vec::new();
    file.take(MAX_OUTCOME_BYTES).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}
