//! Runs the programs that manage disks, and finds out whether the machine has what they need.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::OnceCell;

use crate::volumes::disk::find;

/// Each program, with its package in Debian.
const NEEDED: [(&str, &str); 7] = [
    ("drbdsetup", "drbd-utils"),
    ("drbdmeta", "drbd-utils"),
    ("mkfs.ext4", "e2fsprogs"),
    ("resize2fs", "e2fsprogs"),
    ("losetup", "mount"),
    ("mount", "mount"),
    ("nft", "nftables"),
];
/// The first line has the version of the module, once that is loaded.
pub(super) const STATUS_FILE: &str = "/proc/drbd";
/// The program that the kernel runs for the events of all devices.
const HELPER_PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";
/// The limit for a program that does not wait for a disk's writes.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A program that has failed.
#[derive(Debug)]
pub(in crate::volumes) struct Failure {
    pub(super) code: Option<i32>,
    pub(in crate::volumes) message: String,
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        quorate_base::durable::error_text(&error).into()
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { code: None, message }
    }
}

/// Runs `command`, whose words have no spaces, with further arguments and an input. Returns its output.
pub(super) async fn run_with(command: &str, arguments: &[&OsStr], input: &str) -> Result<String, Failure> {
    let mut words = command.split_whitespace();
    let tool = words.next().unwrap_or_default();
    let program = find(tool).ok_or_else(|| format!("{tool} is not installed"))?;
    let mut child = Command::new(program)
        .args(words)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that does not read it says why.
        let _unread = stdin.write_all(input.as_bytes()).await;
    }
    let output = child.wait_with_output().await?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let message = format!("{tool} failed: {}", Vec::from_iter(text.split_whitespace()).join(" "));
    Err(Failure { code: output.status.code(), message })
}

/// Runs a command on paths, for as long as it takes.
pub(super) async fn run_patiently(command: &str, paths: &[&Path]) -> Result<String, Failure> {
    run_with(command, &Vec::from_iter(paths.iter().map(|path| path.as_os_str())), "").await
}

/// The same with a time limit, after which the program is left to itself.
pub(in crate::volumes) async fn run(command: &str, paths: &[&Path]) -> Result<String, Failure> {
    let tool = command.split(' ').next().unwrap_or_default();
    let result = tokio::time::timeout(TIMEOUT, run_patiently(command, paths)).await;
    result.unwrap_or_else(|_| Err(format!("{tool} does not respond").into()))
}

/// Loads the modules, unless the kernel has them.
pub(super) async fn load_modules() -> Result<(), Failure> {
    if !Path::new("/dev/loop-control").exists() {
        run("modprobe loop", &[]).await?;
    }
    if !Path::new(STATUS_FILE).exists() {
        run("modprobe drbd", &[]).await?;
    }
    Ok(())
}

/// The version of the DRBD module that is loaded, or else of the one that would be. `None` if there is none.
async fn module_version() -> Option<String> {
    if let Ok(status) = fs::read_to_string(STATUS_FILE) {
        return status.split_whitespace().nth(1).map(str::to_owned);
    }
    // An idle node asks again and again.
    static INSTALLED: OnceCell<String> = OnceCell::const_new();
    INSTALLED.get_or_try_init(|| run("modinfo --field version drbd", &[])).await.ok().cloned()
}

/// Why this machine cannot have synchronous volumes, with the remedy. Changes nothing.
pub async fn sync_obstacle() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("its agent does not run as root: run it as a service".to_owned());
    }
    if let Some((tool, package)) = NEEDED.into_iter().find(|(tool, _)| find(tool).is_none()) {
        return Some(format!("{tool} is not installed: install the package {package}"));
    }
    match module_version().await {
        Some(version) if version.starts_with("8.4") => foreign_helper(),
        Some(version) => Some(format!(
            "its DRBD module is version {version}, and only the kernel's own 8.4 is supported: use another node"
        )),
        None => Some(
            "its kernel has no DRBD module: install a kernel that has it, on Ubuntu with linux-modules-extra"
                .to_owned(),
        ),
    }
}

/// The program that the kernel runs for every device. `None` while the module is not loaded.
fn helper() -> Option<String> {
    Some(fs::read_to_string(HELPER_PARAMETER).ok()?.trim().to_owned())
}

fn foreign_helper() -> Option<String> {
    let other = helper().filter(|helper| !helper.ends_with("/drbdadm"))?;
    Some(format!(
        "its DRBD helper is {other:?}, which can lose writes: set {HELPER_PARAMETER} to /sbin/drbdadm"
    ))
}

/// What in the machine's own DRBD configuration can break synchronous volumes, with the remedy. Changes nothing.
pub async fn sync_hazard() -> Option<String> {
    helper()?;
    let failure = run("drbdadm dump", &[]).await.err()?;
    Some(format!(
        "no copy can catch up while drbdadm rejects /etc/drbd.d, so correct that: {}",
        failure.message
    ))
}
