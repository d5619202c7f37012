//! Builds the bubblewrap command that confines a program. The sandbox shares only the node's network.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tokio::process::Command;

use super::failure::Failure;
use super::process;
use super::run_dir::{RunDir, sandbox_user};
use super::switch::{Staged, Switch, setpriv_arguments};

/// Where sandboxes see the commit's files. It is constant, because paths can end up in jobs.
pub(super) const CHECKOUT: &str = "/checkout";
/// Holds the programs that the agent has chosen.
const BIN: &str = "/run/bin";
const DOCKER_SOCKET: &str = "/run/docker.sock";

/// Not all of `/usr`, because `/usr/local/etc` and `/usr/src` may hold an operator's files.
const PROGRAM_DIRS: &str = "/bin /lib /lib64 /usr/bin /usr/lib /usr/lib64 /usr/libexec /usr/local/bin \
    /usr/local/lib /usr/local/lib64 /usr/local/libexec /nix/store";
/// What the dynamic linker, DNS and TLS read.
const SYSTEM_FILES: &str = "/etc/ld.so.cache /etc/resolv.conf /etc/hosts /etc/ssl/certs /etc/ssl/cert.pem \
    /etc/ssl/ca-bundle.pem /etc/pki/tls/certs /etc/pki/ca-trust/extracted /etc/ca-certificates/extracted \
    /etc/crypto-policies /usr/share/crypto-policies /usr/share/ca-certificates /usr/local/share/ca-certificates";
/// What a program in `PREFIX/bin` may need from its prefix.
const PREFIX_PARTS: [&str; 4] = ["lib", "lib64", "libexec", "ssl/cacert.pem"];
const ISOLATION: &str = "--die-with-parent --new-session --unshare-pid --unshare-ipc --unshare-uts \
    --hostname source --cap-drop ALL --proc /proc --remount-ro /proc --dev /dev --perms 1777 --tmpfs /tmp";

/// Sets what bubblewrap has no options for, and then becomes it.
///
/// Each process may allocate 4 GiB, and is the first to be killed if the node runs out of memory. `ulimit` fails only if
/// the agent's own limit is lower.
const LAUNCHER: &str = r#"umask 022
trap "" XFSZ
{ ulimit -c 0; ulimit -d 4194304; ulimit -f "${FILE_BLOCKS:-unlimited}"; echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null
[ -z "$EXECUTABLE" ] || exec 3<"$EXECUTABLE"
unset FILE_BLOCKS EXECUTABLE
exec "$@""#;
/// The unit of `ulimit -f`.
const BLOCK_BYTES: u64 = 512;

pub(super) struct Sandbox<'a> {
    dir: &'a RunDir,
    /// The launcher, with the environment.
    command: Command,
    /// Those of bubblewrap.
    options: Vec<OsString>,
    staged: Staged,
    /// The group that may use Docker's socket.
    group: Option<u32>,
}

impl<'a> Sandbox<'a> {
    pub(super) fn new(dir: &'a RunDir) -> Result<Self, Failure> {
        let mut command = Command::new("/bin/sh");
        command.env_clear().current_dir("/").args(["-c", LAUNCHER, "sandbox"]);
        command.arg(require("nice", "coreutils")?).args(["-n", "10"]);
        command
            .env("PATH", format!("{BIN}:/usr/local/bin:/usr/bin:/bin"))
            .env("HOME", "/tmp")
            .env("LC_ALL", "C");
        let options = ISOLATION.split_whitespace().map(OsString::from).collect();
        let mut sandbox = Self { dir, command, options, staged: Staged::default(), group: None };
        for path in PROGRAM_DIRS.split_whitespace().chain(SYSTEM_FILES.split_whitespace()) {
            sandbox.show(Path::new(path));
        }
        let user = sandbox_user().filter(|_| dir.switch() == Switch::Inside).unwrap_or(0);
        // ssh refuses to run as a user without an entry.
        sandbox.read_only(
            &dir.file("passwd", &format!("source:x:{user}:{user}::/tmp:/bin/sh\n"))?,
            "/etc/passwd",
        );
        // The node's own file may name services whose sockets are hidden.
        sandbox.read_only(&dir.file("nsswitch", "passwd: files\nhosts: files dns\n")?, "/etc/nsswitch.conf");
        Ok(sandbox)
    }

    /// Unlike an argument, a variable is hidden from other users.
    pub(super) fn env(&mut self, name: &str, value: &str) {
        self.command.env(name, value);
    }

    pub(super) fn read_only(&mut self, source: &Path, target: impl AsRef<Path>) {
        self.bind("--ro-bind", source, target.as_ref());
    }

    pub(super) fn writable(&mut self, source: &Path, target: &str) {
        self.bind("--bind", source, Path::new(target));
    }

    /// Writing a larger file fails with "File too large".
    pub(super) fn limit_files(&mut self, bytes: u64) {
        self.env("FILE_BLOCKS", &bytes.div_ceil(BLOCK_BYTES).to_string());
    }

    /// Puts a program of the node on the sandbox's `PATH`.
    pub(super) fn program(&mut self, path: &Path) -> Result<(), Failure> {
        let real = path.canonicalize()?;
        let is_visible = PROGRAM_DIRS.split_whitespace().any(|dir| real.starts_with(dir));
        if !is_visible {
            self.show(&real);
            if let Some(prefix) = real.parent().filter(|dir| dir.ends_with("bin")).and_then(Path::parent) {
                for part in PREFIX_PARTS {
                    self.show(&prefix.join(part));
                }
            }
        }
        self.add("--symlink", real.as_os_str(), &Path::new(BIN).join(path.file_name().unwrap_or_default()));
        Ok(())
    }

    /// Puts a running program on the sandbox's `PATH`, even if its file is private or an upgrade has replaced it.
    pub(super) fn running_program(&mut self, path: &Path, name: &str) {
        let is_public = |real: &PathBuf| real.metadata().is_ok_and(|file| file.mode() & 0o005 == 0o005);
        if let Some(real) = path.canonicalize().ok().filter(is_public) {
            return self.read_only(&real, Path::new(BIN).join(name));
        }
        // A file that was deleted can be copied, but not mounted.
        self.command.env("EXECUTABLE", path);
        self.push(["--perms", "0555", "--file", "3"]);
        self.push([Path::new(BIN).join(name)]);
    }

    pub(super) fn docker(&mut self, socket: &Path) {
        // A commit that builds nothing needs no engine. The worker reports it if one is missing.
        let Ok(metadata) = socket.metadata() else { return };
        self.group = Some(metadata.gid());
        self.read_only(socket, DOCKER_SOCKET);
        self.env("DOCKER_HOST", &format!("unix://{DOCKER_SOCKET}"));
    }

    /// The command, to which the program's arguments can be added.
    pub(super) fn command(mut self, program: &str) -> Result<Command, Failure> {
        const LAST: [&str; 5] = ["--remount-ro", "/", "--chdir", "/", "--"];
        // The files of the sandbox's user then seem to be root's, as they are on other nodes.
        const USER_NAMESPACE: [&str; 5] = ["--unshare-user", "--uid", "0", "--gid", "0"];
        let bwrap = require("bwrap", "bubblewrap")?;
        // Even without capabilities, user 0 owns the kernel's settings and the device files.
        match (sandbox_user(), self.dir.switch()) {
            (Some(user), Switch::Inside) => {
                self.program(&require("setpriv", "util-linux")?)?;
                for capability in ["CAP_SETUID", "CAP_SETGID", "CAP_SETPCAP"] {
                    self.push(["--cap-add", capability]);
                }
                self.push(LAST);
                self.push(["setpriv"]);
                self.push(setpriv_arguments(user, self.group));
            }
            (Some(user), Switch::Before) => {
                self.command.args(std::mem::take(&mut self.staged).command_line(self.dir)?);
                self.command.arg(require("setpriv", "util-linux")?).args(setpriv_arguments(user, self.group));
                self.push(USER_NAMESPACE);
                self.push(LAST);
            }
            (None, _) => {
                self.push(USER_NAMESPACE);
                self.push(LAST);
            }
        }
        self.command.arg(bwrap).args(self.options).arg(program);
        Ok(self.command)
    }

    /// Shows a path of the node in its usual place, if it exists.
    fn show(&mut self, path: &Path) {
        let Ok(real) = path.canonicalize() else { return };
        let holds_agents_data = self.dir.path().starts_with(&real);
        if !holds_agents_data {
            self.read_only(&real, path);
        }
    }

    fn bind(&mut self, option: &str, source: &Path, target: &Path) {
        let source = match self.dir.switch() {
            Switch::Inside => source.to_owned(),
            Switch::Before => self.staged.reach(source),
        };
        self.add(option, source.as_os_str(), target);
    }

    fn add(&mut self, option: &str, source: &OsStr, target: &Path) {
        // The parents that bubblewrap creates for a mount are closed to other users.
        if let Some(parent) = target.parent() {
            self.push([OsStr::new("--dir"), parent.as_os_str()]);
        }
        self.push([OsStr::new(option), source, target.as_os_str()]);
    }

    fn push(&mut self, options: impl IntoIterator<Item = impl Into<OsString>>) {
        self.options.extend(options.into_iter().map(Into::into));
    }
}

/// Whether the node lets a sandbox start in this way. `parent` gets its files.
pub(super) async fn starts(parent: &Path, switch: Switch) -> bool {
    let Ok(dir) = RunDir::create(parent, switch) else { return false };
    let Ok(command) = Sandbox::new(&dir).and_then(|sandbox| sandbox.command("true")) else { return false };
    Box::pin(process::capture(command)).await.is_ok_and(|output| output.succeeded())
}

/// Looks for a program on the agent's `PATH`.
pub(super) fn find(name: &str) -> Option<PathBuf> {
    let dirs = std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    std::env::split_paths(&dirs).filter(|dir| dir.is_absolute()).map(|dir| dir.join(name)).find(is_executable)
}

pub(super) fn require(name: &str, package: &str) -> Result<PathBuf, Failure> {
    find(name).ok_or_else(|| {
        Failure::node(format!("{name} was not found: install the package {package} on the node"))
    })
}
