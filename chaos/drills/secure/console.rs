//! Executes commands of the manual on test-bed hosts, standing in for the reader and for systemd.

use anyhow::{Context as _, Result, ensure};

use super::LIMIT;
use crate::drills::manual::Step;
use crate::harness::cluster::Cluster;
use crate::harness::cluster::secure::{Site, all_vote, join_tokens};
use crate::harness::term::Term;

/// The manual's backup directory, which outlives every host.
const BACKUPS: &str = "/backup/";

/// What the reader remembers between commands.
#[derive(Debug, Default)]
pub(super) struct Console {
    /// The join tokens that were printed last. Agents take the first and managers the last.
    tokens: Vec<String>,
}

pub(super) fn starts_node(step: &Step) -> bool {
    ["quorate cluster init", "quorate cluster join"].iter().any(|verb| step.command.starts_with(verb))
}

impl Console {
    /// Executes a command, which must succeed.
    pub(super) async fn execute(&mut self, cluster: &mut Cluster, step: &Step, term: &Term) -> Result<()> {
        term.command(&format!("{}$ {}", step.host, step.command));
        let command = step.command.replace(BACKUPS, &format!("{}/", cluster.directory().display()));
        let cli = cluster.bed()?.host(&step.host)?.cli();
        let printed = match command.as_str() {
            "systemctl stop quorate" => return cluster.process(&step.host)?.stop(LIMIT).await,
            "systemctl start quorate" => return cluster.process(&step.host)?.start().map(drop),
            "quorate cluster status" => all_vote(cluster, &cli).await?,
            _ if starts_node(step) => self.start_node(cluster, &step.host, &command).await?,
            _ => {
                let (code, printed) = cli.shell(&command).await?;
                ensure!(code == 0, "`{}` exited with {code}:\n{printed}", step.command);
                printed
            }
        };
        if !starts_node(step) {
            printed.lines().for_each(|line| term.quote(line));
        }
        let tokens = join_tokens(&printed);
        if !tokens.is_empty() {
            self.tokens = tokens;
        }
        Ok(())
    }

    async fn start_node(&self, cluster: &mut Cluster, host: &str, command: &str) -> Result<String> {
        let mut args: Vec<String> = command.split_whitespace().skip(1).map(ToOwned::to_owned).collect();
        if let Some(placeholder) = args.iter_mut().skip_while(|arg| arg.as_str() != "--token").nth(1) {
            let token = if host.starts_with('m') { self.tokens.last() } else { self.tokens.first() };
            placeholder.clone_from(token.context("no earlier command printed a join token")?);
        }
        let site = Site::on(cluster.bed()?.host(host)?);
        site.start(cluster, &args).await
    }
}
