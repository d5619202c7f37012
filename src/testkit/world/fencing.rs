//! The fencing workload: databases with standby copies, through lost quorums, partitions, frozen agents and power cuts.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{
    ClusterVersion, Invalid, JobKind, JobSpec, Mount, Name, Resources, TaskId, Volume, VolumeOptions,
    options::StandbyOptions,
};
use quorate_state::{
    Command, lab,
    pb::{VolumePromote, volume_operation::Action},
};

use super::{Failure, Workload, World, leases::Instance};
use crate::{counters::Sometimes, generate::pick};

const NODES: usize = 4;
const VOTERS: [&str; 3] = ["m0", "m1", "m2"];
/// With the promise, with the same settings by hand, without a copy, and without data.
const JOBS: [&str; 4] = ["promised", "by-hand", "uncopied", "stateless"];
const FAULTS: usize = 16;
const STEP_MS: u64 = 500;
/// A daemon that could be confirmed for this long has asked, and has had the response.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);
/// The longest further wait for the cluster version.
const RAISE_SECONDS: u32 = 60;

/// What the invariants remember.
#[derive(Default)]
struct History {
    /// When each running task last had a lease, and when something last stood in the way of its confirmation.
    tasks: BTreeMap<TaskId, (Duration, Duration)>,
    has_user_promoted: bool,
}

impl World {
    pub(super) fn for_fencing(seed: u64, has_transcript: bool) -> Self {
        let facts = lab::facts(Resources { cpu_millis: 16_000, memory_bytes: 16 << 30 });
        let world = Self::scripted(seed, &vec![facts; NODES], &VOTERS.map(str::to_owned), has_transcript);
        Self { workload: Workload::Fencing, ..world }
    }

    pub(super) fn run_fencing(&mut self) -> Result<(), Failure> {
        let mut history = History::default();
        self.advance(3_000)?;
        self.submit(Command::RaiseVersion { version: ClusterVersion::NEWEST });
        self.advance(3_000)?;
        // The request can be lost several times.
        for _ in 0..RAISE_SECONDS {
            if self.is_upgraded() {
                break;
            }
            self.advance(1_000)?;
        }
        for name in JOBS {
            let spec =
                job(name).map_err(|invalid| self.violation("the jobs are valid", invalid.to_string()))?;
            self.submit(Command::ApplyJob { spec: Arc::new(spec), expect: None });
        }
        // Some faults meet the first copy.
        let warm_up = self.rng.between(2_000, 12_000);
        self.watch(warm_up, &mut history)?;
        for _ in 0..FAULTS {
            self.fencing_fault(&mut history);
            let longest = pick(&mut self.rng, &[2_000, 12_000, 45_000], 0);
            let span = self.rng.between(0, longest);
            self.watch(span, &mut history)?;
        }
        self.repair_all();
        self.watch(80_000, &mut history)?;
        let containers = self.agents.iter().flat_map(|agent| agent.containers.values());
        let serving = containers.filter(|container| container.serving_since().is_some()).count();
        self.counters.record_if(!self.disks.rollbacks.is_empty(), Sometimes::CopyPromoted);
        if serving == JOBS.len() {
            return Ok(());
        }
        Err(self.violation("fenced tasks come back by themselves", format!("{serving} tasks serve")))
    }

    fn fencing_fault(&mut self, history: &mut History) {
        let agent = self.rng.below(NODES as u64) as usize;
        let name = self.agents[agent].name.to_string();
        let kind = self.rng.below(16);
        self.line(|| format!("fault {kind} on {name}"));
        match kind {
            0 | 1 => VOTERS[1..].iter().for_each(|voter| self.unplug(voter)),
            2 => VOTERS.iter().for_each(|voter| self.plug_in(voter)),
            // The managers keep their quorum, and the nodes their tunnels.
            3 => (0..NODES).for_each(|agent| self.link(agent, false)),
            4 => self.link(agent, false),
            5 => {
                self.link(agent, false);
                let is_outbound = self.rng.chance(0.5);
                let direction = |other| if is_outbound { (agent, other) } else { (other, agent) };
                self.leases.cut.extend((0..NODES).map(direction));
            }
            6 | 7 => {
                self.crash_agent(agent);
                self.leases.machines[agent].is_daemon_stopped = self.rng.chance(0.3);
            }
            8 => self.unplug(&name),
            9..=13 => {
                self.repair(agent);
                if self.rng.chance(0.25) {
                    self.promote_by_hand(history);
                }
            }
            _ => self.repair_all(),
        }
    }

    /// It arrives just after a repaired node is heard again, and is refused unless the volume's own node is down.
    fn promote_by_hand(&mut self, history: &mut History) {
        history.has_user_promoted = true;
        let promote = VolumePromote {
            namespace: Name::default_namespace().to_string(),
            name: JOBS[1].to_owned(),
            ..VolumePromote::default()
        };
        if self.leader().is_some() {
            self.propose(self.term, 1_200, Action::Promote(promote).into(), super::queue::ReplyTo::Duty);
        }
    }

    fn repair(&mut self, agent: usize) {
        self.link(agent, true);
        self.leases.cut.retain(|(from, to)| *from != agent && *to != agent);
        self.leases.machines[agent].is_daemon_stopped = false;
        let name = self.agents[agent].name.clone();
        self.plug_in(name.as_str());
    }

    fn repair_all(&mut self) {
        VOTERS.iter().for_each(|voter| self.plug_in(voter));
        (0..NODES).for_each(|agent| self.repair(agent));
    }

    /// Lets time pass, and checks every running fenced task twice a second.
    fn watch(&mut self, span_ms: u64, history: &mut History) -> Result<(), Failure> {
        for _ in 0..=span_ms / STEP_MS {
            self.advance(STEP_MS)?;
            for agent in 0..NODES {
                for (task, instance) in self.leases.machines[agent].tasks.clone() {
                    if self.runs(agent, task) {
                        self.check_single_writer(agent, task, &instance)?;
                        self.check_still_wanted(task, history)?;
                        self.check_lapse(agent, task, &instance, history)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn check_single_writer(&self, agent: usize, task: TaskId, instance: &Instance) -> Result<(), Failure> {
        for other in (0..NODES).filter(|other| *other != agent) {
            for (second, container) in &self.agents[other].containers {
                if (container.job, container.slot) == instance.slot && self.runs(other, *second) {
                    return Err(self
                        .violation("a fenced slot has one writer", format!("{task} runs beside {second}")));
                }
            }
        }
        Ok(())
    }

    /// Otherwise it would be restarted when its node returns, or take writes that a promotion does not state as lost.
    fn check_still_wanted(&self, id: TaskId, history: &History) -> Result<(), Failure> {
        let Some(task) = self.state.task(id) else { return Ok(()) };
        let is_promotable_by_user = self.state.job(task.job).is_some_and(|job| job.name.as_str() == JOBS[1]);
        if task.is_live() || (history.has_user_promoted && is_promotable_by_user) {
            return Ok(());
        }
        Err(self.violation("the leader gives up no task that still runs", format!("{id} runs")))
    }

    fn check_lapse(
        &mut self,
        agent: usize,
        task: TaskId,
        instance: &Instance,
        history: &mut History,
    ) -> Result<(), Failure> {
        let now = self.uptime();
        let (leased_at, hindered_at) = history.tasks.entry(task).or_insert((now, now));
        let is_given_up =
            self.state.task(task).is_none_or(|task| self.state.is_lost(task) || !task.is_live());
        let can_confirm = |node: &u32| {
            self.agent_of(*node).is_some_and(|witness| {
                let machine = &self.leases.machines[witness];
                let lacks_copy =
                    self.node_id(agent).is_some_and(|home| machine.incomplete_sources.contains(&home.0));
                // A witness that has lost its leader has not heard of the node's return.
                let is_thought_down = self.node_id(agent).is_some_and(|home| machine.down.contains(&home));
                let is_failing_over =
                    (is_given_up || is_thought_down) && now < machine.leader_until && !lacks_copy;
                // Only a user's promotion starts a successor while the task runs. The witness keeps it without a leader.
                let has_successor =
                    is_given_up && machine.tasks.values().any(|own| own.slot == instance.slot);
                let refuses = is_failing_over || has_successor;
                self.passes(agent, witness) && self.passes(witness, agent) && !refuses
            })
        };
        if !instance.lease.successors.as_ref().is_some_and(|nodes| nodes.iter().all(can_confirm)) {
            *hindered_at = now;
        }
        if !instance.lease.is_lapsed(now) {
            *leased_at = now;
            let is_confirmed = now > instance.lease.granted && instance.lease.deadline().is_some();
            self.counters.record_if(is_confirmed, Sometimes::RanOnConfirmations);
        } else if *hindered_at + CONFIRMATION_TIME < *leased_at {
            return Err(
                self.violation("no stop while all possible successors can confirm", format!("{task} stops"))
            );
        }
        Ok(())
    }

    fn violation(&self, invariant: &'static str, detail: String) -> Failure {
        Failure { seed: self.seed, at_ms: self.now, invariant, detail }
    }
}

fn job(name: &str) -> Result<JobSpec, Invalid> {
    let mut spec = lab::spec(name, JobKind::Service { replicas: 1 })?;
    if name == "promised" {
        spec.job_options.survive = "node-loss".to_owned();
    } else {
        spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    }
    if name == "by-hand" {
        let standby = StandbyOptions {
            every: "10s".to_owned(),
            max_age: "2m".to_owned(),
            auto_promote: true,
            ..StandbyOptions::default()
        };
        spec.job_options.standby = Some(standby.into());
    }
    if name != "stateless" {
        let key = Name::parse("volume", "data")?;
        for container in spec.containers.values_mut() {
            container.mounts.push(Mount {
                volume: key.clone(),
                target: "/data".to_owned(),
                read_only: false,
            });
        }
        let options = VolumeOptions { managed: true, ..VolumeOptions::default() };
        spec.volumes.insert(key, Volume::Named { source: name.to_owned(), options });
    }
    Ok(spec)
}
