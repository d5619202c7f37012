//! Queries the user's engine through the `docker` command, which follows their context.

use std::io;
use std::process::{Output, Stdio};

use serde_json::Value;
use tokio::process::Command;

use super::archive;

/// An image on the user's engine.
pub(crate) struct LocalImage {
    /// The digest of its configuration in the classic image store, and of its manifest or index in the containerd store.
    pub(crate) id: String,
    pub(crate) architecture: String,
    is_in_classic_store: bool,
}

async fn docker(arguments: &[&str]) -> io::Result<Output> {
    Command::new("docker").args(arguments).stdin(Stdio::null()).output().await
}

/// The architecture that a build gets unless it names a platform. `None` if the engine does not respond.
pub(crate) async fn default_platform() -> Option<String> {
    if let Some(platform) = std::env::var("DOCKER_DEFAULT_PLATFORM").ok().filter(|text| !text.is_empty()) {
        return Some(platform);
    }
    let output = docker(&["version", "--format={{.Server.Arch}}"]).await.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Whether `docker build` is buildx, whose result may stay in the builder without `--load`. The legacy builder refuses the flag.
pub(crate) async fn build_has_load_flag() -> bool {
    let help = docker(&["build", "--help"]).await;
    help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--load"))
}

/// Removes an image that has no name any more. The engine keeps one that a container uses.
pub(crate) async fn remove_if_dangling(id: &str) {
    let dangling = docker(&["image", "ls", "--quiet", "--no-trunc", "--filter=dangling=true"]).await;
    if dangling.is_ok_and(|listed| String::from_utf8_lossy(&listed.stdout).lines().any(|line| line == id)) {
        let _in_use = docker(&["image", "rm", "--", id]).await;
    }
}

impl LocalImage {
    /// Looks up a tag or an ID. The inner error is the engine's message.
    pub(crate) async fn inspect(name: &str) -> io::Result<Result<Self, String>> {
        let output = docker(&["image", "inspect", "--", name]).await?;
        if !output.status.success() {
            return Ok(Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        let images: Value = serde_json::from_slice(&output.stdout)?;
        let text = |field: &str| images[0][field].as_str().unwrap_or_default().to_owned();
        let directories = images[0]["GraphDriver"]["Data"].as_object();
        let has_directories = directories.is_some_and(|directories| !directories.is_empty());
        // The classic store has no directories for an image without layers, and cannot export it.
        let has_no_layers = images[0]["RootFS"]["Layers"].as_array().is_none_or(Vec::is_empty);
        let has_manifest = images[0]["Descriptor"].is_object();
        Ok(Ok(Self {
            id: text("Id"),
            architecture: text("Architecture"),
            is_in_classic_store: has_directories || (has_no_layers && !has_manifest),
        }))
    }

    /// The digest of its configuration, which is the same in every store.
    pub(crate) async fn configuration_digest(&self) -> io::Result<String> {
        if self.is_in_classic_store {
            return Ok(self.id.clone());
        }
        let id = self.id.clone();
        tokio::task::spawn_blocking(move || exported_digest(&id)).await?
    }
}

fn save_command(id: &str) -> std::process::Command {
    let mut command = std::process::Command::new("docker");
    command.args(["save", "--", id]).stdin(Stdio::null()).stderr(Stdio::piped());
    command
}

fn check_saved(output: &Output) -> io::Result<()> {
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// Reads the digest from an export, without storing it. No other call of the engine reports it.
fn exported_digest(id: &str) -> io::Result<String> {
    let mut child = save_command(id).stdout(Stdio::piped()).spawn()?;
    let mut export = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let digest = archive::configuration_digest(&mut export);
    io::copy(&mut export, &mut io::sink())?;
    check_saved(&child.wait_with_output()?)?;
    digest
}

/// Exports an image to a temporary file. This blocks.
pub(super) fn save(id: &str) -> io::Result<archive::Archive> {
    // `/tmp` is often in memory.
    let dir = std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into());
    let file = tempfile::tempfile_in(dir).or_else(|_| tempfile::tempfile())?;
    check_saved(&save_command(id).stdout(file.try_clone()?).output()?)?;
    archive::Archive::open(file)
}
