//! The leases of fenced tasks: grants, confirmations between network daemons, and stops. The rules are the product's own.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{
    JobId, NodeId, NodeStatus, Slot, TaskId, TaskState, TaskStatus, Term,
    fencing::{InstanceLease, Witness, instance_lease, promised_span, prompt_grace},
    recorded::tasks::LEASE_LAPSED,
};
use quorate_orchestrator::volumes::standby::confirmations::LastConfirmed;
use quorate_state::fencing;

use super::{START, Workload, World, queue::Event};
use crate::counters::Sometimes;

/// How often daemons ask, and leases are enforced, in milliseconds.
const TICK_MS: u64 = 1_000;
/// How much later than an agent a watchdog kills.
const WATCHDOG_LAG: Duration = Duration::from_secs(2);

/// The leases of all machines.
#[derive(Default)]
pub(super) struct Leases {
    pub(super) machines: Vec<Machine>,
    /// The directions in which no datagram passes.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// When a leader last had a heartbeat from a node, and the promises in it.
    reports: BTreeMap<(Term, NodeId), (Duration, Vec<Promise>)>,
    /// Those of each node, with the count of changes at which they were computed.
    successors: BTreeMap<NodeId, (u64, Successors)>,
}

type Successors = BTreeMap<TaskId, BTreeSet<u32>>;

#[derive(Default)]
pub(super) struct Machine {
    pub(super) tasks: BTreeMap<TaskId, Instance>,
    pub(super) is_daemon_stopped: bool,
    pub(super) leader_until: Duration,
    pub(super) incomplete_sources: BTreeSet<u32>,
    granted: Duration,
    /// The nodes that its map shows as down.
    pub(super) down: BTreeSet<NodeId>,
    /// They are on its disk.
    promises: BTreeMap<(JobId, Slot), Promise>,
}

#[derive(Clone)]
pub(super) struct Instance {
    pub(super) lease: InstanceLease,
    pub(super) slot: (JobId, Slot),
    grace: Duration,
}

#[derive(Clone, Copy)]
struct Promise {
    node: NodeId,
    made: Duration,
    until: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    asker: usize,
    witness: usize,
    task: TaskId,
    slot: (JobId, Slot),
    asked_at: Duration,
    span: Duration,
    is_brief: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Grant {
    agent: usize,
    conn: u64,
    until: Duration,
    successors: Successors,
    incomplete_sources: BTreeSet<u32>,
    down: BTreeSet<NodeId>,
}

#[derive(Debug, Clone)]
pub(super) enum LeaseEvent {
    Tick,
    Grant(Grant),
    Request(Request),
    Confirmation(Request),
}

impl World {
    /// Without this, fenced tasks run like any other.
    pub(super) fn start_leases(&mut self) {
        self.leases.machines.resize_with(self.agents.len(), Machine::default);
        self.lease_event_in(TICK_MS, LeaseEvent::Tick);
    }

    pub(super) fn handle_lease_event(&mut self, event: LeaseEvent) {
        match event {
            LeaseEvent::Tick => {
                self.lease_event_in(TICK_MS, LeaseEvent::Tick);
                for agent in 0..self.agents.len() {
                    self.follow_ledger(agent);
                    self.enforce_and_ask(agent);
                }
            }
            LeaseEvent::Grant(grant) => self.take_grant(grant),
            LeaseEvent::Request(request) => self.take_request(request),
            LeaseEvent::Confirmation(request) => self.take_confirmation(request),
        }
    }

    fn lease_event_in(&mut self, delay: u64, event: LeaseEvent) {
        self.at(delay, Event::Fencing(Box::new(event)));
    }

    pub(super) fn uptime(&self) -> Duration {
        Duration::from_millis(self.now)
    }

    fn node_lease(&self) -> Duration {
        self.state.settings().node_lease
    }

    pub(super) fn node_id(&self, agent: usize) -> Option<NodeId> {
        self.state.node_named(&self.agents[agent].name).map(|node| node.id)
    }

    pub(super) fn agent_of(&self, node: u32) -> Option<usize> {
        self.agent_named(self.state.node(NodeId(node))?.name.as_str())
    }

    pub(super) fn runs(&self, agent: usize, task: TaskId) -> bool {
        self.agents[agent]
            .containers
            .get(&task)
            .is_some_and(|container| container.phase == TaskState::Running)
    }

    /// Whether a datagram gets from one daemon to another.
    pub(super) fn passes(&self, from: usize, to: usize) -> bool {
        let has_daemons = self.workload == Workload::Fencing || self.state.network_settings().is_overlay();
        let works = |agent: usize| !self.leases.machines[agent].is_daemon_stopped && self.has_power(agent);
        has_daemons && works(from) && works(to) && !self.leases.cut.contains(&(from, to))
    }

    /// A boot ends every lease, but no promise.
    pub(super) fn end_leases(&mut self, agent: usize) {
        let Some(machine) = self.leases.machines.get_mut(agent) else { return };
        machine.granted = Duration::ZERO;
        machine.leader_until = Duration::ZERO;
        for instance in machine.tasks.values_mut() {
            instance.lease = InstanceLease { is_brief: instance.lease.is_brief, ..InstanceLease::default() };
        }
    }

    fn follow_ledger(&mut self, index: usize) {
        let agent = &self.agents[index];
        let is_informed = self.leader().is_some() && self.is_reachable(self.term, index);
        let machine = &mut self.leases.machines[index];
        let is_open =
            |task: &TaskId| agent.assigned.get(task).is_some_and(|one| !one.status.state.is_terminal());
        machine.tasks.retain(|task, _| is_open(task));
        for task in
            agent.assigned.keys().filter(|task| is_open(task)).filter_map(|task| self.state.task(*task))
        {
            if is_informed && !self.state.needs_lease(task) {
                machine.tasks.remove(&task.id);
            }
            let knows_fence = self.state.is_fenced(task) || (is_informed && self.state.needs_lease(task));
            let Some(spec) = self.state.spec_of(task).filter(|_| knows_fence) else { continue };
            let periods = spec.containers.values().map(|container| container.stop.grace);
            let is_brief = task.control().has_brief_fence();
            machine.tasks.entry(task.id).or_insert(Instance {
                lease: InstanceLease { granted: machine.granted, is_brief, ..InstanceLease::default() },
                slot: (task.job, task.slot),
                grace: prompt_grace(periods, task.control().is_fenced()),
            });
        }
    }

    /// The leader's part of a heartbeat. Only a confirmed leader grants, and only to a ready node that has its set.
    pub(super) fn grant_lease(&mut self, term: Term, agent: usize, has_set: bool) {
        let Some((machine, node)) = self.leases.machines.get(agent).zip(self.node_id(agent)) else { return };
        let report = (self.uptime(), machine.promises.values().copied().collect());
        self.leases.reports.insert((term, node), report);
        let down = self.state.nodes().filter(|node| node.status == NodeStatus::Down);
        let down: BTreeSet<NodeId> = down.map(|node| node.id).collect();
        if !has_set || down.contains(&node) || self.leader().is_none_or(|leader| leader.term != term) {
            return;
        }
        let grant = Grant {
            agent,
            conn: self.agents[agent].conn,
            until: self.uptime() + instance_lease(self.node_lease()),
            successors: self.successors_on(node),
            incomplete_sources: fencing::incomplete_sources(&self.state).remove(&node).unwrap_or_default(),
            down,
        };
        let delay = self.rng.between(1, 40);
        self.lease_event_in(delay, LeaseEvent::Grant(grant));
    }

    fn successors_on(&mut self, node: NodeId) -> Successors {
        let (changes, successors) = self.leases.successors.entry(node).or_default();
        if *changes != self.changes {
            *changes = self.changes;
            *successors = fencing::successors_on(&self.state, node).collect();
        }
        successors.clone()
    }

    fn take_grant(&mut self, mut grant: Grant) {
        let agent = &self.agents[grant.agent];
        if !agent.healthy() || agent.conn != grant.conn {
            return;
        }
        let now = self.uptime();
        let leader_until = now + self.node_lease();
        let machine = &mut self.leases.machines[grant.agent];
        machine.granted = grant.until;
        machine.leader_until = leader_until;
        machine.down = grant.down;
        machine.incomplete_sources = grant.incomplete_sources;
        for (task, instance) in &mut machine.tasks {
            let is_running = agent.containers.get(task).is_some_and(|one| one.phase == TaskState::Running);
            instance.lease.grant(grant.until, grant.successors.remove(task), is_running, now);
        }
    }

    /// What the leader of `term` knows of the confirmations that `witness` has given to `home`.
    pub(super) fn last_confirmed(&self, term: Term, witness: NodeId, home: NodeId) -> LastConfirmed {
        let report = self.leases.reports.get(&(term, witness));
        let Some((_, promises)) = report.filter(|(heard, _)| *heard + self.node_lease() > self.uptime())
        else {
            return LastConfirmed::Unknown;
        };
        let last = promises.iter().filter(|promise| promise.node == home).map(|promise| promise.made).max();
        let last: Option<Timestamp> = last.map(|made| START.saturating_add(made));
        last.map_or(LastConfirmed::Never, LastConfirmed::At)
    }

    /// An agent sends a first copy only after a grant that names its node.
    pub(super) fn awaits_grant(&self, source: usize, tasks: &[u64], target: usize) -> bool {
        let Some((machine, target)) = self.leases.machines.get(source).zip(self.node_id(target)) else {
            return false;
        };
        let instances = tasks.iter().filter_map(|task| machine.tasks.get(&TaskId(*task)));
        instances.filter_map(|one| one.lease.successors.as_ref()).any(|nodes| !nodes.contains(&target.0))
    }

    /// Containers ignore the stop signal, which is the worst case.
    fn enforce_and_ask(&mut self, asker: usize) {
        let now = self.uptime();
        for (task, Instance { lease, slot, grace }) in self.leases.machines[asker].tasks.clone() {
            let lag = if self.agents[asker].up { Duration::ZERO } else { WATCHDOG_LAG };
            if self.runs(asker, task) && lease.is_lapsed(now.saturating_sub(grace + lag)) {
                self.kill_lapsed(asker, task);
            }
            let span = promised_span(self.node_lease(), grace, lease.is_brief);
            for node in lease.nodes_to_ask(self.node_lease(), now) {
                if let Some(witness) = self.agent_of(node).filter(|witness| self.passes(asker, *witness)) {
                    self.send_datagram(LeaseEvent::Request(Request {
                        asker,
                        witness,
                        task,
                        slot,
                        asked_at: now,
                        span,
                        is_brief: lease.is_brief,
                    }));
                }
            }
        }
    }

    /// Under the fencing and synchronous workloads, some arrive a second time, much later.
    fn send_datagram(&mut self, event: LeaseEvent) {
        if matches!(self.workload, Workload::Fencing | Workload::Synchronous) && self.rng.chance(0.05) {
            let delay = self.rng.between(1_000, 40_000);
            self.lease_event_in(delay, event.clone());
        }
        let delay = self.rng.between(1, 200);
        self.lease_event_in(delay, event);
    }

    fn take_request(&mut self, request: Request) {
        let Request { asker, witness, slot, span, is_brief, .. } = request;
        let Some(node) = self.node_id(asker).filter(|_| self.passes(asker, witness)) else { return };
        let now = self.uptime();
        let receives_writes = is_brief && self.receives_writes(witness, asker);
        let machine = &mut self.leases.machines[witness];
        let knowledge = Witness {
            has_successor: machine.tasks.values().any(|own| own.slot == slot),
            has_leader: now < machine.leader_until,
            is_asker_down: machine.down.contains(&node),
            lacks_complete_copy: machine.incomplete_sources.contains(&node.0),
            receives_writes,
        };
        if knowledge.confirms() {
            machine.promises.insert(slot, Promise { node, made: now, until: now + span });
            self.send_datagram(LeaseEvent::Confirmation(request));
        }
    }

    fn take_confirmation(&mut self, Request { asker, witness, task, asked_at, .. }: Request) {
        let Some(node) = self.node_id(witness).filter(|_| self.passes(witness, asker)) else { return };
        let now = self.uptime();
        let node_lease = self.node_lease();
        if let Some(instance) = self.leases.machines[asker].tasks.get_mut(&task) {
            instance.lease.confirm(node.0, asked_at, node_lease, now);
        }
    }

    fn kill_lapsed(&mut self, index: usize, task: TaskId) {
        self.kill(index, task, LEASE_LAPSED);
    }

    pub(super) fn kill(&mut self, index: usize, task: TaskId, reason: &'static str) {
        self.line(|| format!("{task} is killed: {reason}"));
        self.record_writes();
        let at = self.wall();
        let agent = &mut self.agents[index];
        let Some((container, entry)) = agent.containers.get_mut(&task).zip(agent.assigned.get_mut(&task))
        else {
            return;
        };
        container.token = 0;
        if !agent.up {
            // The next agent finds it stopped, and decides whether it restarts.
            container.phase = TaskState::Starting;
            return self.counters.record(Sometimes::KilledByWatchdog);
        }
        container.phase = TaskState::Failed;
        let failed =
            TaskStatus { state: TaskState::Failed, seq: entry.status.seq + 1, at, ..entry.status.clone() };
        entry.status = failed.with_reason(reason);
    }

    /// Whether a container must not start now. A task that has run and lost its lease ends here.
    pub(super) fn is_held_by_lease(&mut self, agent: usize, task: TaskId) -> bool {
        if self.leases.machines.is_empty() {
            return false;
        }
        self.follow_ledger(agent);
        let now = self.uptime();
        let machine = &self.leases.machines[agent];
        let Some(instance) = machine.tasks.get(&task) else { return false };
        let is_lapsed = instance.lease.is_lapsed(now);
        let is_promised = machine.promises.get(&instance.slot).is_some_and(|promise| now < promise.until);
        self.counters.record_if(is_promised, Sometimes::SuccessorHeld);
        let has_run =
            self.agents[agent].assigned.get(&task).is_some_and(|one| one.status.state == TaskState::Running);
        if is_lapsed && has_run {
            self.kill_lapsed(agent, task);
        }
        is_lapsed || is_promised
    }
}
