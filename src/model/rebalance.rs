//! Whether and when a job's tasks may move to even out the cluster.

use std::time::Duration;

use crate::{InvalidList, JobKind, JobSpec, Strategy, Volume, options::format::duration};

/// The default of `migrate.rebalanceAfter`.
const REBALANCE_AFTER: Duration = Duration::from_secs(300);

impl JobSpec {
    /// If the job rebalances automatically, how long the cluster must have been stable first.
    #[must_use]
    pub fn auto_rebalance(&self) -> Option<Duration> {
        let migrate = self.job_options.migrate.as_ref().filter(|migrate| migrate.rebalance == "auto")?;
        let after = Some(migrate.rebalance_after.as_str()).filter(|text| !text.is_empty());
        Some(after.and_then(duration).unwrap_or(REBALANCE_AFTER))
    }

    /// Why the job is never rebalanced, in a cluster whose default strategy is `strategy`.
    #[must_use]
    pub fn rebalance_obstacle(&self, strategy: Strategy) -> Option<&'static str> {
        if !matches!(self.kind, JobKind::Service { .. }) {
            Some("only services are rebalanced")
        } else if self.job_options.migrate.as_ref().is_some_and(|migrate| migrate.rebalance == "never") {
            Some("migrate.rebalance is never")
        } else if self.has_local_volume() {
            Some("its tasks have local volumes")
        } else if self.writes_to_host() {
            Some("its tasks have writable bind mounts")
        } else if self.single_instance() {
            Some("onNodeLoss.singleInstance forbids starting a replacement first")
        } else if self.placement.strategy.unwrap_or(strategy) == Strategy::Binpack {
            Some("its placement strategy is binpack")
        } else {
            None
        }
    }

    fn writes_to_host(&self) -> bool {
        let mut mounts = self.containers.values().flat_map(|container| &container.mounts);
        mounts.any(|mount| {
            !mount.read_only && matches!(self.volumes.get(&mount.volume), Some(Volume::Bind { .. }))
        })
    }
}

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    if let Some(why) = spec.auto_rebalance().and_then(|_| spec.rebalance_obstacle(Strategy::Spread)) {
        out.push("migrate.rebalance", format!("this job cannot be rebalanced, because {why}: remove it"));
    }
}
