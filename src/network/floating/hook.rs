//! Runs the operator's program that points a provider's address at this node.

use std::net::IpAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_base::Mono;
use tokio::process::{Child, Command};

use crate::Node;

/// Two standbys can take the address at once. The loser drops it within milliseconds, and must not call the provider.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// A rival's last call may still be on its way to the provider, and must not arrive after this node's.
const REPEAT_DELAY: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a failure counts against a node that has lost the address.
const FAILURE_MEMORY: Duration = Duration::from_secs(60);

/// The hook of one address.
#[derive(Default)]
pub(super) struct Hook {
    is_holder: bool,
    /// Whether a run has ended since the node took the address.
    has_run: bool,
    due: Option<Mono>,
    running: Option<Run>,
    failure: Option<(String, Mono)>,
}

impl Hook {
    /// Returns whether the node holds the address and has run the hook, if it has one. With `is_contested`, another
    /// node may have called the provider.
    pub(super) fn step(
        &mut self,
        node: &Node,
        address: IpAddr,
        holds: bool,
        is_contested: bool,
        now: Mono,
    ) -> bool {
        let Some(program) = node.config.address_hook.as_ref().filter(|_| holds) else {
            let failure = self.failure.take().filter(|(_, at)| now.since(*at) < FAILURE_MEMORY);
            *self = Self { failure, ..Self::default() };
            return holds;
        };
        if !std::mem::replace(&mut self.is_holder, true) {
            self.due = Some(now.saturating_add(SETTLE_TIME));
        } else if is_contested && self.due.is_none() {
            self.due = Some(now.saturating_add(REPEAT_DELAY));
        }
        if let Some(outcome) = self.running.as_mut().and_then(|run| run.outcome(now)) {
            self.finish(outcome, now);
        }
        if self.running.is_none() && self.due.take_if(|due| *due <= now).is_some() {
            match Run::start(program, address, &node.name, now) {
                Ok(run) => self.running = Some(run),
                Err(error) => self.finish(Err(error.to_string()), now),
            }
        }
        self.has_run
    }

    fn finish(&mut self, outcome: Result<(), String>, now: Mono) {
        self.running = None;
        self.has_run = true;
        self.failure = outcome.err().map(|cause| (cause, now));
        if self.failure.is_some() {
            self.due = Some(now.saturating_add(RETRY_DELAY));
        }
    }

    /// The hook's output stays on the node, because it may show the provider's credentials.
    pub(super) fn problem(&self) -> Option<String> {
        let (cause, _) = self.failure.as_ref()?;
        Some(format!("its address hook failed ({cause}): see network/daemon.log in the agent's directory"))
    }
}

/// Dropping it kills the hook and what that has started.
struct Run {
    child: Child,
    started: Mono,
}

impl Run {
    fn start(program: &Path, address: IpAddr, node: &str, now: Mono) -> std::io::Result<Self> {
        tracing::info!(%address, program = %program.display(), "running the address hook");
        let mut command = Command::new(program);
        command.arg(address.to_string()).arg(node).stdin(Stdio::null()).stdout(std::io::stderr());
        Ok(Self { child: command.process_group(0).spawn()?, started: now })
    }

    fn outcome(&mut self, now: Mono) -> Option<Result<(), String>> {
        match self.child.try_wait() {
            Ok(Some(status)) if status.success() => Some(Ok(())),
            Ok(Some(status)) => Some(Err(status.to_string())),
            Ok(None) => (now.since(self.started) >= TIMEOUT).then(|| Err("timed out".to_owned())),
            Err(error) => Some(Err(error.to_string())),
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(pid) = self.child.id() {
            let _ended = killpg(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
    }
}
