//! Runs the programs that manage disks, and loads the kernel's modules for them.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::volumes::disk::find;

/// The first line has the version of the module, once that is loaded.
pub(super) const STATUS_FILE: &str = "/proc/drbd";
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
    output_of(prepare(command, arguments)?, command, input).await
}

/// Runs a command on paths, and kills it if the result is no longer awaited.
pub(super) async fn run_while_wanted(command: &str, paths: &[&Path]) -> Result<String, Failure> {
    let mut program = prepare(command, paths)?;
    program.kill_on_drop(true);
    output_of(program, command, "").await
}

fn tool_of(command: &str) -> &str {
    command.split(' ').next().unwrap_or_default()
}

fn prepare(command: &str, arguments: &[impl AsRef<OsStr>]) -> Result<Command, Failure> {
    let tool = tool_of(command);
    let mut program = Command::new(find(tool).ok_or_else(|| format!("{tool} is not installed"))?);
    program.args(command.split_whitespace().skip(1)).args(arguments);
    program.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok(program)
}

async fn output_of(mut program: Command, command: &str, input: &str) -> Result<String, Failure> {
    let tool = tool_of(command);
    let mut child = program.spawn()?;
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
    output_of(prepare(command, paths)?, command, "").await
}

/// The same with a time limit, after which the program is left to itself.
pub(in crate::volumes) async fn run(command: &str, paths: &[&Path]) -> Result<String, Failure> {
    let tool = tool_of(command);
    let result = tokio::time::timeout(TIMEOUT, run_patiently(command, paths)).await;
    result.unwrap_or_else(|_| Err(format!("{tool} does not respond").into()))
}

/// Loads the modules, unless the kernel has them. Fails for a DRBD that no disk may be attached to.
pub(super) async fn load_modules() -> Result<(), Failure> {
    if !Path::new("/dev/loop-control").exists() {
        run("modprobe loop", &[]).await?;
    }
    if !Path::new(STATUS_FILE).exists() {
        run("modprobe drbd", &[]).await?;
    }
    match unsupported_drbd(&fs::read_to_string(STATUS_FILE)?) {
        Some(why) => Err(format!("this machine's kernel {why}").into()),
        None => Ok(()),
    }
}

/// What is wrong with a kernel whose DRBD has this [`STATUS_FILE`] or this output of `modinfo`, with the remedy.
pub(super) fn unsupported_drbd(description: &str) -> Option<String> {
    let is_separator = |character: char| character.is_whitespace() || "():".contains(character);
    let words = Vec::from_iter(description.split(is_separator).filter(|word| !word.is_empty()));
    let field = |name: &str| {
        words.array_windows().find_map(|&[key, value]| {
            (key == name && value.starts_with(|first: char| first.is_ascii_digit())).then_some(value)
        })
    };
    // A DRBD 9 that imitates 8.4 has its real version in `core`.
    let version = field("core").or_else(|| field("version"))?;
    (!version.starts_with("8.4.")).then(|| {
        format!(
            "has DRBD {version}, and only 8.4 is supported: remove drbd-dkms or kmod-drbd if one is installed \
             and reboot, or else boot a kernel that has 8.4"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_own_drbd_is_supported() {
        for description in [
            "version: 8.4.11 (api:1/proto:86-101)\nsrcversion: 98E710E58B3041F3046305B \n",
            "filename:       /lib/modules/6.1.0-61-amd64/drbd.ko\nversion:        8.4.11\ndepends:        core\n",
        ] {
            assert_eq!(unsupported_drbd(description), None, "{description}");
        }
    }

    #[test]
    fn drbd_9_is_refused_whatever_it_calls_itself() {
        for description in [
            "version: 9.3.4 (api:2/proto:118-124) (compat 8.4)\n",
            "version: 8.4.11 (api:1/proto:86-101) core: 9.3.4\n",
            "version: 8.4.11 (api:1/proto:86-101)\n(core: 9.3.4)\n",
            "srcversion:     8400\nversion:        9.3.4\n",
            "core:           9.3.4\nversion:        8.4.11\n",
        ] {
            let why = unsupported_drbd(description).unwrap_or_default();
            assert!(why.starts_with("has DRBD 9.3.4,"), "{description}: {why}");
        }
    }
}
