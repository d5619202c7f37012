//! The leader's side of the sessions: a complete set, then chained increments.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{NodeId, NodeStatus, SlotRole, TaskId, TaskState, Term};
use quorate_state::{Applied, Command, Receipt, Report, State};

use super::{
    World,
    queue::{Assignment, Body, Defect, Downlink, Event, ReplyTo, Uplink},
};

/// Time for a set to be applied and shown by a heartbeat, in milliseconds.
const ACK_MS: u64 = 500;

/// One agent's session with one leader.
pub(super) struct Link {
    conn: u64,
    /// Known once the registration is applied.
    node: Option<NodeId>,
    registering: bool,
    /// Last set that was sent, with its number; `None` = the complete one is due.
    sent: Option<(u64, AssignmentSet)>,
    sent_at: u64,
    /// The latest delivery time, which keeps a connection's messages in order.
    last_at: u64,
}

impl World {
    pub(super) fn leader_receives(&mut self, term: Term, agent: usize, conn: u64, message: Uplink) {
        let now = self.now;
        let Some(leader) = self.leader_of(term) else { return };
        if matches!(message, Uplink::Hello) {
            let link = Link { conn, node: None, registering: false, sent: None, sent_at: now, last_at: now };
            leader.links.insert(agent, link);
        }
        let Some(link) = leader.links.get(&agent).filter(|link| link.conn == conn) else { return };
        // Only a registered session renews the lease: another agent of the same name must not keep the old one alive.
        if link.node.is_some() {
            leader.heard.insert(agent, now);
        }
        match message {
            Uplink::Hello => self.open_session(term, agent, conn),
            Uplink::Heartbeat { applied } => self.take_heartbeat(term, agent, applied),
            Uplink::Statuses(reports) => self.take_reports(term, agent, reports),
            Uplink::Gap => self.start_over(term, agent),
        }
    }

    /// Heartbeats reveal a lost final increment, which no later increment would.
    fn take_heartbeat(&mut self, term: Term, agent: usize, applied: u64) {
        let now = self.now;
        self.send_to_agent(term, agent, Body::Echo);
        self.grant_lease(term, agent, applied != 0);
        let Some(link) = self.link_of(term, agent) else { return };
        let sent = link.sent.as_ref().map(|(number, _)| *number);
        if sent.is_some_and(|number| number != applied) && now > link.sent_at + ACK_MS {
            self.start_over(term, agent);
        }
    }

    /// The complete set is due.
    fn start_over(&mut self, term: Term, agent: usize) {
        if let Some(link) = self.link_of(term, agent) {
            link.sent = None;
        }
        self.ask_dispatch(term);
    }

    fn link_of(&mut self, term: Term, agent: usize) -> Option<&mut Link> {
        self.leader_of(term)?.links.get_mut(&agent)
    }

    /// Registers the node, or welcomes the agent immediately if its record is current.
    fn open_session(&mut self, term: Term, agent: usize, conn: u64) {
        let view = self.view(term);
        let known = view.node_named(&self.agents[agent].name).filter(|node| {
            node.status == NodeStatus::Ready
                && node.agent == self.agents[agent].identity()
                && node.facts == self.agents[agent].facts
        });
        match known.map(|node| node.id) {
            Some(node) => self.welcome(term, agent, node),
            None => self.register(term, agent, conn),
        }
    }

    fn register(&mut self, term: Term, agent: usize, conn: u64) {
        let command = Command::RegisterNode {
            name: self.agents[agent].name.clone(),
            agent: self.agents[agent].identity(),
            facts: Arc::new(self.agents[agent].facts.clone()),
        };
        if let Some(link) = self.link_of(term, agent) {
            link.registering = true;
        }
        let delay = self.rng.between(2, 30);
        self.propose(term, delay, command, ReplyTo::Session { agent, conn });
    }

    pub(super) fn session_answered(&mut self, term: Term, agent: usize, conn: u64, applied: &Applied) {
        let Some(link) = self.link_of(term, agent).filter(|l| l.conn == conn) else { return };
        link.registering = false;
        if let Ok(Receipt::Node { id }) = applied.outcome {
            if link.node.is_none() {
                self.welcome(term, agent, id);
            }
        } else {
            self.send_to_agent(term, agent, Body::Refusal);
            if let Some(leader) = self.leader_of(term) {
                leader.links.remove(&agent);
            }
        }
    }

    fn welcome(&mut self, term: Term, agent: usize, node: NodeId) {
        let now = self.now;
        if let Some(leader) = self.leader_of(term) {
            leader.heard.insert(agent, now);
        }
        if let Some(link) = self.link_of(term, agent) {
            link.node = Some(node);
        }
        self.send_to_agent(term, agent, Body::Welcome);
        self.ask_dispatch(term);
    }

    fn take_reports(&mut self, term: Term, agent: usize, reports: Vec<Report>) {
        let Some(node) = self.link_of(term, agent).and_then(|l| l.node) else { return };
        let marks = reports.iter().map(|r| (r.task, r.status.seq)).collect();
        let delay = self.rng.between(2, 30);
        self.propose(
            term,
            delay,
            Command::ReportStatuses { node, reports },
            ReplyTo::Reports { agent, marks },
        );
    }

    /// Acknowledges statuses after their commit, including rejected ones.
    pub(super) fn acknowledge(&mut self, term: Term, agent: usize, marks: Vec<(TaskId, u64)>) {
        self.send_to_agent(term, agent, Body::Acks(marks));
    }

    /// A session that outlives its lease is over: it must not register its node again.
    pub(super) fn close_silent_sessions(&mut self, term: Term, view: &State) {
        let now = self.now;
        let lease = view.settings().node_lease.as_millis() as u64;
        if let Some(leader) = self.leader_of(term) {
            let heard = &leader.heard;
            let since = leader.since;
            let silent = |agent: &usize| heard.get(agent).copied().unwrap_or(since) + lease <= now;
            leader.links.retain(|agent, link| link.node.is_none() || !silent(agent));
        }
    }

    pub(super) fn ask_dispatch(&mut self, term: Term) {
        let Some(leader) = self.leader_of(term) else { return };
        if !std::mem::replace(&mut leader.dispatch_due, true) {
            self.at(10, Event::Dispatch { term });
        }
    }

    pub(super) fn dispatch(&mut self, term: Term) {
        let view = self.view(term);
        let Some(leader) = self.leader_of(term) else { return };
        leader.dispatch_due = false;
        let open: Vec<(usize, u64, NodeId)> =
            leader.links.iter().filter_map(|(agent, l)| Some((*agent, l.conn, l.node?))).collect();
        for (agent, conn, node) in open {
            let Some(record) = view.node(node) else {
                self.send_to_agent(term, agent, Body::Refusal);
                self.leader_of(term).and_then(|leader| leader.links.remove(&agent));
                continue;
            };
            self.send_set(term, agent, node, &view);
            // Marked down while its session lives: a lease that ran out before the agent came back.
            let down = record.status == NodeStatus::Down;
            if down && self.link_of(term, agent).is_some_and(|l| !l.registering) {
                self.register(term, agent, conn);
            }
        }
    }

    fn send_set(&mut self, term: Term, agent: usize, node: NodeId, view: &State) {
        let set = wanted(view, node);
        let now = self.now;
        let Some(leader) = self.leader_of(term) else { return };
        let Some(link) = leader.links.get_mut(&agent) else { return };
        let (applies_to, old) = link.sent.take().unwrap_or_default();
        let orders: Vec<Assignment> = set
            .iter()
            .filter(|(task, desired)| applies_to == 0 || old.get(task) != Some(desired))
            .filter_map(|(task, desired)| order(view, *task, desired.0))
            .collect();
        let removals: Vec<TaskId> = old.keys().filter(|task| !set.contains_key(task)).copied().collect();
        if applies_to != 0 && orders.is_empty() && removals.is_empty() {
            link.sent = Some((applies_to, set));
            return;
        }
        let number = leader.numbers.entry(agent).or_default();
        *number += 1;
        let results_in = *number;
        link.sent = Some((results_in, set));
        link.sent_at = now;
        self.send_to_agent(term, agent, Body::Set { applies_to, results_in, orders, removals });
    }

    /// Sends a message to an agent, delayed but in order.
    fn send_to_agent(&mut self, term: Term, agent: usize, body: Body) {
        let delay = self.rng.between(1, 40);
        let now = self.now;
        let Some(link) = self.link_of(term, agent) else { return };
        link.last_at = link.last_at.max(now + delay);
        let at = link.last_at;
        let conn = link.conn;
        self.at(at - now, Event::ToAgent { agent, message: Downlink { conn, term, body } });
    }
}

/// The desired state of each task, and how many restarts users have asked for.
type AssignmentSet = BTreeMap<TaskId, (TaskState, u32)>;

/// The assignment set of a node, including terminal tasks that are not deleted yet.
fn wanted(view: &State, node: NodeId) -> AssignmentSet {
    view.tasks_on(node).map(|t| (t.id, (t.desired, t.restarts_asked))).collect()
}

fn order(view: &State, task: TaskId, desired: TaskState) -> Option<Assignment> {
    let record = view.task(task)?;
    let spec = view.spec_of(record)?;
    let defect = match spec.containers.values().next()?.image.as_deref()?.split('-').next()? {
        "app:missing" => Some(Defect::Missing),
        "app:crash" => Some(Defect::Crashes),
        "app:unready" => Some(Defect::NeverReady),
        // It runs, but two slots of three cannot start a second task.
        "app:immobile" if record.tracking.role == SlotRole::Surge => {
            [Some(Defect::NeverReady), Some(Defect::Missing), None][record.slot.0 as usize % 3]
        }
        _ => None,
    };
    let batch = spec.kind.is_batch();
    let observed = record.status.state;
    let seq = record.status.seq;
    let restarts_asked = record.restarts_asked;
    Some(Assignment {
        task,
        job: record.job,
        slot: record.slot,
        desired,
        observed,
        seq,
        restarts_asked,
        batch,
        defect,
    })
}
