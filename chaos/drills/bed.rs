//! Runs a command against the hosts of a test bed.
//!
//! The command runs on the bed's bridge. `on HOST COMMAND…` runs a program on a host, and `$BED` is the run's directory,
//! with `HOST.log` and `HOST.pid` for each node.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use crate::check::Violation;
use crate::harness::cluster::Cluster;
use crate::harness::cluster::formation::Formation;
use crate::harness::term::Term;

/// The hosts and the command.
#[derive(Clone, Debug, Args)]
pub struct Script {
    /// Number of manager hosts: m1 and up.
    #[arg(long, default_value_t = 3)]
    pub managers: usize,
    /// Number of agent hosts: n1 and up.
    #[arg(long, default_value_t = 0)]
    pub agents: usize,
    /// Start no node.
    #[arg(long)]
    empty: bool,
    /// The nodes' lease, in seconds.
    #[arg(long, default_value_t = 15)]
    lease: u64,
    #[command(flatten)]
    formation: Formation,
    /// The command. It runs a program on a host with `on HOST PROGRAM…`.
    #[arg(required = true, last = true)]
    command: Vec<String>,
}

impl Script {
    /// Sets up the hosts and runs the command.
    ///
    /// # Errors
    /// The hosts cannot be set up, or the command fails.
    pub async fn run(&self, cluster: &mut Cluster, term: &Term) -> Result<Vec<Violation>> {
        cluster.plan.lease = Duration::from_secs(self.lease);
        if self.empty {
            Box::pin(self.formation.create_hosts(cluster, term)).await?;
        } else {
            Box::pin(self.formation.form(cluster, term)).await?;
        }
        let directory = cluster.directory().to_owned();
        let hosts: Vec<_> =
            cluster.bed()?.hosts.iter().map(|host| (host.name.clone(), host.enter())).collect();
        let mut on = "#!/bin/sh\nhost=$1\nshift\ncase $host in\n".to_owned();
        for (name, enter) in hosts {
            let words: Vec<String> =
                enter.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
            writeln!(on, "{name}) exec {} \"$@\" ;;", words.join(" "))?;
            if let Some(pid) = cluster.process(&name).ok().and_then(|process| process.pid()) {
                fs::write(directory.join(format!("{name}.pid")), pid.to_string())?;
            }
        }
        let bin = directory.join("bin");
        fs::create_dir_all(&bin)?;
        fs::write(bin.join("on"), on + "esac\necho \"there is no host $host\" >&2\nexit 2\n")?;
        fs::set_permissions(bin.join("on"), fs::Permissions::from_mode(0o755))?;
        let (program, args) = self.command.split_first().context("no command")?;
        let status = tokio::process::Command::new(program)
            .args(args)
            .env("BED", &directory)
            .env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH")?))
            .kill_on_drop(true)
            .status();
        let status = status.await.with_context(|| format!("cannot start {program}"))?;
        // The command may have killed, restarted or unplugged nodes, so they cannot be stopped in order.
        cluster.managers.clear();
        cluster.agents.clear();
        ensure!(status.success(), "{program} failed ({status})");
        Ok(Vec::new())
    }
}
