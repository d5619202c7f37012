//! Simulated agents: sessions, fencing and crash recovery.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::rand::Rng;
use quorate_model::{JobId, Name, NodeFacts, Slot, TaskId, TaskState, TaskStatus, Term};
use quorate_state::Report;

use super::{
    World,
    queue::{Assignment, Body, Defect, Downlink, Event, Uplink},
};
use crate::{counters::Sometimes, generate};

/// Period of heartbeats, in milliseconds.
const BEAT_MS: u64 = 1_000;
/// The session timeout, in milliseconds.
const SILENCE_MS: u64 = 3_000;

/// A machine with its agent.
pub struct Agent {
    /// Name of the node.
    pub name: Name,
    /// The reported node facts.
    pub facts: NodeFacts,
    /// The generation of its data directory, which is part of its identity.
    pub disk: u64,
    /// Whether the agent's process runs.
    pub up: bool,
    /// Whether it reaches the managers.
    pub linked: bool,
    /// When it last became both up and linked, in milliseconds.
    pub healthy_since: u64,
    /// Grows with each start.
    pub(super) life: u64,
    /// Its connection; 0 = none.
    pub(super) conn: u64,
    pub(super) session: Option<Term>,
    pub(super) welcomed: bool,
    heard: u64,
    /// Number of the set it has applied in this session; `None` = it waits for a complete one.
    applied: Option<u64>,
    /// The newest accepted term and sequence number. Survives a crash.
    pub fence: (Term, u64),
    /// The ledger. Survives a crash.
    pub assigned: BTreeMap<TaskId, TaskEntry>,
    /// The containers, which outlive the agent.
    pub containers: BTreeMap<TaskId, Container>,
}

/// A task in an agent's ledger.
pub struct TaskEntry {
    /// The desired state.
    pub desired: TaskState,
    /// The observed status.
    pub status: TaskStatus,
    /// Number of the newest acknowledged report.
    pub acked: u64,
    pub(super) restarts_asked: u32,
    pub(super) batch: bool,
    pub(super) defect: Option<Defect>,
}

/// A container.
#[derive(Debug, Clone)]
pub struct Container {
    /// The job.
    pub job: JobId,
    /// The slot.
    pub slot: Slot,
    /// The current state.
    pub phase: TaskState,
    /// Whether its node was marked down while it existed: a second copy may run elsewhere.
    pub node_lost: bool,
    /// Whether its image crashes within seconds of each start.
    pub crashes: bool,
    /// When it last passed its checks after a start, in milliseconds.
    pub(super) passed_checks: Option<u64>,
    /// Identifies the pending step. Steps with other tokens are cancelled, and 0 stands for none.
    pub(super) token: u64,
}

impl Container {
    /// Since when it runs and passes its checks, in milliseconds.
    #[must_use]
    pub fn serving_since(&self) -> Option<u64> {
        self.passed_checks.filter(|_| self.phase == TaskState::Running)
    }

    /// A container that has served since the start.
    #[cfg(test)]
    pub(crate) fn running(job: JobId, slot: Slot) -> Self {
        Self {
            job,
            slot,
            phase: TaskState::Running,
            node_lost: false,
            crashes: false,
            passed_checks: Some(0),
            token: 0,
        }
    }
}

impl Agent {
    /// A machine that was never started.
    pub(crate) fn new(index: usize, rng: &mut Rng) -> Self {
        let name = Name::parse("node", &format!("n{index}"));
        Self {
            name: name.unwrap_or_else(|_| Name::default_namespace()),
            facts: generate::facts(rng),
            disk: 1,
            up: false,
            linked: true,
            healthy_since: 0,
            life: 0,
            conn: 0,
            session: None,
            welcomed: false,
            heard: 0,
            applied: None,
            fence: (Term(0), 0),
            assigned: BTreeMap::new(),
            containers: BTreeMap::new(),
        }
    }

    /// Identity of its data directory.
    #[must_use]
    pub fn identity(&self) -> String {
        format!("{}-{}", self.name, self.disk)
    }

    /// Whether it is up and can reach the managers.
    #[must_use]
    pub fn healthy(&self) -> bool {
        self.up && self.linked
    }

    fn hang_up(&mut self) {
        self.conn = 0;
        self.session = None;
        self.welcomed = false;
        self.applied = None;
    }
}

impl World {
    pub(super) fn start_agent(&mut self, index: usize) {
        let now = self.now;
        let agent = &mut self.agents[index];
        if agent.up {
            return;
        }
        agent.up = true;
        agent.life += 1;
        agent.healthy_since = now;
        let life = agent.life;
        self.at(1, Event::Dial { agent: index, life });
        self.at(BEAT_MS, Event::Beat { agent: index, life });
        self.adopt(index);
    }

    pub(super) fn crash_agent(&mut self, index: usize) {
        self.agents[index].up = false;
        self.agents[index].hang_up();
    }

    /// The disk is emptied: ledger and fence are gone, containers stay.
    pub(super) fn empty_disk(&mut self, index: usize) {
        self.crash_agent(index);
        let agent = &mut self.agents[index];
        agent.disk += 1;
        agent.assigned.clear();
        agent.fence = (Term(0), 0);
        self.counters.record(Sometimes::DiskEmptied);
    }

    pub(super) fn link(&mut self, index: usize, linked: bool) {
        let agent = &mut self.agents[index];
        if linked && !agent.linked {
            agent.healthy_since = self.now;
        }
        agent.linked = linked;
    }

    pub(super) fn dial(&mut self, index: usize, life: u64) {
        let agent = &self.agents[index];
        if !agent.up || agent.life != life || agent.conn != 0 {
            return;
        }
        let reachable = agent.linked && !self.leaders.is_empty();
        if !reachable {
            let retry = self.rng.between(200, 800);
            self.at(retry, Event::Dial { agent: index, life });
            return;
        }
        // The agent may reach a deposed leader that has not noticed yet.
        let cut_off = self.leaders.iter().find(|l| !l.leads() && !self.is_paused(l.term)).map(|l| l.term);
        let real = self.leader().map(|l| l.term);
        let term = match (real, cut_off) {
            (Some(real), Some(cut_off)) => {
                if self.rng.chance(0.4) {
                    cut_off
                } else {
                    real
                }
            }
            (one, other) => one.or(other).unwrap_or(self.term),
        };
        self.journal.connections += 1;
        let conn = self.journal.connections;
        let now = self.now;
        let agent = &mut self.agents[index];
        agent.conn = conn;
        agent.session = Some(term);
        agent.heard = now;
        self.send_to_leader(index, Uplink::Hello);
    }

    pub(super) fn broken(&mut self, index: usize, conn: u64) {
        if self.agents[index].conn == conn && conn != 0 {
            self.redial(index, 1, 300);
        }
    }

    fn redial(&mut self, index: usize, min: u64, max: u64) {
        self.agents[index].hang_up();
        let life = self.agents[index].life;
        let delay = self.rng.between(min, max);
        self.at(delay, Event::Dial { agent: index, life });
    }

    pub(super) fn beat(&mut self, index: usize, life: u64) {
        let agent = &self.agents[index];
        if !agent.up || agent.life != life {
            return;
        }
        self.at(BEAT_MS, Event::Beat { agent: index, life });
        let agent = &self.agents[index];
        if agent.conn == 0 {
            return;
        }
        if self.now > agent.heard + SILENCE_MS {
            self.redial(index, 1, 300);
        } else if agent.welcomed {
            let applied = agent.applied.unwrap_or(0);
            self.send_to_leader(index, Uplink::Heartbeat { applied });
            self.report_unacked(index);
        }
    }

    /// Sends a message to the leader, with delay, reordering and occasional duplication.
    pub(super) fn send_to_leader(&mut self, index: usize, message: Uplink) {
        let agent = &self.agents[index];
        let (Some(term), conn, true) = (agent.session, agent.conn, agent.linked) else { return };
        let copies = if self.rng.chance(0.05) { 2 } else { 1 };
        for _ in 0..copies {
            let delay = self.rng.between(1, 60);
            self.at(delay, Event::ToLeader { term, agent: index, conn, message: message.clone() });
        }
    }

    /// Resends all unacknowledged statuses.
    pub(super) fn report_unacked(&mut self, index: usize) {
        let unacked = self.agents[index].assigned.iter().filter(|(_, h)| h.status.seq > h.acked);
        let reports: Vec<Report> =
            unacked.map(|(task, h)| Report { task: *task, status: h.status.clone() }).collect();
        if !reports.is_empty() {
            self.send_to_leader(index, Uplink::Statuses(reports));
        }
    }

    pub(super) fn agent_receives(&mut self, index: usize, message: Downlink) {
        let agent = &mut self.agents[index];
        if !agent.healthy() || message.conn != agent.conn {
            return;
        }
        if message.term < agent.fence.0 {
            self.counters.record(Sometimes::AssignmentRefused);
            self.redial(index, 50, 500);
            return;
        }
        if !agent.welcomed && !matches!(message.body, Body::Welcome | Body::Refusal) {
            // The welcome was lost, so reconnect.
            self.redial(index, 1, 300);
            return;
        }
        agent.heard = self.now;
        match message.body {
            Body::Echo => {}
            Body::Refusal => self.redial(index, 500, 1_500),
            Body::Acks(marks) => {
                for (task, seq) in marks {
                    if let Some(assigned) = agent.assigned.get_mut(&task) {
                        assigned.acked = assigned.acked.max(seq);
                    }
                }
            }
            Body::Welcome => {
                agent.welcomed = true;
                if message.term > agent.fence.0 {
                    agent.fence = (message.term, 0);
                }
                self.report_unacked(index);
            }
            Body::Set { applies_to, results_in, orders, removals } => {
                self.take_set(index, message.term, (applies_to, results_in), &orders, &removals);
            }
        }
    }

    fn take_set(
        &mut self,
        index: usize,
        term: Term,
        (applies_to, results_in): (u64, u64),
        orders: &[Assignment],
        removals: &[TaskId],
    ) {
        let agent = &mut self.agents[index];
        if (term, results_in) <= agent.fence {
            self.counters.record(Sometimes::AssignmentRefused);
            return;
        }
        if applies_to != 0 && agent.applied != Some(applies_to) {
            self.counters.record(Sometimes::GapNoticed);
            agent.applied = None;
            self.send_to_leader(index, Uplink::Gap);
            return;
        }
        self.journal.record_fence(&agent.identity(), (term, results_in));
        agent.fence = (term, results_in);
        agent.applied = Some(results_in);
        let mut gone: BTreeSet<TaskId> = removals.iter().copied().collect();
        if applies_to == 0 {
            let listed: BTreeSet<TaskId> = orders.iter().map(|o| o.task).collect();
            let known = agent.assigned.keys().chain(agent.containers.keys());
            gone.extend(known.filter(|task| !listed.contains(task)));
        }
        for task in gone {
            self.drop_task(index, task);
        }
        for order in orders {
            self.apply_assignment(index, *order);
        }
    }
}
