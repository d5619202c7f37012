//! A machine that is being set up: checks that it qualifies, installs Quorate on it, and runs commands there.

use serde::Deserialize;
use serde_json::Value;

use super::args::SshArgs;
use super::package::{self, Kind, Package};
use super::ssh::{Printed, Ssh};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::{Global, Progress};
use crate::cli::node_flags::SetupArgs;
use crate::cli::print::say;

/// Makes a step wait for one whose connection was dropped, but which is still running.
const TAKE_TURN: &str = r#"exec 9>/run/quorate-setup.lock
flock -w 900 9 || { echo "another set-up of this machine is still running" >&2; exit 1; }
"#;

/// Creates and prints a directory for an upload, and deletes those that dropped connections left long ago.
const UPLOAD_DIR: &str = "find /var/cache -maxdepth 1 -name 'quorate-upload.*' -mmin +60 -exec rm -rf {} +
dir=$(mktemp -d /var/cache/quorate-upload.XXXXXXXX)
chmod 755 \"$dir\"
echo \"$dir\"";

/// Runs Quorate with the first parameter as its standard input. `printf` is built in, so no process shows it.
const QUORATE: &str = r#"input=$1
shift
printf '%s' "$input" | quorate "$@" 9>&-"#;

pub(super) struct Machine<'a> {
    global: &'a Global,
    pub(super) ssh: Ssh,
    facts: Facts,
    package: Option<Package>,
}

/// The output of `probe.sh`.
#[derive(Debug)]
struct Facts(String);

impl Facts {
    fn get(&self, key: &str) -> Option<&str> {
        let values = self.0.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        values.into_iter().find(|value| !value.is_empty())
    }

    /// Fails with the cause and its fix if the machine cannot become a node.
    fn qualify(&self, host: &str, package: Option<Kind>) -> Result<(), Failure> {
        let system = self.get("system").unwrap_or("an unknown system");
        if system != "Linux" {
            return Err(Failure::new(exit::INVALID, format!("{host} runs {system}, but a node needs Linux")));
        }
        if self.get("access").is_none() {
            let user = self.get("user").unwrap_or("this user");
            return Err(Failure::new(
                exit::DENIED,
                format!("{user} cannot use sudo without a password on {host}"),
            )
            .hint(format!("connect as root, or add this line with visudo: {user} ALL=(ALL) NOPASSWD: ALL")));
        }
        if self.get("systemd").is_none() {
            return Err(Failure::new(exit::INVALID, format!("{host} does not run systemd"))
                .hint("run this command on the machine itself, with --foreground instead of --ssh"));
        }
        match package {
            _ if self.keeps_installation(package) => Ok(()),
            None => Err(Failure::new(exit::INVALID, format!("Quorate is not installed on {host}"))
                .hint(package::HINT)),
            Some(Kind::Deb) if self.get("apt").is_none() => Err(Failure::new(
                exit::INVALID,
                format!("{host} cannot install a Debian package, because it has no apt"),
            )
            .hint("give --package the tarball instead")),
            Some(_) => Ok(()),
        }
    }

    /// Nodes are upgraded one at a time in a safe order, so setting up never does that.
    fn keeps_installation(&self, package: Option<Kind>) -> bool {
        self.get("installed").is_some() && (package.is_none() || self.get("node").is_some())
    }
}

impl<'a> Machine<'a> {
    /// Connects and checks that the machine can become a node. Changes nothing.
    pub(super) async fn examine(
        global: &'a Global,
        destination: &str,
        args: &SshArgs,
        setup: &SetupArgs,
    ) -> Result<Self, Failure> {
        if setup.foreground {
            return Err(Failure::new(
                exit::USAGE,
                "--ssh installs a systemd service, so it cannot run in the foreground",
            )
            .hint("remove --foreground and unset QUORATE_FOREGROUND"));
        }
        if setup.dir.data_dir.as_ref().is_some_and(|dir| dir.is_relative()) {
            return Err(Failure::new(
                exit::USAGE,
                "with --ssh, --data-dir must be an absolute path on that machine",
            ));
        }
        let package = args.package.as_deref().map(Package::open).transpose()?;
        let mut ssh = Ssh::new(destination, &args.ssh_options, !global.no_input)?;
        let probed = ssh.run(include_str!("probe.sh"), &[]).await?;
        if probed.stdout.is_empty() {
            return Err(Failure::new(exit::INVALID, format!("cannot run a shell on {destination}"))
                .detail(probed.stderr)
                .hint("connect as a user who may run commands there"));
        }
        let facts = Facts(probed.stdout);
        facts.qualify(destination, package.as_ref().map(|package| package.kind))?;
        ssh.uses_sudo = facts.get("access") == Some("sudo");
        Ok(Self { global, ssh, facts, package })
    }

    pub(super) fn host(&self) -> &str {
        self.ssh.destination()
    }

    /// Whether it had a node when it was examined.
    pub(super) fn was_node(&self) -> bool {
        self.facts.get("node").is_some()
    }

    /// Reports progress on standard error.
    pub(super) fn announce(&self, step: &str) {
        let shows_text = !matches!(self.global.progress, Progress::None | Progress::Json);
        if shows_text && !self.global.quiet {
            say(&format!("{}: {step}", self.host()));
        }
    }

    /// Installs the package, if one is needed.
    pub(super) async fn install(&mut self) -> Result<(), Failure> {
        let Some(package) = self.package.take() else { return Ok(()) };
        if self.facts.keeps_installation(Some(package.kind)) {
            let installed = self.facts.get("installed").unwrap_or_default();
            self.announce(&format!("keeping {installed}, because the machine is already a node"));
            return Ok(());
        }
        self.announce(&format!("installing {}", package.name));
        let created = self.ssh.run(UPLOAD_DIR, &[]).await?;
        if !created.succeeded {
            return Err(Failure::new(exit::ERROR, format!("cannot write to /var/cache on {}", self.host()))
                .detail(created.stderr));
        }
        let kind = if package.kind == Kind::Deb { "deb" } else { "tarball" };
        // apt recognizes a file by its extension.
        let path = format!("{}/quorate.{kind}", created.stdout.trim());
        self.ssh.upload(package.file, &path).await?;
        let script = format!("{TAKE_TURN}{}", include_str!("install.sh"));
        let installed = self.ssh.run(&script, &[kind, &path, &package.bytes.to_string()]).await?;
        if installed.succeeded {
            return Ok(());
        }
        let (exit, hint) = match installed.stdout.trim() {
            "architecture" => (
                exit::INVALID,
                "run make dist on a machine with that architecture and the same or an older glibc",
            ),
            "damaged" => (exit::INVALID, package::HINT),
            _ => (exit::ERROR, "fix that, then repeat this command"),
        };
        let message = format!("cannot install {} on {}", package.name, self.host());
        Err(Failure::new(exit, message).detail(installed.stderr).hint(hint))
    }

    /// Those of `addresses` to which the machine cannot connect.
    pub(super) async fn unreachable(&self, addresses: &[&str]) -> Result<Vec<String>, Failure> {
        let printed = self.ssh.run(include_str!("reach.sh"), addresses).await?;
        Ok(printed.stdout.lines().map(str::to_owned).collect())
    }

    /// Runs Quorate there as root, with `input` on its standard input and JSON lines as its output format.
    pub(super) async fn attempt(&self, words: &[&str], input: &str) -> Result<Printed, Failure> {
        let arguments = [&[input, "--output=jsonl"], words].concat();
        self.ssh.run(&format!("{TAKE_TURN}{QUORATE}"), &arguments).await
    }

    /// Like [`Machine::attempt`], but returns the standard output and fails as the command did.
    pub(super) async fn quorate(&self, words: &[&str], input: &str) -> Result<String, Failure> {
        let printed = self.attempt(words, input).await?;
        if !printed.succeeded {
            return Err(remote_failure(self.host(), &printed.stderr));
        }
        printed.stderr.lines().for_each(|note| self.announce(note));
        Ok(printed.stdout)
    }

    /// Runs `cluster init` or `cluster join` with the user's flags, and returns its report.
    pub(super) async fn set_up(&self, words: &[&str], args: &SshArgs, input: &str) -> Result<Value, Failure> {
        let timeout = self.global.timeout.map(|limit| format!("--timeout={}ms", limit.as_millis()));
        let mut words = words.to_vec();
        words.extend(args.forwarded.iter().map(String::as_str));
        words.extend(timeout.as_deref());
        words.extend(self.global.yes.then_some("--yes"));
        let report = self.quorate(&words, input).await?;
        serde_json::from_str(&report).map_err(|error| self.unexpected(&error))
    }

    pub(super) fn unexpected(&self, why: &dyn std::fmt::Display) -> Failure {
        Failure::new(exit::ERROR, format!("cannot read the answer of Quorate on {}: {why}", self.host()))
            .hint("install the same version there as here")
    }
}

/// The JSON form of a [`Failure`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RemoteError {
    exit_code: u8,
    #[serde(default)]
    message: String,
    #[serde(default)]
    details: Vec<String>,
    #[serde(default)]
    problems: Vec<Value>,
    #[serde(default)]
    hints: Vec<String>,
}

/// Rebuilds the failure that Quorate printed on `host`. Its hints name commands to run there.
pub(super) fn remote_failure(host: &str, stderr: &str) -> Failure {
    let parse = |line: &str| {
        let mut document: Value = serde_json::from_str(line).ok()?;
        serde_json::from_value::<RemoteError>(document.get_mut("error")?.take()).ok()
    };
    let Some(error) = stderr.lines().rev().find_map(parse) else {
        return Failure::new(exit::ERROR, format!("Quorate failed on {host}")).detail(stderr);
    };
    let message = if error.message.is_empty() { "the node's settings are invalid" } else { &error.message };
    let problems = error.problems.iter().filter_map(|problem| Some(problem["message"].as_str()?.to_owned()));
    let failure = Failure::new(error.exit_code, format!("{host}: {message}"));
    let failure = error.details.into_iter().chain(problems).fold(failure, Failure::detail);
    error.hints.into_iter().fold(failure, |failure, hint| {
        let is_command = hint.starts_with("quorate ") || hint.starts_with("journalctl ");
        failure.hint(if is_command { format!("on {host}: {hint}") } else { hint })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::Style;

    const READY: &str = "system=Linux\nuser=ann\naccess=sudo\nsystemd=yes\napt=yes\n";

    #[test]
    fn an_unsuitable_machine_is_refused_with_the_cause() {
        assert!(Facts(READY.to_owned()).qualify("m1", Some(Kind::Deb)).is_ok());
        for (facts, package, cause) in [
            (READY.replace("Linux", "Darwin"), Some(Kind::Deb), "runs Darwin"),
            (READY.replace("access=sudo\n", ""), Some(Kind::Deb), "ann cannot use sudo"),
            (READY.replace("systemd=yes\n", ""), Some(Kind::Deb), "does not run systemd"),
            (READY.replace("apt=yes\n", ""), Some(Kind::Deb), "has no apt"),
            (READY.to_owned(), None, "not installed"),
            (format!("{READY}installed=\n"), None, "not installed"),
        ] {
            let failure = Facts(facts).qualify("m1", package).unwrap_err();
            assert!(failure.message().contains(cause), "{failure:?}");
        }
    }

    #[test]
    fn a_package_never_replaces_the_executable_of_a_node() {
        let keeps = |facts: &str| Facts(facts.to_owned()).keeps_installation(Some(Kind::Deb));
        assert!(keeps("installed=quorate 0.2.0\nnode=yes\n"));
        assert!(!keeps("installed=quorate 0.2.0\n"));
        assert!(!keeps("node=yes\n"));
    }

    #[test]
    fn a_remote_failure_keeps_its_exit_code_and_says_where_to_act() {
        let there = Failure::new(7, "the node exists").detail("why").hint("quorate cluster leave");
        let here = remote_failure("root@m1", &format!("note: first\n{}", there.to_json()));
        assert_eq!(here.exit, 7);
        assert_eq!(
            here.to_text(Style::plain()),
            "error: root@m1: the node exists\n  why\n  hint: on root@m1: quorate cluster leave"
        );
        assert!(remote_failure("m1", "Segmentation fault").to_text(Style::plain()).contains("Segmentation"));
    }
}
