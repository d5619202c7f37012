//! The synchronous workload: a database on a pair of DRBD disks, under a client that records every acknowledged write.
//!
//! The state machine, the planner, the fence and the agents' decisions are the product's own. The kernel is a model.

mod agents;
mod checks;
mod client;
mod faults;
mod kernel;
mod lies;
mod mutants;
mod writes;

use std::sync::Arc;

use quorate_model::{
    ClusterVersion, Invalid, JobKind, JobSpec, Mount, Name, Resources, Volume, VolumeOptions,
    options::StandbyOptions,
};
use quorate_state::{
    Command, State, lab,
    pb::{DiskPair, NetworkPeer, NodeStorage, VolumeRecord, network_operation::Action},
    volume::{VolumeTransfer, disks},
};

pub use self::mutants::Mutant;
pub(super) use self::writes::Writes;
use super::{Failure, Workload, World};
use crate::counters::Sometimes;

const NODES: usize = 3;
const NAMESPACE: &str = "default";
const VOLUME: &str = "data";
/// How often kernels, agents and the client act, in milliseconds.
const TICK_MS: u64 = 100;
/// For how long new faults begin, in milliseconds.
const FAULTS_MS: u64 = 120_000;
/// The longest wait for a step of the setup, in milliseconds.
const SETUP_MS: u64 = 60_000;
/// The time allowed for the repair, in milliseconds. It covers the pause after a failed conversion.
const REPAIR_MS: u64 = 900_000;
/// For how long the repaired volume must stay so, in milliseconds.
const SETTLED_MS: u64 = 5_000;

/// All that this workload adds to a world.
#[derive(Default)]
pub(super) struct Simulation {
    kernel: kernel::Kernel,
    hosts: [agents::Host; NODES],
    client: client::Client,
    faults: faults::Faults,
    lies: lies::Lies,
    mutant: Option<Mutant>,
}

impl World {
    pub(super) fn for_synchronous(seed: u64, mutant: Option<Mutant>, has_transcript: bool) -> Self {
        let facts = lab::facts(Resources { cpu_millis: 16_000, memory_bytes: 16 << 30 });
        // In half of the seeds, the managers fail with the nodes.
        let prefix = if seed.is_multiple_of(2) { 'n' } else { 'm' };
        let voters: Vec<String> = (0..NODES).map(|index| format!("{prefix}{index}")).collect();
        let mut world = Self::scripted(seed, &vec![facts; NODES], &voters, has_transcript);
        world.workload = Workload::Synchronous;
        world.synchronous.mutant = mutant;
        world
    }

    pub(super) fn run_synchronous(&mut self) -> Result<(), Failure> {
        self.set_up_cluster()?;
        let starts_synchronous = self.rng.chance(0.8);
        self.set_sync(starts_synchronous);
        // Some faults meet the first copy.
        let warm_up = self.rng.between(1_000, 10_000);
        self.tick_for(warm_up)?;

        self.begin_faults();
        self.tick_for(FAULTS_MS)?;
        self.end_faults()?;

        let mut unrepaired_at = self.now;
        self.tick_until("the volume repairs itself", REPAIR_MS, |world| {
            if !world.is_repaired() {
                unrepaired_at = world.now;
            }
            world.now >= unrepaired_at + SETTLED_MS
        })
    }

    fn set_up_cluster(&mut self) -> Result<(), Failure> {
        self.set_up(|state| state.nodes().count() == NODES)?;
        self.submit(Command::RaiseVersion { version: ClusterVersion::NEWEST });
        self.set_up(|state| state.settings().version == ClusterVersion::NEWEST)?;

        let view = self.state.clone();
        let mut settings = view.network_settings().clone();
        settings.mode = "overlay".to_owned();
        self.submit(Action::Configure(settings).into());
        self.set_up(|state| state.network_settings().is_overlay())?;
        for node in view.nodes().map(|node| node.id.0) {
            let address = format!("192.0.2.{}", node + 1);
            self.submit(Action::Announce(NetworkPeer { node, address, ..NetworkPeer::default() }).into());
        }
        self.set_up(|state| {
            state.nodes().all(|node| state.overlay_problem(node.id).is_none())
                && state.list::<NodeStorage>("").filter(|one| one.disk_obstacle.is_some()).count() == NODES
        })
    }

    fn set_up(&mut self, is_done: impl Fn(&State) -> bool) -> Result<(), Failure> {
        self.tick_until("the cluster can be set up", SETUP_MS, |world| is_done(&world.state))
    }

    /// Submits the job, with or without `standby.sync`.
    fn set_sync(&mut self, sync: bool) {
        match job(sync) {
            Ok(spec) => self.submit(Command::ApplyJob { spec: Arc::new(spec), expect: None }),
            Err(invalid) => self.fail(Some(("the jobs are valid", invalid.to_string()))),
        }
    }

    fn is_sync_wanted(&self) -> bool {
        self.state.jobs().filter_map(|job| job.spec()).any(|spec| spec.asks_for_sync())
    }

    fn is_repaired(&self) -> bool {
        let is_moving = self.state.list::<VolumeTransfer>("").any(VolumeTransfer::is_active);
        let is_as_wanted = match pair(&self.state) {
            Some(pair) => self.is_sync_wanted() && pair.is_in_sync() && self.is_replicating(pair),
            None => !self.is_sync_wanted(),
        };
        is_as_wanted && !is_moving && self.synchronous.client.is_served(self.now)
    }

    fn is_replicating(&self, pair: &DiskPair) -> bool {
        let kernel = &self.synchronous.kernel;
        kernel.find(&pair.primary().id).is_some_and(|disk| kernel.is_replicating(disk))
    }

    fn tick_for(&mut self, span_ms: u64) -> Result<(), Failure> {
        (0..span_ms / TICK_MS).try_for_each(|_| self.tick())
    }

    fn tick_until(
        &mut self,
        invariant: &'static str,
        limit_ms: u64,
        mut is_done: impl FnMut(&Self) -> bool,
    ) -> Result<(), Failure> {
        let deadline = self.now + limit_ms;
        while !is_done(self) {
            if self.now >= deadline {
                let transfer = self.state.list::<VolumeTransfer>("").find(|one| one.is_active());
                let message = transfer.map(|one| &one.message);
                let detail = format!("the move says {message:?}, and the pair is {:?}", pair(&self.state));
                return Err(Failure { seed: self.seed, at_ms: self.now, invariant, detail });
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Faults come last, so that they fall between an agent's decision and its execution.
    fn tick(&mut self) -> Result<(), Failure> {
        self.advance(TICK_MS)?;
        self.plan_failovers();
        self.promote_by_mistake();
        self.run_client();
        (0..NODES).for_each(|machine| self.run_host(machine));
        self.run_kernels();
        self.check_disks();
        self.run_faults();
        self.failure.take().map_or(Ok(()), Err)
    }

    fn run_kernels(&mut self) {
        self.synchronous.kernel.tick(self.now, &mut self.rng);
        for (what, text) in std::mem::take(&mut self.synchronous.kernel.log) {
            self.counters.record(what);
            self.line(|| format!("kernel: {}: {text}", what.as_str()));
            if what == Sometimes::ResyncBegan {
                self.fail(self.unproven_source());
            }
        }
    }
}

fn volume_of(state: &State) -> Option<&VolumeRecord> {
    state.volume(NAMESPACE, VOLUME)
}

/// The pair that has the volume. A move may be filling another.
fn pair(state: &State) -> Option<&DiskPair> {
    disks::of_volume(state, volume_of(state)?.spec())
}

fn job(sync: bool) -> Result<JobSpec, Invalid> {
    let mut spec = lab::spec("db", JobKind::Service { replicas: 1 })?;
    spec.job_options.survive = "node-loss".to_owned();
    spec.job_options.standby = sync.then(|| StandbyOptions { sync, ..StandbyOptions::default() }.into());
    let key = Name::parse("volume", VOLUME)?;
    for container in spec.containers.values_mut() {
        container.mounts.push(Mount { volume: key.clone(), target: "/data".to_owned(), read_only: false });
    }
    let options = VolumeOptions { managed: true, ..VolumeOptions::default() };
    spec.volumes.insert(key, Volume::Named { source: VOLUME.to_owned(), options });
    Ok(spec)
}
