//! The files of the network daemon.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::unistd::Pid;
use quorate_base::durable;

pub(super) const LOCK: &str = "lock";
pub(super) const LOG: &str = "daemon.log";
/// Names the directory of the node that has programmed this host. A reboot clears it along with the kernel's state.
const CLAIM: &str = "/run/quorate-network.owner";
const MAX_LOG_BYTES: u64 = 10 << 20;

pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result.and_then(|()| durable::sync_parent(dir)),
    }
}

/// Replaces a private file atomically and durably.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<(), String> {
    // With a fixed temporary name, crashes do not leave more and more files behind.
    durable::replace_private_via(path, &path.with_extension("tmp"), |file| file.write_all(bytes))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

pub(super) fn rotate_log(dir: &Path) {
    let path = dir.join(LOG);
    if fs::metadata(&path).is_ok_and(|log| log.len() > MAX_LOG_BYTES) {
        let _best_effort = (fs::copy(&path, path.with_extension("log.1")), File::create(&path));
    }
}

/// The socket's path by way of its open directory, because a socket address holds only 107 bytes.
pub(super) fn socket(dir: &File) -> PathBuf {
    format!("/proc/self/fd/{}/socket", dir.as_raw_fd()).into()
}

const WHOLE_FILE: libc::flock =
    libc::flock { l_type: libc::F_WRLCK as _, l_whence: libc::SEEK_SET as _, l_start: 0, l_len: 0, l_pid: 0 };

/// Makes this process the daemon of `dir`, until the file is closed.
pub(super) fn lock(dir: &Path) -> io::Result<File> {
    let mut file = File::options().append(true).create(true).open(dir.join(LOCK))?;
    fcntl(&file, FcntlArg::F_SETLK(&WHOLE_FILE))?;
    let _for_operators = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    Ok(file)
}

/// The process that holds the lock.
pub(super) fn owner(dir: &Path) -> Option<Pid> {
    let mut lock = WHOLE_FILE;
    fcntl(File::open(dir.join(LOCK)).ok()?, FcntlArg::F_GETLK(&mut lock)).ok()?;
    (i32::from(lock.l_type) != libc::F_UNLCK && lock.l_pid > 0).then(|| Pid::from_raw(lock.l_pid))
}

/// The right to program this host. Device and table names are fixed, so only one node can have it.
pub(crate) struct HostClaim;

impl HostClaim {
    pub(crate) fn take(dir: &Path) -> Result<Self, String> {
        match fs::read_link(CLAIM) {
            Ok(_) if Self::of(dir).is_some() => return Ok(Self),
            Ok(other) if other.exists() => {
                return Err(format!(
                    "the node with {} already runs the overlay network on this machine, which can have only one",
                    other.display()
                ));
            }
            Ok(_) => Self.release(),
            Err(_) => {}
        }
        let linked = dir.canonicalize().and_then(|dir| std::os::unix::fs::symlink(dir, CLAIM));
        linked.map(|()| Self).map_err(|error| format!("cannot create {CLAIM}: {error}"))
    }

    pub(crate) fn of(dir: &Path) -> Option<Self> {
        (fs::read_link(CLAIM).ok()? == dir.canonicalize().ok()?).then_some(Self)
    }

    pub(super) fn release(self) {
        let _absent = fs::remove_file(CLAIM);
    }
}
