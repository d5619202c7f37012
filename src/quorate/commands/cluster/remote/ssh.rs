//! Runs shell scripts on another machine through the system's `ssh`.
//!
//! A script and its arguments travel on standard input. They therefore appear on no command line and in no sudo log,
//! and the user's login shell, which may be any shell, never interprets them.

use std::process::{Output, Stdio};

use quorate_daemon_shared::quoted;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::cli::exit;
use crate::cli::failure::Failure;

/// The exit code with which `ssh` reports its own failure.
const CONNECTION_FAILED: i32 = 255;

/// Precedes a script's output, because shell start-up files may print anything.
const MARKER: &str = "--- quorate ---\n";

/// `ssh` keeps the first value of each option, so the user's options override these.
const OPTIONS: [&str; 8] = [
    "ConnectTimeout=15",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=6",
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
    // One connection serves all steps, so that a password or a security key is asked for once.
    "ControlMaster=auto",
    "ControlPersist=60",
    "LogLevel=ERROR",
];

/// What a script printed.
#[derive(Debug)]
pub(super) struct Printed {
    pub(super) succeeded: bool,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

#[derive(Debug)]
pub(super) struct Ssh {
    destination: String,
    options: Vec<String>,
    /// Whether scripts run through sudo.
    pub(super) uses_sudo: bool,
    /// Holds the socket of the shared connection.
    _sockets: TempDir,
}

impl Ssh {
    /// Does not connect yet.
    pub(super) fn new(destination: &str, user_options: &[String], may_prompt: bool) -> Result<Self, Failure> {
        // Not TMPDIR, because the path of a socket is limited to about 100 bytes.
        let sockets = tempfile::Builder::new().prefix("quorate-ssh-").tempdir_in("/tmp");
        let sockets =
            sockets.map_err(|error| Failure::new(exit::ERROR, format!("cannot write to /tmp: {error}")))?;
        let mut options = user_options.to_vec();
        options.extend(OPTIONS.map(str::to_owned));
        options.push(format!("ControlPath={}/control", sockets.path().display()));
        options.extend((!may_prompt).then(|| "BatchMode=yes".to_owned()));
        Ok(Self { destination: destination.to_owned(), options, uses_sudo: false, _sockets: sockets })
    }

    pub(super) fn destination(&self) -> &str {
        &self.destination
    }

    fn command(&self, flags: &[&str]) -> std::process::Command {
        let mut command = std::process::Command::new("ssh");
        command.args(self.options.iter().flat_map(|option| ["-o", option]));
        command.args(flags).arg("--").arg(&self.destination);
        command
    }

    fn remote(&self, line: &str) -> Command {
        let mut command = Command::from(self.command(&["-T"]));
        command.arg(if self.uses_sudo { format!("sudo -n -H {line}") } else { line.to_owned() });
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// The host name that `ssh` connects to, after applying its configuration.
    pub(super) async fn host_name(&self) -> Option<String> {
        let output = Command::from(self.command(&["-G"])).output().await.ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        text.lines().find_map(|line| line.strip_prefix("hostname ")).map(str::to_owned)
    }

    /// Runs `script` with the positional parameters `arguments`. Fails only if it could not run to its end.
    pub(super) async fn run(&self, script: &str, arguments: &[&str]) -> Result<Printed, Failure> {
        let mut child = self.remote("sh -s").stdin(Stdio::piped()).spawn().map_err(cannot_run)?;
        if let Some(mut stdin) = child.stdin.take() {
            // If ssh has failed, its exit status explains more than the broken pipe.
            let _ = stdin.write_all(program(script, arguments).as_bytes()).await;
        }
        self.printed(&child.wait_with_output().await.map_err(cannot_run)?)
    }

    /// Copies `file` to `path`, which must need no quoting.
    pub(super) async fn upload(&self, file: std::fs::File, path: &str) -> Result<(), Failure> {
        let line = format!("sh -c 'cat >{path}'");
        let child = self.remote(&line).stdin(file).spawn().map_err(cannot_run)?;
        let printed = self.printed(&child.wait_with_output().await.map_err(cannot_run)?)?;
        if printed.succeeded {
            return Ok(());
        }
        Err(Failure::new(exit::ERROR, format!("cannot copy the package to {}", self.destination))
            .detail(printed.stderr)
            .hint("free some disk space there, then repeat this command"))
    }

    fn printed(&self, output: &Output) -> Result<Printed, Failure> {
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if output.status.code().is_none_or(|code| code == CONNECTION_FAILED) {
            let message = format!("the SSH connection to {} failed", self.destination);
            let cause = if stderr.is_empty() { "it was closed halfway".to_owned() } else { stderr };
            return Err(Failure::new(exit::UNAVAILABLE, message).detail(cause).hint(format!(
                "check that ssh {} works, then repeat this command; it continues where it stopped",
                self.destination
            )));
        }
        let stdout = stdout.split_once(MARKER).map(|(_, own)| own.to_owned()).unwrap_or_default();
        Ok(Printed { succeeded: output.status.success(), stdout, stderr })
    }
}

impl Drop for Ssh {
    fn drop(&mut self) {
        let has_own_socket = self.options.iter().filter(|option| is_control_path(option)).count() == 1;
        if has_own_socket {
            // The connection would also end by itself after a minute.
            let _ = self.command(&["-O", "exit"]).output();
        }
    }
}

fn is_control_path(option: &str) -> bool {
    option.trim_start().to_lowercase().starts_with("controlpath")
}

fn cannot_run(error: std::io::Error) -> Failure {
    Failure::new(exit::ERROR, format!("cannot run ssh: {error}")).hint("install the OpenSSH client")
}

/// Wraps a script so that none of it runs unless all of it has arrived: the shell parses a whole `{ }` first.
fn program(script: &str, arguments: &[&str]) -> String {
    let arguments: Vec<String> = arguments.iter().map(|argument| quoted(argument)).collect();
    format!(
        "{{\nset -eu -- {}\nexport LC_ALL=C.UTF-8 PATH=\"/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH\"\n\
         cd /\nprintf '%s' '{MARKER}'\n{script}\n}} </dev/null\n",
        arguments.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(text: &str) -> String {
        let output = std::process::Command::new("sh").args(["-c", text]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn arguments_stay_text() {
        let arguments = ["a b", "it's", "$(id) `id` \\ \"", "two\nlines", "", "-x", "*"];
        let printed = shell(&program(r#"printf '<%s>' "$@""#, &arguments));
        assert_eq!(printed, format!("{MARKER}<{}>", arguments.join("><")));
    }

    #[test]
    fn a_script_that_is_cut_off_does_nothing() {
        let whole = program("echo first\necho second", &["a"]);
        for end in 0..whole.rfind('}').unwrap() {
            assert_eq!(shell(&whole[..end]), "", "cut at {end}");
        }
    }
}
