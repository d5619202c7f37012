//! Machines that lose power or their cable, with their agent, their containers and their manager.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{TaskId, TaskState};

use super::{World, queue::Event};

/// The longest time without a leader after its machine has lost power, in milliseconds.
pub(crate) const ELECTION_MS: u64 = 1_000;

/// Which machines are off, and where the managers are.
#[derive(Default)]
pub(super) struct Power {
    /// The machine of each voter. Without any, there is always a quorum.
    pub(super) voters: Vec<String>,
    /// The machine of the latest leader.
    leader: Option<String>,
    off: BTreeSet<String>,
    /// The machines that run, but reach no other.
    cut_off: BTreeSet<String>,
    are_voters_split: bool,
    /// The containers that were running on each machine that is off.
    interrupted: BTreeMap<usize, Vec<TaskId>>,
}

impl Power {
    fn reachable_voters(&self) -> impl Iterator<Item = &String> {
        self.voters.iter().filter(|voter| !self.off.contains(*voter) && !self.cut_off.contains(*voter))
    }
}

impl World {
    /// Whether most voters have power and their cable.
    pub(super) fn has_powered_quorum(&self) -> bool {
        let has_majority = self.power.reachable_voters().count() > self.power.voters.len() / 2;
        self.power.voters.is_empty() || (has_majority && !self.power.are_voters_split)
    }

    pub(super) fn has_power(&self, agent: usize) -> bool {
        !self.power.off.contains(self.agents[agent].name.as_str())
    }

    /// Chooses the machine of a new leader.
    pub(super) fn locate_leader(&mut self) {
        let candidates: Vec<&String> = self.power.reachable_voters().collect();
        if !candidates.is_empty() {
            self.power.leader = self.rng.pick(&candidates).copied().cloned();
        }
    }

    /// The machine of the leader, if there is one.
    pub(crate) fn leader_machine(&self) -> Option<&str> {
        self.leader().and(self.power.leader.as_deref())
    }

    /// Cuts a machine's power. Nothing on it gets to report that.
    pub(crate) fn unplug(&mut self, machine: &str) {
        self.line(|| format!("{machine} is unplugged"));
        self.power.off.insert(machine.to_owned());
        if let Some(agent) = self.agent_named(machine) {
            self.record_writes();
            self.crash_agent(agent);
            self.end_leases(agent);
            for (task, container) in &mut self.agents[agent].containers {
                if container.phase == TaskState::Running {
                    container.phase = TaskState::Starting;
                    self.power.interrupted.entry(agent).or_default().push(*task);
                }
                container.token = 0;
            }
        }
        self.lose_voter(machine);
    }

    /// Cuts a machine's cable. Its containers go on writing until they are fenced.
    pub(crate) fn cut_cable(&mut self, machine: &str) {
        self.line(|| format!("{machine} is cut off"));
        self.power.cut_off.insert(machine.to_owned());
        if let Some(agent) = self.agent_named(machine) {
            self.link(agent, false);
            self.leases.cut.extend((0..self.agents.len()).flat_map(|other| [(agent, other), (other, agent)]));
        }
        self.lose_voter(machine);
    }

    /// Keeps the voters from reaching each other until the cables are repaired. The nodes still do.
    pub(super) fn split_voters(&mut self) {
        self.power.are_voters_split = true;
        self.end_term();
    }

    /// Connects all machines whose cable was cut.
    pub(crate) fn repair_cables(&mut self) {
        for machine in std::mem::take(&mut self.power.cut_off) {
            self.line(|| format!("{machine} is connected"));
            if let Some(agent) = self.agent_named(&machine) {
                self.link(agent, true);
            }
        }
        self.leases.cut.clear();
        self.power.are_voters_split = false;
        self.schedule_election();
    }

    pub(crate) fn is_cut_off(&self, machine: &str) -> bool {
        self.power.cut_off.contains(machine)
    }

    fn lose_voter(&mut self, machine: &str) {
        if self.leader_machine() == Some(machine) || !self.has_powered_quorum() {
            self.end_term();
        }
    }

    fn end_term(&mut self) {
        self.journal.stable_since = None;
        self.step_down(self.term);
        self.schedule_election();
    }

    /// Boots a machine. Its agent restarts the containers in place.
    pub(crate) fn plug_in(&mut self, machine: &str) {
        self.line(|| format!("{machine} is plugged in"));
        self.power.off.remove(machine);
        if let Some(agent) = self.agent_named(machine) {
            self.start_agent(agent);
            for task in self.power.interrupted.remove(&agent).unwrap_or_default() {
                self.await_restart(agent, task);
            }
        }
        self.schedule_election();
    }

    fn schedule_election(&mut self) {
        let gap = self.rng.between(ELECTION_MS / 4, ELECTION_MS);
        self.at(gap, Event::Elect);
    }
}
