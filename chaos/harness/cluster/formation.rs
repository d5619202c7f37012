//! Forms a cluster on the test bed's hosts with `cluster init` and `cluster join`.

use anyhow::{Context as _, Result};
use clap::Args;

use crate::harness::clients::cli::Cli;
use crate::harness::cluster::Cluster;
use crate::harness::cluster::secure::{Site, authorize, join_tokens};
use crate::harness::term::Term;

/// How the hosts are set up.
#[derive(Clone, Debug, Default, Args)]
pub struct Formation {
    /// An image of the machine's engine to load on each host, besides busybox.
    #[arg(long = "image", value_name = "IMAGE")]
    pub images: Vec<String>,
    /// The managers run no tasks and have no engine.
    #[arg(long)]
    pub dedicated: bool,
    /// An extra argument of `cluster init`.
    #[arg(long = "init-arg", value_name = "ARG", allow_hyphen_values = true)]
    pub init_args: Vec<String>,
}

impl Formation {
    /// With these images of `images.sh`, such as `redis`.
    pub fn with_images(names: &[&str]) -> Self {
        Self {
            images: names.iter().map(|name| format!("quorate-test/{name}:1")).collect(),
            ..Self::default()
        }
    }

    /// Creates the planned hosts and joins them. Returns the CLI on m1, which has the admin context.
    pub(crate) async fn form(&self, cluster: &mut Cluster, term: &Term) -> Result<Cli> {
        if cluster.bed.is_none() {
            Box::pin(self.create_hosts(cluster, term)).await?;
        }
        term.step("Forming the cluster", async |note| {
            let first = cluster.bed()?.host("m1")?;
            let admin = first.cli();
            let first = first.address;
            let mut tokens: Vec<String> = Vec::new();
            for index in 0..cluster.bed()?.hosts.len() {
                let host = cluster.bed()?.hosts.get(index).context("a host is gone")?;
                let site = Site::on(host);
                let manager = host.name.starts_with('m');
                let (verb, extra) = match tokens.get(usize::from(manager)) {
                    Some(token) => (format!("join --token {token} {first}"), [].as_slice()),
                    None => ("init".to_owned(), self.init_args.as_slice()),
                };
                let role = if manager && self.dedicated { "--dedicated" } else { "" };
                let line = format!("cluster {verb} {role} --foreground --advertise {}", host.address);
                let mut args: Vec<String> = line.split_whitespace().map(ToOwned::to_owned).collect();
                args.extend_from_slice(extra);
                tokens.extend(join_tokens(&Box::pin(site.start(cluster, &args)).await?));
            }
            cluster.managers_are_nodes = !self.dedicated;
            Box::pin(authorize(cluster, &admin, &note)).await?;
            Ok((admin, String::new()))
        })
        .await
    }

    /// Creates the planned hosts with their engines and images, and starts no node.
    pub(crate) async fn create_hosts(&self, cluster: &mut Cluster, term: &Term) -> Result<()> {
        term.step("Creating the hosts and their engines", async |_| {
            let bed = cluster.create_bed().await?;
            bed.images.extend_from_slice(&self.images);
            let names: Vec<String> = bed.hosts.iter().map(|host| host.name.clone()).collect();
            for name in names.iter().filter(|name| !(self.dedicated && name.starts_with('m'))) {
                bed.add_engine(name, false).await?;
            }
            Ok(((), names.join(", ")))
        })
        .await
    }
}
