//! Injects and heals manager faults under load, one at a time.
//!
//! Clients write, read and watch through all managers throughout. After each fault the same tasks must be running, and
//! a rejoining manager must not disrupt the others.

mod clock;
mod disk;
mod partition;
mod pause;
mod weather;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_base::{Clock, Rng, TaskGroup};
use quorate_client::Options;

use self::clock::Clocks;
use self::disk::Disks;
use self::weather::Weather;
use crate::check::durations::{Spans, millis};
use crate::check::{Rule, Violation};
use crate::drills::watch;
use crate::harness::clients::api::SECURITY;
use crate::harness::cluster::hosts::Hosts;
use crate::harness::cluster::{Cluster, Leader, Plan as ClusterPlan};
use crate::harness::faults::net::Net;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::{Note, Term};
use crate::harness::workload::NAMESPACE;
use crate::harness::workload::client::Client;
use crate::harness::workload::probe::{Prober, Recorded};
use crate::harness::workload::readers::Readers;
use crate::harness::workload::run::{Run, check_history};
use crate::harness::workload::standing::{STANDING, Standing, watch_over_a_lease};
use crate::harness::workload::watcher::Watcher;
use crate::harness::workload::writers::{Plan as WritePlan, Writers};

/// Number of long-running tasks.
const TASKS: u32 = 6;
/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(90);
/// Writes under a leader before the next fault: one of an idle cluster proves little.
const WRITES: u64 = 50;

/// Shorter faults end before an election can happen.
const BRIEF: Duration = Duration::from_millis(500);

/// What happens to the managers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// They are paused and resumed.
    Pause,
    /// Packets between them are lost, both ways or one.
    Partition,
    /// Their packets are late, lost, and in the wrong order.
    Weather,
    /// Their disks lose power, fail, fill up, slow down, or are damaged.
    Disk,
    /// Their clocks jump, and run too fast or too slowly.
    Clock,
}

impl Kind {
    /// The cluster size. In a ring of five, each manager sees a different majority.
    const fn managers(self) -> usize {
        if matches!(self, Self::Partition) { 5 } else { 3 }
    }

    /// Whether it needs [private namespaces](crate::harness::system::namespaces).
    pub const fn needs_namespaces(self) -> bool {
        matches!(self, Self::Partition | Self::Weather | Self::Disk)
    }
}

/// Parameters of the drill.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The kind of fault.
    pub kind: Kind,
    /// The number of faults.
    pub rounds: usize,
    /// Seed of the faults' order and duration, and of the workload.
    pub seed: u64,
}

/// The fault injector.
pub struct Injector(Tools);

enum Tools {
    Pause,
    Partition(Net),
    Weather(Weather),
    Disk(Box<Disks>),
    Clock(Clocks),
}

/// An active fault.
struct ActiveFault {
    /// Its description.
    summary: String,
    /// The affected managers: a minority, or all.
    victims: BTreeSet<usize>,
    /// How long it lasts.
    span: Duration,
}

/// One round.
struct Round {
    summary: String,
    recovery: Duration,
    whole: Duration,
    /// The leader or term changed when the managers rejoined.
    disturbed: bool,
}

/// Configures a cluster and an injector for this kind of fault.
///
/// # Errors
/// A tool or privilege is missing.
pub fn configure(plan: ClusterPlan, kind: Kind) -> Result<(Cluster, Injector)> {
    let managers = kind.managers();
    let net = matches!(kind, Kind::Partition | Kind::Weather).then(|| Net::lay(managers)).transpose()?;
    let hosts = match (kind, &net) {
        (_, Some(net)) => Hosts::in_network(net),
        (Kind::Clock, None) => Hosts { within: vec![clock::within(); managers], ..Hosts::default() },
        _ => Hosts::default(),
    };
    let mut cluster = Cluster::configure_on(ClusterPlan { managers, ..plan }, &hosts)?;
    let tools = match (kind, net) {
        (Kind::Partition, Some(net)) => Tools::Partition(net),
        (Kind::Weather, Some(net)) => Tools::Weather(Weather::new(net, cluster.directory())),
        (Kind::Disk, _) => Tools::Disk(Box::new(Disks::mount(&mut cluster)?)),
        (Kind::Clock, _) => Tools::Clock(Clocks::new(&cluster)?),
        _ => Tools::Pause,
    };
    Ok((cluster, Injector(tools)))
}

impl Injector {
    async fn inject(
        &mut self,
        cluster: &mut Cluster,
        leader: usize,
        number: usize,
        rng: &mut Rng,
    ) -> Result<ActiveFault> {
        match &mut self.0 {
            Tools::Pause => pause::inject(cluster, leader, number, rng),
            Tools::Partition(net) => partition::inject(*net, leader, number, rng),
            Tools::Weather(weather) => weather.inject(leader, number, rng),
            Tools::Disk(disks) => disks.inject(cluster, leader, number, rng).await,
            Tools::Clock(clocks) => clocks.inject(cluster, leader, number, rng).await,
        }
    }

    async fn heal(&mut self, cluster: &mut Cluster, active: &ActiveFault) -> Result<Vec<Violation>> {
        match &mut self.0 {
            Tools::Pause => return pause::heal(cluster, active).await,
            Tools::Partition(net) => net.heal()?,
            Tools::Weather(weather) => weather.heal().await?,
            Tools::Disk(disks) => disks.heal(cluster, active).await?,
            Tools::Clock(clocks) => clocks.heal(cluster, active).await?,
        }
        Ok(Vec::new())
    }
}

/// Starts the cluster, runs the drill and returns the violations.
///
/// # Errors
/// The cluster does not recover in time.
pub async fn drill(
    cluster: &mut Cluster,
    means: &mut Injector,
    plan: &Plan,
    term: &Term,
) -> Result<Vec<Violation>> {
    let run = Run::begin(cluster)?;
    let mut rng = Rng::seeded(plan.seed);
    let standing = term.step("Starting a cluster with long-running tasks", async |note| {
        cluster.start()?;
        let leader = cluster.ready(LIMIT, &note).await?;
        let api = cluster.api(leader.index)?;
        let spec = idle_service(STANDING, "standing", TaskRuntime::Process, TASKS);
        let standing = Standing::start(cluster, &api, &run, spec, LIMIT, &note).await?;
        Ok((standing, format!("{} managers", cluster.managers.len())))
    });
    let standing = standing.await?;
    let load = Load::start(cluster, &run, &mut rng)?;
    let mut rounds = Vec::new();
    let mut violations = Vec::new();
    for number in 0..plan.rounds {
        let title = format!("Round {} of {}", number + 1, plan.rounds);
        let found = term
            .step(&title, async |note| {
                let (round, mut found) = round(cluster, means, &run, number, &mut rng, &note).await?;
                load.must_run()?;
                note.set("checking the tasks");
                found.extend(standing.violations(&cluster.api(0)?, STANDING).await?);
                let summary = format!("{}; next write after {}", round.summary, millis(round.recovery));
                rounds.push(round);
                Ok((found, summary))
            })
            .await?;
        term.violations(&found);
        violations.extend(found);
    }
    let last = term
        .step(
            "Comparing what all clients saw, and watching the tasks for longer than a lease",
            async |note| {
                let (mut found, summary) = load.end(cluster, &run, &note).await?;
                let api = cluster.api(0)?;
                found.extend(watch_over_a_lease(cluster, &api, STANDING, &standing, &note).await?);
                Ok((found, summary))
            },
        )
        .await?;
    let last: Vec<Violation> = last.into_iter().chain(disturbed(&rounds)).collect();
    term.violations(&last);
    violations.extend(last);
    print(term, &rounds);
    Ok(violations)
}

/// Clients that write, read and watch all the while.
struct Load {
    writers: Writers,
    readers: Readers,
    reading: TaskGroup,
    watchers: Vec<Watcher>,
    watching: TaskGroup,
}

impl Load {
    fn start(cluster: &Cluster, run: &Run, rng: &mut Rng) -> Result<Self> {
        let apis = cluster.apis();
        let rest = Duration::from_millis(20);
        let writes = WritePlan { writers: 4, rest, seed: rng.next_u64(), task_every: 16, again: 0.3 };
        let writers = Writers::start(&writes, &apis, &run.history, &run.ids, &run.group)?;
        let reading = run.group.child("readers");
        let watching = run.group.child("watchers");
        let pen = Client::new("pen", &apis, rng.fork("pen"), &run.history, &run.ids)?;
        let readers = Readers::start(pen, &apis, &reading);
        let addresses: Vec<String> = apis.iter().map(|api| api.address.clone()).collect();
        let options = Options { security: SECURITY, ..Options::default() };
        let client = quorate_client::Client::with(&addresses, options, Clock::system(), rng.fork("watcher"))?;
        let watchers = vec![
            Watcher::start("by plain gRPC", &apis, 0, NAMESPACE, &watching),
            Watcher::through(&client, "by the client crate", NAMESPACE, &watching),
        ];
        Ok(Self { writers, readers, reading, watchers, watching })
    }

    fn must_run(&self) -> Result<()> {
        match self.watching.failure().or_else(|| self.reading.failure()) {
            Some(failure) => bail!("{failure}"),
            None => Ok(()),
        }
    }

    /// Stops the clients and checks what they observed.
    async fn end(mut self, cluster: &Cluster, run: &Run, note: &Note) -> Result<(Vec<Violation>, String)> {
        note.set("waiting for calls in flight");
        self.writers.stop().await;
        self.reading.shutdown(LIMIT).await;
        note.set("comparing");
        let mut found = watch::compare(&cluster.api(0)?, run, &mut self.watchers).await?;
        let (tally, history) = check_history(&cluster.api(0)?, run).await?;
        found.extend(history);
        found.extend(self.readers.violations());
        if tally.acknowledged == 0 {
            bail!("no write was acknowledged: the drill proves nothing");
        }
        let answered = self.readers.answered();
        if let Some(mute) = cluster.apis().iter().find(|api| !answered.contains_key(&api.name)) {
            bail!("no read at {} succeeded, so its reads were not checked", mute.name);
        }
        let reads: u64 = answered.values().sum();
        let summary = format!(
            "{} writes acknowledged, {} refused, {} unknown; {reads} reads answered",
            tally.acknowledged, tally.refused, tally.unknown
        );
        Ok((found, summary))
    }
}

/// Injects one fault into a healthy cluster and waits for recovery.
async fn round(
    cluster: &mut Cluster,
    means: &mut Injector,
    run: &Run,
    number: usize,
    rng: &mut Rng,
    note: &Note,
) -> Result<(Round, Vec<Violation>)> {
    let clock = Clock::system();
    note.set("waiting for a healthy cluster");
    let leader = cluster.ready(LIMIT, note).await?;
    cluster.caught_up(leader.index, leader.seen.applied + WRITES, LIMIT, note).await?;

    let at = clock.monotonic();
    let active = means.inject(cluster, leader.index, number, rng).await?;
    run.history.fault("begin", &active.summary);
    note.set(format!("{}; waiting for an acknowledged write", active.summary));
    let all_hit = active.victims.len() == cluster.managers.len();
    let well = |index: &usize| all_hit || !active.victims.contains(index);
    let apis = cluster.apis().into_iter().enumerate().filter(|(index, _)| well(index)).map(|(_, api)| api);
    let members = Recorded::all(apis, run);
    let prober = Prober { members: &members, group: &run.group };
    // If all managers are affected, writes resume only after healing. A brief fault does not wait for a new leader.
    let waits = all_hit || active.span < BRIEF;
    let label = number.to_string();
    let acknowledged = || prober.next_acknowledged(&label, at, LIMIT);
    let early = if waits { None } else { Some(acknowledged().await?) };
    note.set(format!("{}; fault active", active.summary));
    clock.sleep(active.span.saturating_sub(clock.monotonic().since(at))).await;
    let kept = if waits { None } else { cluster.leader_of(|index| well(&index)).await.ok() };

    let healed = clock.monotonic();
    let (found, recovery) = match early {
        Some(early) => (means.heal(cluster, &active).await?, early),
        None => tokio::try_join!(means.heal(cluster, &active), acknowledged())?,
    };
    run.history.fault("end", &active.summary);
    note.set("waiting for all managers");
    let now = whole(cluster, note).await?;
    let same = |kept: &Leader| (kept.index, kept.seen.term) == (now.index, now.seen.term);
    let round = Round {
        recovery: recovery.after,
        whole: clock.monotonic().since(healed),
        disturbed: !kept.as_ref().is_none_or(same),
        summary: active.summary,
    };
    Ok((round, found))
}

/// Waits until every manager has caught up with the leader.
async fn whole(cluster: &mut Cluster, note: &Note) -> Result<Leader> {
    let leader = cluster.ready(LIMIT, note).await?;
    for index in 0..cluster.managers.len() {
        cluster.caught_up(index, leader.seen.applied, LIMIT, note).await?;
    }
    cluster.ready(LIMIT, note).await
}

/// A busy machine causes an occasional election; a disruptive manager causes one in most rounds.
fn disturbed(rounds: &[Round]) -> Option<Violation> {
    let often = rounds.iter().filter(|round| round.disturbed).count();
    (often > 1 && often * 3 > rounds.len()).then(|| Violation {
        rule: Rule::NoDisruption,
        detail: format!(
            "in {often} of {} rounds the leader or its term changed when all were back",
            rounds.len()
        ),
    })
}

fn print(term: &Term, rounds: &[Round]) {
    let mut rows =
        vec![["FAULT", "FAULT → WRITE", "END → ALL BACK", "LEADER KEPT"].map(ToOwned::to_owned).to_vec()];
    for round in rounds {
        let kept = if round.disturbed { "no" } else { "yes" };
        rows.push(vec![round.summary.clone(), millis(round.recovery), millis(round.whole), kept.to_owned()]);
    }
    term.heading("Rounds");
    term.table(&rows);
    let recovery: Spans = rounds.iter().map(|round| round.recovery).collect();
    term.quote(&format!("fault → next acknowledged write  {}", recovery.summary()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_change_of_leaders_is_chance_and_many_are_not() {
        let round = |disturbed| {
            let summary = String::new();
            Round { summary, recovery: Duration::ZERO, whole: Duration::ZERO, disturbed }
        };
        let found = |rounds: &[bool]| {
            let rounds: Vec<Round> = rounds.iter().copied().map(round).collect();
            disturbed(&rounds).is_some()
        };
        assert!(!found(&[true]) && !found(&[true, false, false, false, false, true]));
        assert!(found(&[true, true, false]));
    }
}
