//! Runs the CLI against a cluster and captures its output.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tokio::process::Command;

/// Timeout of one command.
const LIMIT: Duration = Duration::from_secs(180);

/// The CLI, and the place where it runs.
#[derive(Clone, Debug)]
pub(crate) struct Cli {
    pub(crate) path: PathBuf,
    /// The working directory of the commands.
    pub(crate) dir: PathBuf,
    /// A command prefix that ends with the arguments of `env`.
    pub(crate) prefix: Vec<String>,
}

impl Cli {
    /// A CLI that keeps its contexts in `dir`.
    pub(crate) fn local(path: &Path, dir: &Path) -> Self {
        let prefix = vec!["env".to_owned(), format!("XDG_CONFIG_HOME={}", dir.display())];
        Self { path: path.to_owned(), dir: dir.to_owned(), prefix }
    }

    /// Sets an environment variable.
    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.prefix.push(format!("{name}={value}"));
        self
    }

    /// Writes a job file into the working directory of the commands and returns its file name.
    pub(crate) fn job_file(&self, name: &str, fields: &str) -> Result<String> {
        let file = format!("{name}.yaml");
        std::fs::write(self.dir.join(&file), format!("apiVersion: quorate/v1\nname: {name}\n{fields}"))?;
        Ok(file)
    }

    /// Runs a command that must succeed and returns its standard output.
    pub(crate) async fn run(&self, args: &[&str]) -> Result<String> {
        let Output { status, stdout, stderr } = self.output(&self.path, args).await?;
        let stdout = String::from_utf8_lossy(&stdout);
        let stderr = String::from_utf8_lossy(&stderr);
        ensure!(status.success(), "{} failed ({status}):\n{stdout}{stderr}", describe(&self.path, args));
        Ok(stdout.into_owned())
    }

    /// Runs a command that must succeed and parses its JSON output.
    pub(crate) async fn json(&self, args: &[&str]) -> Result<Value> {
        let printed = self.run(&[args, &["-o", "json"]].concat()).await?;
        serde_json::from_str(&printed)
            .with_context(|| format!("{} printed {printed}", describe(&self.path, args)))
    }

    /// Runs a command and returns its exit code and all that it printed.
    pub(crate) async fn attempt(&self, args: &[&str]) -> Result<(i32, String)> {
        self.output(&self.path, args).await.map(combined)
    }

    /// Like [`Self::attempt`], for a shell command line in the same environment.
    pub(crate) async fn shell(&self, line: &str) -> Result<(i32, String)> {
        self.output(Path::new("sh"), &["-c", line]).await.map(combined)
    }

    async fn output(&self, program: &Path, args: &[&str]) -> Result<Output> {
        let (first, rest) = self.prefix.split_first().context("no command prefix")?;
        let output = Command::new(first)
            .args(rest)
            .arg(program)
            .args(args)
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        tokio::time::timeout(LIMIT, output)
            .await
            .with_context(|| format!("{} timed out", describe(program, args)))?
            .with_context(|| format!("cannot start {first}"))
    }
}

/// The exit code and all that was printed.
pub(crate) fn combined(output: Output) -> (i32, String) {
    let text = [output.stdout, output.stderr].concat();
    (output.status.code().unwrap_or(-1), String::from_utf8_lossy(&text).into_owned())
}

fn describe(program: &Path, args: &[&str]) -> String {
    format!("`{} {}`", program.display(), args.join(" "))
}
