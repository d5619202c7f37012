//! A machine that is being set up or upgraded: checks that it qualifies, installs Quorate on it, and runs commands there.

use serde::Deserialize;
use serde_json::Value;

use super::args::SshArgs;
use super::facts::Facts;
use super::package::{self, Kind, Package};
use super::ssh::{Printed, Ssh};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::{Global, Progress};
use crate::cli::node_flags::SetupArgs;
use crate::cli::print::say;

/// Makes a step wait for one whose connection was dropped, but which is still running.
const TAKE_TURN: &str = r#"exec 9>/run/quorate-setup.lock
flock -w 900 9 || { echo "another set-up or upgrade of this machine is still running" >&2; exit 1; }
"#;

/// Creates and prints a directory for an upload, and deletes those that dropped connections left long ago.
const UPLOAD_DIR: &str = "find /var/cache -maxdepth 1 -name 'quorate-upload.*' -mmin +60 -exec rm -rf {} +
dir=$(mktemp -d /var/cache/quorate-upload.XXXXXXXX)
chmod 755 \"$dir\"
echo \"$dir\"";

const INSTALL: &str = concat!(include_str!("apt.sh"), include_str!("install.sh"));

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

/// What `install.sh` does with an uploaded package.
#[derive(Clone, Copy)]
pub(super) enum Installation {
    First,
    /// Tests an upgrade, and keeps the upload.
    Check,
    Upgrade,
}

/// Decisions from the output of `probe.sh`.
impl Facts {
    /// Fails with the cause and its fix if no node can be managed on the machine.
    fn qualify(&self, host: &str) -> Result<(), Failure> {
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
                .hint("work on the machine itself: set it up with --foreground, and upgrade it by hand"));
        }
        Ok(())
    }

    fn architecture(&self) -> &str {
        self.get("architecture").unwrap_or("an unknown architecture")
    }

    /// The package that setting up installs, if any.
    fn package_for_setup(&self, host: &str, packages: &[Package]) -> Result<Option<Package>, Failure> {
        if self.keeps_installation(!packages.is_empty()) {
            return Ok(None);
        }
        if packages.is_empty() {
            return Err(Failure::new(exit::INVALID, format!("Quorate is not installed on {host}"))
                .hint(package::HINT));
        }
        let kinds: &[Kind] =
            if self.get("apt").is_some() { &[Kind::Deb, Kind::Tarball] } else { &[Kind::Tarball] };
        package::choose(packages, host, self.architecture(), kinds).cloned().map(Some)
    }

    /// Nodes are upgraded one at a time in a safe order, so setting up never does that.
    fn keeps_installation(&self, has_package: bool) -> bool {
        self.get("installed").is_some() && (!has_package || self.get("node").is_some())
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
        let packages = Package::open_all(&args.packages)?;
        let mut machine = Self::connect(global, destination, &args.ssh_options).await?;
        machine.package = machine.facts.package_for_setup(destination, &packages)?;
        if machine.package.is_none() && !packages.is_empty() {
            let installed = machine.facts.get("installed").unwrap_or_default();
            machine.announce(&format!("keeping {installed}, because the machine is already a node"));
        }
        Ok(machine)
    }

    /// Connects and checks for Linux, systemd and root's rights. Changes nothing.
    pub(super) async fn connect(
        global: &'a Global,
        destination: &str,
        ssh_options: &[String],
    ) -> Result<Self, Failure> {
        let mut ssh = Ssh::new(destination, ssh_options, !global.no_input)?;
        let probed = ssh.run(include_str!("probe.sh"), &[]).await?;
        if probed.stdout.is_empty() {
            return Err(Failure::new(exit::INVALID, format!("cannot run a shell on {destination}"))
                .detail(probed.stderr)
                .hint("connect as a user who may run commands there"));
        }
        let facts = Facts(probed.stdout);
        facts.qualify(destination)?;
        ssh.uses_sudo = facts.get("access") == Some("sudo");
        Ok(Self { global, ssh, facts, package: None })
    }

    pub(super) fn architecture(&self) -> &str {
        self.facts.architecture()
    }

    /// Runs `script` once no other step is running on the machine.
    pub(super) async fn run_in_turn(&self, script: &str, arguments: &[&str]) -> Result<Printed, Failure> {
        self.ssh.run(&format!("{TAKE_TURN}{script}"), arguments).await
    }

    pub(super) fn host(&self) -> &str {
        self.ssh.destination()
    }

    /// Whether it had a node when it was examined.
    pub(super) fn was_node(&self) -> bool {
        self.facts.get("node").is_some()
    }

    /// Whether it had Quorate when it was examined.
    pub(super) fn had_quorate(&self) -> bool {
        self.facts.get("installed").is_some()
    }

    /// Reports progress on standard error.
    pub(super) fn announce(&self, step: &str) {
        announce(self.global, &format!("{}: {step}", self.host()));
    }

    /// Installs the package, if one is needed.
    pub(super) async fn install(&mut self) -> Result<(), Failure> {
        let Some(package) = self.package.take() else { return Ok(()) };
        self.announce(&format!("installing {}", package.name));
        let path = self.upload(&package).await?;
        self.run_installer(Installation::First, &package, &path).await.map(drop)
    }

    /// Copies `package` into a new temporary directory, and returns its path there.
    pub(super) async fn upload(&self, package: &Package) -> Result<String, Failure> {
        let created = self.ssh.run(UPLOAD_DIR, &[]).await?;
        if !created.succeeded {
            return Err(Failure::new(exit::ERROR, format!("cannot write to /var/cache on {}", self.host()))
                .detail(created.stderr));
        }
        // apt recognizes a file by its extension.
        let path = format!("{}/quorate.{}", created.stdout.trim(), package.kind.as_str());
        self.ssh.upload(package.file()?, &path).await?;
        Ok(path)
    }

    /// Runs `install.sh` on the upload at `path`, and returns its output.
    pub(super) async fn run_installer(
        &self,
        installation: Installation,
        package: &Package,
        path: &str,
    ) -> Result<String, Failure> {
        let action = match installation {
            Installation::First => "install",
            Installation::Check => "check",
            Installation::Upgrade => "upgrade",
        };
        let arguments = [action, package.kind.as_str(), path, &package.bytes.to_string()];
        let installed = self.run_in_turn(INSTALL, &arguments).await?;
        if installed.succeeded {
            installed.stderr.lines().for_each(|note| self.announce(note));
            return Ok(installed.stdout);
        }
        let (exit, hint) = match installed.stdout.trim() {
            "architecture" => {
                (exit::INVALID, "build the package for that architecture, with the same or an older glibc")
            }
            "dependencies" => (exit::INVALID, "run apt-get update there, or fix what apt reports"),
            "damaged" => (exit::INVALID, package::HINT),
            _ => (exit::ERROR, "install the package by hand there to see why it fails"),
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
        self.run_in_turn(QUORATE, &arguments).await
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

/// Reports progress on standard error.
pub(crate) fn announce(global: &Global, step: &str) {
    let shows_text = !matches!(global.progress, Progress::None | Progress::Json);
    if shows_text && !global.quiet {
        say(step);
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
    let mut failure = Failure::new(error.exit_code, format!("{host}: {message}"));
    failure.is_remote = true;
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
        assert!(Facts(READY.to_owned()).qualify("m1").is_ok());
        for (facts, cause) in [
            (READY.replace("Linux", "Darwin"), "runs Darwin"),
            (READY.replace("access=sudo\n", ""), "ann cannot use sudo"),
            (READY.replace("systemd=yes\n", ""), "does not run systemd"),
            (READY.to_owned(), "not installed"),
            (format!("{READY}installed=\n"), "not installed"),
        ] {
            let facts = Facts(facts);
            let failure = facts.qualify("m1").and_then(|()| facts.package_for_setup("m1", &[])).unwrap_err();
            assert!(failure.message().contains(cause), "{failure:?}");
        }
    }

    #[test]
    fn a_package_never_replaces_the_executable_of_a_node() {
        let keeps = |facts: &str| Facts(facts.to_owned()).keeps_installation(true);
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
