//! Our managers and etcd side by side: one idles while the other is measured.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::bench::LIMIT;
use crate::bench::machine::{cores, flushes, load_average, version};
use crate::bench::target::{Member, Ours, Target};
use crate::cluster::etcd::{EtcdCluster, Timing};
use crate::cluster::hosts::Hosts;
use crate::cluster::{Cluster, Plan as ClusterPlan};
use crate::drills::Run;
use crate::term::{Note, Term};

/// Three of each.
#[derive(Debug)]
pub struct Pair {
    /// Etcd. Dropped first, because its data is inside the Quorate cluster's directory.
    pub etcd: EtcdCluster,
    /// Our managers.
    pub ours: Ours,
}

impl Pair {
    /// Configures both on the same hosts, without starting them.
    ///
    /// # Errors
    /// A program is missing, or files or ports cannot be set up.
    pub fn configure(quorate: &Path, hosts: &Hosts) -> Result<Self> {
        let plan = ClusterPlan {
            quorate: quorate.to_owned(),
            managers: 3,
            agents: 0,
            runtimes: Vec::new(),
            lease: Duration::from_secs(5),
            documented_ports: false,
            proxied: false,
        };
        let cluster = Cluster::configure_on(plan, hosts)?;
        let etcd = EtcdCluster::configure(&cluster.directory().join("etcd"), Timing::Defaults, hosts)?;
        let run = Run::begin(&cluster)?;
        let ours = Ours { version: version(quorate)?, cluster, ids: run.ids, group: run.group };
        Ok(Self { etcd, ours })
    }

    /// Starts both.
    ///
    /// # Errors
    /// A cluster fails to start or to elect a leader in time.
    pub async fn start(&mut self, term: &Term) -> Result<()> {
        term.step("Starting 3 managers and 3 members of etcd", async |note| {
            self.ours.cluster.start()?;
            self.etcd.start()?;
            self.settle(&note).await?;
            Ok(((), String::new()))
        })
        .await
    }

    /// Prints the versions and the machine's properties.
    ///
    /// # Errors
    /// When the disk cannot be measured.
    pub fn introduce(&self, term: &Term) -> Result<()> {
        let directory = self.ours.cluster.directory();
        let lines = [
            format!("A  {}", self.etcd.title()),
            format!("B  {}", self.ours.title()),
            "3 members each, plaintext on loopback, local clients with the same gRPC library".to_owned(),
            format!("{} cores, load average {}; 4 KiB write + fdatasync:", cores(), load_average()),
            format!("  1 writer   {}", flushes(directory, 1)?.summary_of("flushes")),
            format!("  3 writers  {}", flushes(directory, 3)?.summary_of("flushes")),
        ];
        term.quote(&lines.join("\n"));
        Ok(())
    }

    async fn settle(&mut self, note: &Note) -> Result<()> {
        self.etcd.ready(LIMIT, note).await?;
        self.ours.cluster.ready(LIMIT, note).await?;
        Ok(())
    }

    /// A connection to each leader.
    ///
    /// # Errors
    /// No leader is elected in time.
    pub async fn leaders(&mut self, note: &Note) -> Result<(EtcdLeader, OurLeader)> {
        Ok((leader(&mut self.etcd, note).await?, leader(&mut self.ours, note).await?))
    }

    /// Stops both clusters.
    ///
    /// # Errors
    /// A process cannot be stopped.
    pub async fn stop(mut self) -> Result<()> {
        self.etcd.stop().await?;
        self.ours.cluster.stop().await
    }
}

type EtcdLeader = <EtcdCluster as Target>::Member;
type OurLeader = <Ours as Target>::Member;

pub(super) async fn leader<T: Target>(target: &mut T, note: &Note) -> Result<T::Member> {
    let index = target.leader(note).await?;
    let member = target.members().into_iter().nth(index);
    member.ok_or_else(|| anyhow::anyhow!("the leader is not a known member"))?.again()
}
