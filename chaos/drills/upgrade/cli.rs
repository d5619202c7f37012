//! Runs one version of the CLI against the cluster and captures its output.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tokio::process::Command;

use super::LIMIT;
use crate::cluster::Cluster;

pub(super) struct Cli {
    pub(super) path: PathBuf,
    pub(super) version: String,
    managers: String,
    dir: PathBuf,
}

impl Cli {
    pub(super) async fn new(path: &Path, cluster: &Cluster) -> Result<Self> {
        let (managers, dir) = (cluster.addresses(), cluster.directory().to_owned());
        let cli = Self { path: path.to_owned(), version: String::new(), managers, dir };
        let printed = cli.run(&["--version"]).await?;
        let version = printed.split_whitespace().nth(1).context("--version printed no version")?;
        Ok(Self { version: version.to_owned(), ..cli })
    }

    /// Writes a job file into the working directory of the commands and returns its file name.
    pub(super) fn job_file(&self, name: &str, fields: &str) -> Result<String> {
        let file = format!("{name}.yaml");
        std::fs::write(self.dir.join(&file), format!("apiVersion: quorate/v1\nname: {name}\n{fields}"))?;
        Ok(file)
    }

    /// Runs a command that must succeed and returns its standard output.
    pub(super) async fn run(&self, args: &[&str]) -> Result<String> {
        let Output { status, stdout, stderr } = self.output(args).await?;
        let (stdout, stderr) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        ensure!(status.success(), "{} failed ({status}):\n{stdout}{stderr}", self.describe(args));
        Ok(stdout.into_owned())
    }

    /// Runs a command that must succeed and parses its JSON output.
    pub(super) async fn json(&self, args: &[&str]) -> Result<Value> {
        let printed = self.run(&[args, &["-o", "json"]].concat()).await?;
        serde_json::from_str(&printed).with_context(|| format!("{} printed {printed}", self.describe(args)))
    }

    /// Runs a command that must fail and returns its standard error.
    pub(super) async fn error(&self, args: &[&str]) -> Result<String> {
        let output = self.output(args).await?;
        ensure!(!output.status.success(), "{} should have failed", self.describe(args));
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    async fn output(&self, args: &[&str]) -> Result<Output> {
        let output = Command::new(&self.path)
            .args(args)
            .env("QUORATE_MANAGERS", &self.managers)
            .env("XDG_CONFIG_HOME", &self.dir)
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        tokio::time::timeout(LIMIT, output)
            .await
            .with_context(|| format!("{} timed out", self.describe(args)))?
            .with_context(|| format!("cannot start {}", self.path.display()))
    }

    fn describe(&self, args: &[&str]) -> String {
        format!("`{} {}`", self.path.display(), args.join(" "))
    }
}
