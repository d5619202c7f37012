//! Tests the survival report against the truth.
//!
//! A seed draws a cluster and deploys stacks on it in the [`crate::world`]. With the registry off, each machine and each zone
//! is then lost and returned in turn. The report is taken just before, and the world shares no code with its simulation.

mod clusters;
mod comparison;
mod layout;
mod observation;
mod recovery;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_base::rand::Rng;
use quorate_model::{ClusterVersion, ImagePull, JobSpec, Name, Task};
use quorate_orchestrator::{
    silence::{Counts, Policy},
    survival::{self, Inputs, Member, Scope},
};
use quorate_state::{
    Command,
    pb::{NetworkPeer, network_operation::Action},
    preemption,
};
use quorate_wire::api::{LossScenario, SurvivalGap, SurvivalReport, SurvivalVerdict};

use self::clusters::{Cluster, MAX_AGE_S, Stack};
pub use self::{
    comparison::Mismatch,
    observation::{Observation, Service},
};
use crate::{
    generate::pick,
    world::{ELECTION_MS, Failure, World},
};

/// Enough for the nodes to register, and for a user's command to arrive despite lost messages, in milliseconds.
const SETUP_MS: u64 = 10_000;
/// How often the cluster may settle again before its work in progress must be done.
const MAX_SETTLINGS: usize = 8;

/// How machines are lost. A report must hold for both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// They stop at once.
    PowerCut,
    /// They keep running, and reach no other machine.
    CutCable,
}

/// One loss: what the report had stated, and what happened.
#[derive(Debug, Clone, PartialEq)]
pub struct Trial {
    /// The scenario in the report of the whole cluster.
    pub stated: LossScenario,
    /// The gaps of that report that concern this loss, or every loss.
    pub gaps: Vec<SurvivalGap>,
    /// The stacks whose own report said that their promise covers this loss.
    pub promises: BTreeSet<String>,
    /// Whether copies of data or images had been held up.
    pub is_disturbed: bool,
    /// Whether several nodes were lost, but too few for the leader to hold them and mark them down together.
    pub is_staggered: bool,
    /// What happened.
    pub observed: Observation,
}

/// The result of a seed.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    /// The losses that were as stated.
    pub trials: Vec<Trial>,
    /// The false statement or broken invariant that has ended the run.
    pub mismatch: Option<Mismatch>,
    /// The world's events and commands, if they were asked for.
    pub transcript: Vec<String>,
}

impl From<Failure> for Mismatch {
    fn from(failure: Failure) -> Self {
        Self { rule: failure.invariant, detail: failure.detail }
    }
}

/// Runs a seed to its end, or to the first mismatch.
#[must_use]
pub fn run(seed: u64, fault: Fault, has_transcript: bool) -> Run {
    let mut rng = Rng::seeded(seed).fork("cluster");
    let cluster = match Cluster::draw(&mut rng) {
        Ok(cluster) => cluster,
        Err(invalid) => {
            let mismatch = Some(Mismatch { rule: "setup", detail: invalid.to_string() });
            return Run { trials: Vec::new(), mismatch, transcript: Vec::new() };
        }
    };
    let world = World::scripted(seed, &cluster.nodes, &cluster.voters, has_transcript);
    let mut drill =
        Drill { cluster: &cluster, fault, world, rng, trials: Vec::new(), loaded: BTreeSet::new() };
    let mismatch = drill.run().err();
    drill.note_layout();
    Run { trials: drill.trials, mismatch, transcript: drill.world.take_transcript() }
}

struct Drill<'a> {
    cluster: &'a Cluster,
    fault: Fault,
    world: World,
    rng: Rng,
    trials: Vec<Trial>,
    /// Each machine with an image that was put there without the cluster's knowledge.
    loaded: BTreeSet<(usize, String)>,
}

impl Drill<'_> {
    fn run(&mut self) -> Result<(), Mismatch> {
        self.set_up()?;
        if let Some(spec) = self.refused_job() {
            // Its constraint may exclude the node on which another job has already put their shared data.
            let may_conflict = !spec.placement.constraints.is_empty() && !spec.volumes.is_empty();
            let refusal = Mismatch { rule: "setup", detail: format!("{} was refused", spec.name) };
            return if may_conflict { Ok(()) } else { Err(refusal) };
        }
        let mut losses = self.cluster.losses();
        self.rng.shuffle(&mut losses);
        for (name, machines) in losses {
            self.load_missing_images()?;
            self.disturb()?;
            let expectation = self.expectation();
            let trial = self.lose(&name, &machines)?;
            let with_name =
                |one: Mismatch| Mismatch { detail: format!("loss of {name}: {}", one.detail), ..one };
            trial.compare().map_err(with_name)?;
            match self.fault {
                Fault::PowerCut => machines.iter().for_each(|machine| self.world.plug_in(machine)),
                Fault::CutCable => self.world.repair_cables(),
            }
            self.recover(&trial.promises, expectation).map_err(with_name)?;
            self.trials.push(trial);
        }
        Ok(())
    }

    fn set_up(&mut self) -> Result<(), Failure> {
        self.world.submit(Command::RaiseVersion { version: ClusterVersion::NEWEST });
        while !self.world.is_upgraded() {
            self.world.advance(SETUP_MS)?;
        }
        self.world.submit(preemption::configure(self.cluster.preempts));
        self.world.advance(SETUP_MS)?;
        if self.rng.chance(0.8) {
            self.enable_overlay()?;
        }
        self.world.disks.update_ms = pick(&mut self.rng, &[100, 800, 4_000], 100);
        // These make the first loss come before the first copies.
        self.world.disks.updates_fail = self.rng.chance(0.1);
        self.world.images.are_spares_stalled = self.rng.chance(0.15);
        for stack in &self.cluster.stacks {
            self.deploy(stack)?;
        }
        observation::settle(&mut self.world)?;
        self.world.images.is_registry_off = true;
        Ok(())
    }

    fn refused_job(&self) -> Option<&JobSpec> {
        let mut specs = self.cluster.stacks.iter().flat_map(|stack| &stack.jobs);
        specs.find(|spec| self.world.state().job_named(&spec.namespace, &spec.name).is_none())
    }

    /// Only in an overlay can a fenced task outlast the quorum.
    fn enable_overlay(&mut self) -> Result<(), Failure> {
        let view = self.world.state().clone();
        let mut settings = view.network_settings().clone();
        settings.mode = "overlay".to_owned();
        self.world.submit(Action::Configure(settings).into());
        self.world.advance(SETUP_MS)?;
        for node in view.nodes().map(|node| node.id.0) {
            let address = format!("192.0.2.{}", node + 1);
            let peer = NetworkPeer { node, address, ..NetworkPeer::default() };
            self.world.submit(Action::Announce(peer).into());
        }
        self.world.advance(SETUP_MS)
    }

    fn deploy(&mut self, stack: &Stack) -> Result<(), Failure> {
        for spec in &stack.jobs {
            // A user has loaded such an image on some machines.
            for container in spec.containers.values().filter(|container| container.pull == ImagePull::Never) {
                let machines =
                    (0..self.cluster.nodes.len()).filter(|index| *index == 0 || self.rng.chance(0.6));
                self.world.images.stored.extend(machines.map(|index| (index, container.pinned_image())));
            }
            self.world.submit(Command::ApplyJob { spec: Arc::new(spec.clone()), expect: None });
        }
        self.world.advance(SETUP_MS)
    }

    /// Ends the retries of tasks that cannot get their image. Each attempt takes room for a moment, so luck would decide which
    /// replacements fit.
    fn load_missing_images(&mut self) -> Result<(), Failure> {
        for _ in 0..MAX_SETTLINGS {
            let view = self.world.state().clone();
            let now = self.world.clock();
            let is_retrying = |task: &&Arc<Task>| {
                let waits_for_room =
                    task.is_unplaced() && task.explanation.is_some() && task.not_before <= now;
                task.is_live() && task.attempt > 0 && !view.is_ready(task) && !waits_for_room
            };
            let Some(task) = view.tasks().find(is_retrying) else { break };
            for container in view.spec_of(task).into_iter().flat_map(|spec| spec.containers.values()) {
                for image in (0..self.cluster.nodes.len()).map(|index| (index, container.pinned_image())) {
                    if self.world.images.stored.insert(image.clone()) {
                        self.loaded.insert(image);
                    }
                }
            }
            self.world.advance(task.not_before.since(now).as_millis() as u64)?;
            observation::settle(&mut self.world)?;
        }
        Ok(())
    }

    /// Waits for a random moment between two updates of the standby copies, and sometimes lets those grow stale first.
    fn disturb(&mut self) -> Result<(), Failure> {
        self.world.advance(self.rng.below(10_000))?;
        if self.rng.chance(0.12) {
            self.world.disks.updates_fail = true;
            // Clearly within `maxAge` or beyond it. At the limit, a second of luck decides.
            self.world.advance(pick(&mut self.rng, &[MAX_AGE_S / 3, MAX_AGE_S], 0) * 1_000)?;
        }
        Ok(())
    }

    fn lose(&mut self, name: &str, machines: &[String]) -> Result<Trial, Mismatch> {
        let mut report = self.report(Scope::Jobs { includes: &|_| true, zones: true });
        let stated =
            report.scenarios.iter().find(|one| one.name == name && one.machines == machines).cloned();
        let stated =
            stated.ok_or_else(|| Mismatch { rule: "scenario", detail: format!("none for {name}") })?;
        report.gaps.retain(|gap| {
            let is_standing = gap.machines.is_empty() && gap.zones.is_empty();
            is_standing || gap.machines.iter().chain(&gap.zones).any(|one| one == name)
        });
        let promising = self.cluster.stacks.iter().filter(|stack| stack.is_promised && machines.len() == 1);
        let holding =
            promising.filter(|stack| self.stack_report(stack.name).promise() == SurvivalVerdict::Survives);
        let promises = holding.map(|stack| stack.name.to_owned()).collect();
        let had_failing_updates = std::mem::take(&mut self.world.disks.updates_fail);
        let had_stalled_spares = std::mem::take(&mut self.world.images.are_spares_stalled);
        self.world.line(|| format!("stated: {stated:?} with {:?}", report.gaps));
        self.note_layout();
        let is_staggered = self.is_staggered(machines);
        let observed = Observation::of_loss(&mut self.world, machines, self.fault, &self.loaded)?;
        self.note_layout();
        let is_disturbed = had_failing_updates || had_stalled_spares;
        Ok(Trial { stated, gaps: report.gaps, promises, is_disturbed, is_staggered, observed })
    }

    fn is_staggered(&self, machines: &[String]) -> bool {
        let policy = Policy::new(self.world.state().settings().node_lease, None);
        let lost = machines.len();
        let counts = Counts { ready: self.cluster.nodes.len(), silent: lost, together: lost };
        lost > 1 && policy.wait(counts).is_zero()
    }

    fn note_layout(&mut self) {
        let view = self.world.state().clone();
        self.world.line(|| layout::describe(&view));
    }

    fn stack_report(&self, name: &str) -> SurvivalReport {
        self.report(Scope::Stack { namespace: &Name::default_namespace(), name })
    }

    /// Gathers the inputs as a manager does, with all machines up.
    fn report(&self, scope: Scope<'_>) -> SurvivalReport {
        let view = self.world.state();
        let member = |name: &String| Member { name: name.clone(), is_voter: true, is_healthy: true };
        let unrecorded = survival::unrecorded_images(view, scope);
        let found = self.world.images.stored.iter().filter(|(_, image)| unrecorded.contains_key(image));
        let node_of = |agent: usize| Some(view.node_named(&self.world.agents()[agent].name)?.id);
        let inputs = Inputs {
            members: self.cluster.voters.iter().map(member).collect(),
            election: Duration::from_millis(ELECTION_MS),
            found_images: found
                .filter_map(|(agent, image)| Some((image.clone(), node_of(*agent)?)))
                .collect(),
            ..Inputs::new(view, self.world.clock())
        };
        survival::report(view, &inputs, scope)
    }
}
