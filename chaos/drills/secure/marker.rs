//! A secret that tasks receive, and that must not appear in any file that Quorate writes to disk.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::check::{Rule, Violation, leaks};
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::Cluster;
use crate::harness::runtime::IMAGE;

const SECRET: &str = "secret-7f3a9c1e5b2d8046-Zq";
/// An ordinary environment value of the same job. Finding it shows that the search can read a format.
const CONTROL: &str = "control-4d81b6e0a3c97f25-Wx";

/// Creates the secret, and a job that gets it as a file and in its environment.
pub(super) async fn plant(admin: &Cli) -> Result<()> {
    let (code, printed) =
        admin.shell(&format!("printf %s {SECRET} | quorate secret create marker -")).await?;
    ensure!(code == 0, "cannot create the secret:\n{printed}");
    deliver(admin, "before").await
}

/// Starts a job and checks that it has the secret.
async fn deliver(admin: &Cli, job: &str) -> Result<()> {
    let fields = format!(
        "replicas: 2\nimage: {IMAGE}\nimagePull: never\ncommand: [sleep, '1000000']\nstop: {{signal: SIGKILL}}\n\
         secrets: [marker]\nenv: {{MARKER: {{secret: marker}}, CONTROL: {CONTROL}}}\n"
    );
    admin.run(&["run", &admin.job_file(job, &fields)?]).await?;
    let print = "cat /run/secrets/marker; printf ' %s' \"$MARKER\"";
    let seen = admin.run(&["exec", &format!("{job}[0]"), "--", "sh", "-c", print]).await?;
    ensure!(seen == format!("{SECRET} {SECRET}"), "the task has {seen:?} instead of the secret");
    Ok(())
}

/// Checks that the secret is still delivered. Then takes a backup and a debug bundle and searches the run's directory.
pub(super) async fn search(cluster: &Cluster, admin: &Cli) -> Result<(Vec<Violation>, String)> {
    deliver(admin, "after").await?;
    admin.run(&["snapshot", "save", "final.backup"]).await?;
    admin.run(&["debug", "bundle", "--include-env", "--out", "bundle.tar.zst"]).await?;
    let mut found = Vec::new();
    let mut readable = Vec::new();
    let files = files(cluster.directory())?;
    for file in &files {
        let bytes = match fs::read(file) {
            // The daemons are running, and rename their temporary files.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => read?,
        };
        if leaks::contains(&bytes, SECRET) {
            found.push(Violation {
                rule: Rule::NoSecretOnDisk,
                detail: format!("it is in {}", file.display()),
            });
        }
        if leaks::contains(&bytes, CONTROL) {
            readable.push(file);
        }
    }
    let stores = cluster.managers.iter().map(|manager| manager.files.data.clone());
    for place in stores.chain(["final.backup", "bundle.tar.zst"].map(|file| admin.dir.join(file))) {
        let read = readable.iter().any(|file| file.starts_with(&place));
        ensure!(read, "the control value is not found in {}: the search proves nothing", place.display());
    }
    let ledger = readable.iter().any(|file| file.ancestors().any(|parent| parent.ends_with("node/agent")));
    ensure!(ledger, "the control value is not found in any agent's files: the search proves nothing");
    let summary =
        format!("in {} of {} files; the control value is in {}", found.len(), files.len(), readable.len());
    Ok((found, summary))
}

/// All regular files, except the engines' data: Docker stores a container's environment.
fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let path = entry.path();
        if kind.is_file() {
            all.push(path);
        } else if kind.is_dir() && !path.ends_with("var/lib/docker") && !path.ends_with("var/lib/containerd")
        {
            all.extend(files(&path)?);
        }
    }
    Ok(all)
}
