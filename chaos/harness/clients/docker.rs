//! Asks a Docker engine through the `docker` command.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::process::Command;

use crate::harness::system::process::find_on_path;

/// Timeout of a Docker command.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The engine's version.
///
/// # Errors
/// No engine responds.
pub async fn engine_version() -> Result<String> {
    Ok(run(&["version", "--format", "{{.Server.Version}}"]).await?.trim().to_owned())
}

/// Whether the engine has an image.
pub async fn has_image(image: &str) -> bool {
    run(&["image", "inspect", "--format", "{{.Id}}", image]).await.is_ok_and(|id| !id.trim().is_empty())
}

/// Runs `docker` and returns its output. Unknown ids are omitted from the output and are not an error.
pub(crate) async fn run(args: &[&str]) -> Result<String> {
    let mut command = Command::new("docker");
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(REQUEST_TIMEOUT, command.output())
        .await
        .context("the Docker engine does not respond")?
        .context("cannot run docker")?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    if !output.status.success() && !stderr.contains("No such object") {
        bail!("docker {}: {}", args.first().copied().unwrap_or_default(), stderr.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Docker Compose's executable, as a full path because the test bed's hosts have their own search path.
pub(crate) fn compose_executable() -> Result<PathBuf> {
    find_on_path("docker-compose")
        .context("docker-compose is not on the PATH; chaos/drill.sh and chaos/scripts/bench.sh install it")
}
