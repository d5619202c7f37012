//! Our managers and etcd side by side: one idles while the other is measured.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::harness::cluster::etcd::{EtcdCluster, Timing};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::cluster::{Cluster, Plan as ClusterPlan};
use crate::harness::target::{Member as _, Ours, Target};
use crate::harness::term::{Note, Term};

/// Start-up timeout.
const LIMIT: Duration = Duration::from_secs(120);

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
        let cluster = Cluster::configure_on(ClusterPlan::new(quorate, 3, 0, &[]), hosts)?;
        let etcd = EtcdCluster::configure(&cluster.directory().join("etcd"), Timing::Defaults, hosts)?;
        Ok(Self { etcd, ours: Ours::new(cluster)? })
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

/// A new connection to the leader.
pub(crate) async fn leader<T: Target>(target: &mut T, note: &Note) -> Result<T::Member> {
    let index = target.leader(note).await?;
    let member = target.members().into_iter().nth(index);
    member.ok_or_else(|| anyhow::anyhow!("the leader is not a known member"))?.again()
}
