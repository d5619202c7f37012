//! The course of an upgrade: check everything, then back up, install, restart and verify one service after another.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use semver::Version;

use super::backup::Backups;
use super::health::Baseline;
use super::host::Host;
use super::order::{self, Step};
use super::report::{Report, Restart};
use super::survey::Survey;
use super::verify::Verification;
use super::way_back::WayBack;
use super::{RollingArgs, api, preflight};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, say};
use crate::commands::cluster::remote::machine::{Machine, announce};
use crate::commands::cluster::remote::package::Package;
use crate::commands::cluster::upgrade::observe::Cluster;
use crate::commands::secret::input;

const MAX_UPLOADS: usize = 8;
/// How long a step waits to become safe. Enough for an election.
const PATIENCE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(500);
/// Limits each thing that is done after a failure, when a machine may be out of reach.
const WIND_DOWN: Duration = Duration::from_secs(5);

const OUTAGE: &str = "the cluster has fewer than three voters, so it has no leader while one restarts; tasks keep \
                      running, but singleInstance tasks may stop if that outlasts their lease";

pub(super) struct Rollout<'a> {
    context: &'a Context,
    args: &'a RollingArgs,
    target: Version,
    hosts: Vec<Host<'a>>,
    backups: Backups,
    unlock_key: Option<String>,
    /// The cluster version while an old manager was left.
    earlier_version: Option<u32>,
    /// The machine that was changed last, and whether it has a manager.
    last_changed: Option<(usize, bool)>,
}

impl<'a> Rollout<'a> {
    /// Checks the packages, the machines and their membership. Changes nothing.
    pub(super) async fn examine(context: &'a Context, args: &'a RollingArgs) -> Result<Self, Failure> {
        let packages = Package::open_all(&args.packages)?;
        let target = preflight::target(&packages)?;
        let mut unlock_key = None;
        if let Some(file) = &args.unlock_key_file {
            input::require_private(context)?;
            unlock_key = Some(input::unlock_key(&context.global, Some(file))?.expose());
        }
        let run_id = context.client.new_request_id();
        let mut hosts = Vec::new();
        // One at a time, because ssh may prompt.
        for destination in &args.ssh {
            let machine = Machine::connect(&context.global, destination, &args.ssh_options).await?;
            hosts.push(Host::examine(machine, &packages, &run_id).await?);
        }
        let cluster = api::observe(context).await?;
        let mut services = hosts.iter().flat_map(|host| &host.survey.services);
        let needs_keys = services.any(|service| service.cluster.is_none() && service.key.is_some());
        let keys = if needs_keys { api::keys(context).await? } else { Vec::new() };
        preflight::check_machines(&surveys(&hosts), &cluster, &keys, &target)?;
        let backups = Backups::open(&args.backup_dir, &cluster.id, &target)?;
        Ok(Self {
            context,
            args,
            target,
            hosts,
            backups,
            unlock_key,
            earlier_version: None,
            last_changed: None,
        })
    }

    pub(super) async fn run(&mut self) -> Result<Report, Failure> {
        let mut done = Vec::new();
        // First, because an unverified service may be the reason why no step is safe.
        if !self.args.dry_run && !self.unverified().is_empty() {
            done.extend(Box::pin(self.take_over()).await?);
        }
        let limit = self.args.limit.map_or(usize::MAX, usize::from);
        let (cluster, mut steps) = self.safe_steps().await?;
        steps.truncate(limit.saturating_sub(done.len()));
        if !steps.is_empty() {
            self.check_unlock_key(&cluster, &steps).await?;
            self.confirm_outage(&cluster, &steps)?;
            self.stage().await?;
        }
        if self.args.dry_run {
            let unverified = self.unverified().into_iter().map(|(step, _)| step);
            return Ok(self.report(&cluster, &unverified.chain(steps).collect::<Vec<_>>()));
        }
        if steps.is_empty() {
            return Ok(self.report(&cluster, &done));
        }
        done.extend(Box::pin(self.take_over()).await?);
        let mut has_backup = false;
        loop {
            // Observed anew after each slow action, because the leader and the members' health may have changed.
            let (cluster, steps) = self.safe_steps().await?;
            let Some(step) = steps.first().filter(|_| done.len() < limit) else {
                return Ok(self.report(&cluster, &done));
            };
            if step.service.manager.is_some() && !has_backup {
                self.earlier_version = Some(cluster.version());
                let path = self.backups.save(self.context).await?;
                announce(&self.context.global, &format!("saved and verified {}", path.display()));
                has_backup = true;
            } else if self.hosts[step.host].is_staged() {
                Box::pin(self.install(step, &cluster)).await?;
            } else if let Some(baseline) = Box::pin(self.restart(step)).await? {
                self.verify(step, &baseline).await?;
                done.push(step.clone());
            }
        }
    }

    /// The cluster and the steps that are left, once the first of them is safe.
    async fn safe_steps(&self) -> Result<(Cluster, Vec<Step>), Failure> {
        let clock = &self.context.clock;
        let began = clock.monotonic();
        loop {
            let result = Box::pin(api::observe(self.context)).await.and_then(|cluster| {
                order::steps(&surveys(&self.hosts), &cluster, &self.target).map(|steps| (cluster, steps))
            });
            let may_pass =
                matches!(result, Err(Failure { exit: exit::UNAVAILABLE | exit::QUORUM_AT_RISK, .. }));
            if !may_pass || clock.monotonic().since(began) >= self.context.global.timeout.unwrap_or(PATIENCE)
            {
                return result;
            }
            clock.sleep(POLL).await;
        }
    }

    /// A restarted manager gets the data key from another. The only one needs the unlock key, or the secrets are lost.
    async fn check_unlock_key(&self, cluster: &Cluster, steps: &[Step]) -> Result<(), Failure> {
        if let Some(key) = &self.unlock_key {
            return api::unlock(self.context, key).await;
        }
        let restarts_only_manager = cluster.managers().count() == 1 && order::causes_outage(steps, cluster);
        if restarts_only_manager && api::has_autolock(self.context).await? {
            return Err(Failure::new(exit::USAGE, "autolock is on, so the only manager will restart locked")
                .hint("add --unlock-key-file FILE, with the key from quorate cluster unlock-key"));
        }
        Ok(())
    }

    fn confirm_outage(&self, cluster: &Cluster, steps: &[Step]) -> Result<(), Failure> {
        if !order::causes_outage(steps, cluster) {
            return Ok(());
        }
        say(&format!("warning: {OUTAGE}"));
        if self.args.dry_run { Ok(()) } else { confirm(&self.context.global, "Upgrade anyway?") }
    }

    /// Tests the package on every machine that needs it.
    async fn stage(&mut self) -> Result<(), Failure> {
        let target = &self.target;
        let mut outdated: Vec<_> =
            self.hosts.iter_mut().filter(|host| host.survey.is_older_than(target)).collect();
        for host in &outdated {
            preflight::check_space(&host.survey, host.package.contents.unpacked_bytes)?;
        }
        for batch in outdated.chunks_mut(MAX_UPLOADS) {
            let results = join_all(batch.iter_mut().map(|host| host.stage(target))).await;
            results.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Stops any other run, and completes the steps that earlier runs have begun.
    async fn take_over(&mut self) -> Result<Vec<Step>, Failure> {
        for host in &self.hosts {
            host.claim().await?;
        }
        // A second pass, so that of two runs that start together at most one finds all its claims intact.
        for host in &mut self.hosts {
            host.refresh().await?;
        }
        let mut done = Vec::new();
        for (step, baseline) in self.unverified() {
            if step.service.manager.is_some() {
                self.earlier_version = Some(baseline.cluster_version);
            }
            self.note_change(&step);
            let host = &mut self.hosts[step.host];
            // A power cut may have come after the executable was replaced, but before dpkg had finished.
            if host.survey.is_half_installed {
                host.stage(&self.target).await?;
                host.install().await?;
            }
            self.verify(&step, &baseline).await?;
            self.hosts[step.host].refresh().await?;
            done.push(step);
        }
        Ok(done)
    }

    fn unverified(&self) -> Vec<(Step, Baseline)> {
        let mut found = Vec::new();
        for (host, survey) in surveys(&self.hosts).into_iter().enumerate() {
            for service in &survey.services {
                let baseline = service.unverified(&self.target).cloned();
                found.extend(baseline.map(|baseline| (Step { host, service: service.clone() }, baseline)));
            }
        }
        found
    }

    fn note_change(&mut self, step: &Step) {
        let has_manager =
            self.hosts[step.host].survey.services.iter().any(|service| service.manager.is_some());
        self.last_changed = Some((step.host, has_manager));
    }

    async fn install(&mut self, step: &Step, cluster: &Cluster) -> Result<(), Failure> {
        let host = &self.hosts[step.host];
        // With separate services, the manager's step has already saved the way back, at the earlier cluster version.
        let is_first_step = !host.survey.services.iter().any(|service| service.has_reached(&self.target));
        // A version that never became healthy is no way back.
        if is_first_step && step.service.baseline.is_none() {
            host.keep_previous(&step.service, cluster.version()).await?;
        }
        for service in &host.survey.services {
            if service.baseline.is_none() && !service.has_reached(&self.target) {
                let passed = host.passed_checks(service).await?;
                let tasks = api::tasks(self.context, service, &[]).await?;
                host.record(service, Baseline::new(service, cluster, &tasks, passed)).await?;
            }
        }
        self.note_change(step);
        self.hosts[step.host].install().await
    }

    /// Restarts the service and returns its health from before, unless another step has become the next one.
    async fn restart(&mut self, step: &Step) -> Result<Option<Baseline>, Failure> {
        let service = &step.service;
        let passed = self.hosts[step.host].passed_checks(service).await?;
        // The checks take seconds, and the quorum must be sound at the moment of the restart.
        let (cluster, steps) = self.safe_steps().await?;
        if !steps.first().is_some_and(|next| next.host == step.host && next.service.unit == service.unit) {
            return Ok(None);
        }
        let tasks = api::tasks(self.context, service, &[]).await?;
        // After a failed upgrade, a corrected version must restore the health from before that one.
        let baseline =
            service.baseline.clone().unwrap_or_else(|| Baseline::new(service, &cluster, &tasks, passed));
        self.note_change(step);
        let host = &self.hosts[step.host];
        if steps.iter().filter(|step| step.service.manager.is_some()).count() == 1 {
            host.machine.announce(
                "this is the last manager; if the cluster version rises, only the backup leads back",
            );
        }
        host.restart(&service.unit, &baseline).await?;
        Ok(Some(baseline))
    }

    async fn verify(&mut self, step: &Step, baseline: &Baseline) -> Result<(), Failure> {
        let verification = Verification {
            context: self.context,
            target: &self.target,
            service: &step.service,
            baseline,
            unlock_key: self.unlock_key.as_deref(),
        };
        Box::pin(verification.run(&mut self.hosts[step.host])).await
    }

    fn report(&self, cluster: &Cluster, steps: &[Step]) -> Report {
        let outdated = cluster.members.iter().filter(|member| member.is_older_than(&self.target));
        let left = outdated.filter(|member| !steps.iter().any(|step| step.service.runs(member)));
        let remaining: BTreeSet<String> = left.map(|member| member.name.clone()).collect();
        let restart = |step: &Step| Restart {
            name: step.service.name().to_owned(),
            host: self.hosts[step.host].machine.host().to_owned(),
            unit: step.service.unit.clone(),
            package: self.hosts[step.host].package.name.clone(),
        };
        Report {
            target: self.target.to_string(),
            dry_run: self.args.dry_run,
            steps: steps.iter().map(restart).collect(),
            remaining: remaining.into_iter().collect(),
            backup: self.backups.newest().map(|path| path.display().to_string()),
            cluster_version: cluster.version(),
        }
    }

    pub(super) async fn discard_uploads(&self) {
        let _ = tokio::time::timeout(WIND_DOWN, join_all(self.hosts.iter().map(Host::discard_upload))).await;
    }

    pub(super) async fn with_way_back(&self, failure: Failure) -> Failure {
        let Some((host, has_manager)) = self.last_changed else {
            return failure.detail("This run has changed no machine.");
        };
        // The run that took over may have a manager down, and a rollback would restart a second one.
        if failure.exit == exit::CONFLICT {
            return failure;
        }
        let observed = tokio::time::timeout(WIND_DOWN, Box::pin(Cluster::observe(self.context))).await;
        let cluster = observed.ok().and_then(Result::ok);
        let last = &self.hosts[host].survey;
        let mut hosts = vec![last.host.as_str()];
        if !has_manager {
            return failure.detail(WayBack::RollBack.describe(&hosts, None));
        }
        let earlier = surveys(&self.hosts)
            .into_iter()
            .filter(|one| one.host != last.host && one.has_installed(&self.target));
        hosts.extend(earlier.map(|survey| survey.host.as_str()));
        let others =
            cluster.iter().flat_map(Cluster::managers).filter(|manager| last.service_of(manager).is_none());
        let obstacles = others.filter_map(|manager| manager.complaint());
        let warnings =
            obstacles.map(|why| format!("Do not restart a working manager, even to go back, while {why}."));
        let way_back = WayBack::of_manager(last, cluster.as_ref(), self.earlier_version, &self.target);
        warnings
            .fold(failure, Failure::detail)
            .detail(way_back.describe(&hosts, self.backups.newest().as_deref()))
    }
}

fn surveys<'a>(hosts: &'a [Host<'_>]) -> Vec<&'a Survey> {
    hosts.iter().map(|host| &host.survey).collect()
}
