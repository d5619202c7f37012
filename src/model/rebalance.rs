//! Whether and when a job's tasks may move to even out the cluster.

use std::time::Duration;

use crate::{
    InvalidList, JobKind, JobSpec, Strategy, Volume,
    options::format::duration,
    survival::SPREAD_AFTER,
    volume::{is_system_path, normalize},
};

/// The default of `migrate.rebalanceAfter`.
const REBALANCE_AFTER: Duration = Duration::from_secs(300);

impl JobSpec {
    /// If the job rebalances automatically, how long the cluster must have been stable first.
    #[must_use]
    pub fn auto_rebalance(&self) -> Option<Duration> {
        if self.rebalances_for_load() {
            return Some(self.rebalance_after().unwrap_or(REBALANCE_AFTER));
        }
        self.spread_after().filter(|_| self.rebalance_obstacle(Strategy::Spread).is_none())
    }

    /// Whether automatic moves also even out the nodes' load. Otherwise they only take replicas apart.
    #[must_use]
    pub fn rebalances_for_load(&self) -> bool {
        self.rebalance_mode() == "auto"
    }

    /// If `survive` moves replicas that share a node, how long they must have been stable first.
    #[must_use]
    pub fn spread_after(&self) -> Option<Duration> {
        let is_replicated = matches!(self.kind, JobKind::Service { replicas: 2.. });
        let may_spread = self.rebalance_mode() != "never"
            && self.placement.strategy != Some(Strategy::Binpack)
            && self.placement_group().is_none();
        (self.survives_node_loss() && is_replicated && may_spread).then_some(SPREAD_AFTER)
    }

    fn rebalance_mode(&self) -> &str {
        self.job_options.migrate.as_ref().map_or("", |migrate| &migrate.rebalance)
    }

    fn rebalance_after(&self) -> Option<Duration> {
        duration(&self.job_options.migrate.as_ref()?.rebalance_after)
    }

    /// Why the job is never rebalanced, in a cluster whose default strategy is `strategy`.
    #[must_use]
    pub fn rebalance_obstacle(&self, strategy: Strategy) -> Option<&'static str> {
        if !matches!(self.kind, JobKind::Service { .. }) {
            Some("only services are rebalanced")
        } else if self.rebalance_mode() == "never" {
            Some("migrate.rebalance is never")
        } else if self.has_local_volume() {
            Some("its tasks have local volumes")
        } else if self.writes_to_host() {
            Some("its tasks have writable bind mounts")
        } else if self.single_instance() {
            Some("onNodeLoss.singleInstance forbids starting a replacement first")
        } else if self.strategy(strategy) == Strategy::Binpack {
            Some("its placement strategy is binpack")
        } else {
            None
        }
    }

    fn writes_to_host(&self) -> bool {
        // Many files mount /etc/localtime or a socket without `:ro`.
        let is_on_every_node =
            |path: &str| is_system_path(path) || self.exemption(&normalize(path)).is_some();
        let may_hold_data = |path: &str| !(self.survives_node_loss() && is_on_every_node(path));
        let mut mounts = self.containers.values().flat_map(|container| &container.mounts);
        mounts.any(|mount| {
            !mount.read_only && matches!(self.volumes.get(&mount.volume), Some(Volume::Bind { source }) if may_hold_data(source))
        })
    }
}

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    if let Some(why) = spec.auto_rebalance().and_then(|_| spec.rebalance_obstacle(Strategy::Spread)) {
        out.push("migrate.rebalance", format!("this job cannot be rebalanced, because {why}: remove it"));
    }
}
