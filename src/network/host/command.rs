//! Runs the system's networking programs.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt as _;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Finds a program, also in the `sbin` directories, which users' search paths often lack.
pub(crate) fn locate(program: &str) -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    directories.map(|directory| directory.join(program)).find(|path| path.is_file()).ok_or_else(|| {
        let package = match program {
            "ip" | "bridge" => "iproute2",
            "nft" => "nftables",
            "iptables-restore" => "iptables",
            "wg" => "wireguard-tools",
            other => other,
        };
        format!("{program} was not found: install the package {package}")
    })
}

/// Runs a line of space-separated words, without a shell, and returns its output.
pub(crate) async fn run(line: &str, input: &str) -> Result<String, String> {
    let mut words = line.split_whitespace();
    let program = words.next().unwrap_or_default();
    let failed = |error: std::io::Error| format!("cannot run {program}: {error}");
    let mut child = tokio::process::Command::new(locate(program)?)
        .args(words)
        // With this variable, wireguard-go would keep the pipes open after it has detached.
        .env_remove("LOG_LEVEL")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let stdin = child.stdin.take();
    let write = async move { stdin?.write_all(input.as_bytes()).await.ok() };
    let both = Box::pin(futures::future::join(write, child.wait_with_output()));
    let (_, output) =
        tokio::time::timeout(TIMEOUT, both).await.map_err(|_| format!("{program} timed out"))?;
    let output = output.map_err(failed)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    // In batch mode, iproute2 names the failed command by its line number.
    let command = |line: &str| {
        input.lines().nth(line.strip_prefix("Command failed -:")?.parse::<usize>().ok()?.checked_sub(1)?)
    };
    let lines: Vec<_> = error.lines().take(2).map(|line| command(line).unwrap_or(line)).collect();
    Err(format!("{program} failed: {:.300}", lines.join(": ")))
}

pub(crate) async fn json<T: DeserializeOwned + Default>(line: &str) -> Result<T, String> {
    match run(line, "").await?.trim() {
        "" => Ok(T::default()),
        output => {
            serde_json::from_str(output).map_err(|error| format!("unexpected output of {line}: {error}"))
        }
    }
}

/// Runs all `commands` of `ip` or `bridge`, even if some fail. Returns whether there were any.
pub(crate) async fn batch(program: &str, commands: &[String]) -> Result<bool, String> {
    if let Some(first) = commands.first() {
        tracing::debug!(program, first, count = commands.len(), "changing the host's network");
        run(&format!("{program} -force -batch -"), &(commands.join("\n") + "\n")).await?;
    }
    Ok(!commands.is_empty())
}
