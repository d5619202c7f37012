//! Private network and mount namespaces that disappear with the harness.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};

/// Set once the process is inside the namespaces.
const MARK: &str = "QUORATE_CHAOS_WORLD";
/// Where `ip` keeps named network namespaces.
const NAMES: &str = "/run/netns";

/// Whether this process is inside the namespaces.
pub fn entered() -> bool {
    std::env::var_os(MARK).is_some()
}

/// Re-executes this command in new namespaces. Inside them, sets them up and returns.
///
/// # Errors
/// The namespaces cannot be created; root is required.
pub fn enter() -> Result<()> {
    if entered() {
        std::fs::create_dir_all(NAMES)?;
        run(&["mount", "-t", "tmpfs", "names", NAMES])?;
        return run(&["ip", "link", "set", "lo", "up"]);
    }
    let own = std::env::current_exe().context("cannot locate the chaos executable")?;
    let error = Command::new("unshare")
        .args(["--net", "--mount", "--propagation", "private", "--"])
        .arg(own)
        .args(std::env::args_os().skip(1))
        .env(MARK, "1")
        .exec();
    Err(error).context("cannot start unshare (util-linux)")
}

/// Runs a program to completion.
///
/// # Errors
/// It is not installed or fails. The error includes its standard error.
pub fn run(words: &[&str]) -> Result<()> {
    let (program, args) = words.split_first().context("no program")?;
    let ended = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = match ended {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!("{program} is not installed; chaos/drill.sh installs what the drills need")
        }
        ended => ended.with_context(|| format!("cannot start {program}"))?,
    };
    if !output.status.success() {
        bail!("{}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
