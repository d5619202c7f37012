//! Data on the machines' disks, and the executor of the leader's orders about it.
//!
//! A serving container writes its volumes all the time, so the content of a volume is the moment up to which it has every write.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{JobId, TaskId, Term};
use quorate_orchestrator::volumes::{
    Moment,
    mirror::{Ending, Mirror, interrupted},
    orders::{Order, Proposal, Runner, Work},
};
use quorate_state::{
    State,
    pb::{StorageReport, volume_operation::Action},
    volume,
};
use quorate_wire::agent::CopyResult;

use super::{
    Workload, World,
    queue::{Event, ReplyTo},
    synchronous::Writes,
};

/// How often the leader plans copies, in milliseconds.
const PLAN_MS: u64 = 1_000;
/// How long their commands take to reach the log, in milliseconds.
const COMMIT_MS: u64 = 15;

/// The volumes of all machines.
#[derive(Default)]
pub(crate) struct Disks {
    /// Whether updates of standby copies fail, so that the copies grow stale.
    pub(crate) updates_fail: bool,
    /// How long an update takes, in milliseconds.
    pub(crate) update_ms: u64,
    /// Each start of a container on another copy of its data than the one that was written last.
    pub(crate) rollbacks: Vec<Rollback>,
    is_simulated: bool,
    /// The count of changes at which each machine last had nothing to report.
    reported_at: BTreeMap<usize, u64>,
    contents: BTreeMap<Place, u64>,
    /// Where each volume was mounted last, by name.
    current: BTreeMap<String, Place>,
    mounts: BTreeMap<TaskId, Vec<Place>>,
    /// What each leader has in flight.
    runners: BTreeMap<Term, Runner>,
    /// The keys that are released when their pause ends.
    pauses: Vec<(u64, Term, String)>,
}

/// A machine, and the name of a volume in its engine.
type Place = (usize, String);

/// Writes that a container does not find when it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollback {
    /// The container's job.
    pub job: JobId,
    /// The name of the volume, or the path.
    pub name: String,
    /// The container's node.
    pub node: String,
    /// The span of the missing writes, in milliseconds.
    pub lost_ms: u64,
}

/// A mirror in flight.
#[derive(Debug, Clone)]
pub(super) struct Copying {
    key: String,
    mirror: Box<Mirror>,
    began: u64,
    machines: [usize; 2],
    /// What the copies will contain.
    contents: Vec<(Place, u64)>,
    /// The same in the synchronous workload, which follows single writes. `None` if the sender could not read them.
    writes: Option<Writes>,
}

impl World {
    /// Gives the machines storage, and the leaders the duty to keep standby copies.
    pub(super) fn start_copies(&mut self) {
        self.disks.is_simulated = true;
        self.at(PLAN_MS, Event::Copies);
    }

    pub(super) fn plan_copies(&mut self) {
        self.at(PLAN_MS, Event::Copies);
        self.record_writes();
        let leader = self.leader().filter(|leader| !self.is_paused(leader.term));
        let Some((term, since)) = leader.map(|leader| (leader.term, leader.since)) else { return };
        let view = self.state.clone();
        for agent in 0..self.agents.len() {
            if self.is_reachable(term, agent) {
                self.report_storage(term, &view, agent);
                self.confirm_controls(agent);
            }
        }
        self.release_keys();
        let at = self.moment(term, since);
        let mut runner = self.disks.runners.remove(&term).unwrap_or_default();
        let mut orders = runner.plan_moves(&view, at);
        orders
            .extend(runner.plan_copies(&view, at, &|witness, home| self.last_confirmed(term, witness, home)));
        self.disks.runners.insert(term, runner);
        self.start_orders(term, orders);
    }

    /// A leader plans these after every change, and not only by the clock.
    pub(super) fn plan_failovers(&mut self) {
        let Some((term, since)) = self.leader().map(|leader| (leader.term, leader.since)) else { return };
        self.release_keys();
        let at = self.moment(term, since);
        let mut runner = self.disks.runners.remove(&term).unwrap_or_default();
        let orders =
            runner.plan_failovers(&self.state, at, &|witness, home| self.last_confirmed(term, witness, home));
        self.disks.runners.insert(term, runner);
        self.start_orders(term, orders);
    }

    fn release_keys(&mut self) {
        let now = self.now;
        for (_, term, key) in self.disks.pauses.extract_if(.., |(until, ..)| *until <= now) {
            self.disks.runners.entry(term).or_default().release(&key);
        }
    }

    fn start_orders(&mut self, term: Term, orders: Vec<Order>) {
        for Order { key, work } in orders {
            match work {
                Work::Propose(proposal) => self.carry_out(term, key, proposal),
                Work::Mirror(mirror) => self.begin_mirror(term, key, mirror),
            }
        }
    }

    fn moment(&self, term: Term, since: u64) -> Moment {
        let now = self.leader_clock(term);
        let takeover = Timestamp::from_millis(now.as_millis() - (self.now - since));
        Moment { now: now.max(self.state.now()), takeover }
    }

    /// A leader does not learn the outcome of these proposals, so a refusal adds no pause.
    fn carry_out(&mut self, term: Term, key: String, proposal: Proposal) {
        let delay = self.draw_plan_delay();
        self.disks.pauses.push((self.now + delay + proposal.pause.as_millis() as u64, term, key));
        for action in proposal.actions {
            // With equal delays, they reach the log in their order.
            self.propose(term, delay + COMMIT_MS, action.into(), ReplyTo::Duty);
        }
    }

    /// Has an agent create and delete volumes as it is ordered.
    fn report_storage(&mut self, term: Term, view: &State, agent: usize) {
        // A synchronous disk changes without an entry in the log.
        let is_reported = self.disks.reported_at.get(&agent) == Some(&self.changes);
        if is_reported && self.workload != Workload::Synchronous {
            return;
        }
        let node = self.agents[agent].name.to_string();
        let mut orders = volume::orders(view, &node);
        for status in &mut orders.keep {
            self.describe_volume(status);
        }
        for volume in &orders.delete {
            self.disks.contents.remove(&(agent, volume.engine_name()));
        }
        let mut report =
            StorageReport { node, volumes: orders.keep, deleted: orders.delete, ..StorageReport::default() };
        report.classes.entry("local".to_owned()).or_default().capacity_bytes = 100 << 30;
        if let Some(changes) = volume::changes(view, report) {
            self.propose_for_duty(term, Action::Report(changes).into());
        } else {
            self.disks.reported_at.insert(agent, self.changes);
        }
    }

    fn begin_mirror(&mut self, term: Term, key: String, mirror: Box<Mirror>) {
        let [source, target] = mirror.nodes().map(|node| self.agent_named(node));
        let tasks = mirror.sender.order.pause.as_ref().map_or(&[][..], |pause| &pause.task_ids);
        let is_granted = |(source, target): &(usize, usize)| !self.awaits_grant(*source, tasks, *target);
        let Some((source, target)) = source.zip(target).filter(is_granted) else {
            return self.carry_out(term, key, Proposal::default());
        };
        let content = |volume: &String| self.disks.contents.get(&(source, volume.clone())).copied();
        let pairs = mirror.sender.order.volumes.iter().zip(&mirror.receiver.order.volumes);
        let contents = pairs
            .map(|(volume, copy)| ((target, copy.clone()), content(volume).unwrap_or(self.now)))
            .collect();
        // The passes of a move send little.
        let takes_ms = if mirror.pass.is_some() { 0 } else { self.disks.update_ms };
        let writes = self.read_for_mirror(&mirror.sender);
        let copying = Copying { key, mirror, began: self.now, machines: [source, target], contents, writes };
        self.at(takes_ms, Event::Copied { term, copying: Box::new(copying) });
    }

    /// A mirror is atomic: the copies change at its end, or not at all.
    pub(super) fn finish_mirror(&mut self, term: Term, copying: Copying) {
        let Copying { key, mirror, began, machines, contents, writes } = copying;
        let Some(since) = self.leader_of(term).map(|leader| leader.since) else { return };
        let succeeds = !self.disks.updates_fail
            && machines.iter().all(|agent| self.is_reachable(term, *agent))
            && mirror.update.as_ref().is_none_or(|update| update.is_wanted(&self.state))
            && (self.workload != Workload::Synchronous
                || self.write_for_mirror(&mirror.receiver, writes.as_ref()));
        for (place, content) in contents.into_iter().filter(|_| succeeds) {
            // The last update of a move may have overtaken this one.
            let stored = self.disks.contents.entry(place).or_default();
            *stored = content.max(*stored);
        }
        let age_ms = self.now - began;
        let unwritten = mirror.pass.as_ref().is_some_and(|pass| pass.is_last());
        let result = succeeds.then(|| CopyResult { age_ms, unwritten, ..CopyResult::default() });
        let ending = Ending::Ran(result.ok_or_else(interrupted), Duration::from_millis(age_ms));
        let at = self.moment(term, since);
        let proposal = self.disks.runners.entry(term).or_default().conclude(&self.state, at, &mirror, ending);
        self.carry_out(term, key, proposal);
    }

    /// Brings the volumes of all serving containers up to the present.
    pub(super) fn record_writes(&mut self) {
        let containers = self.agents.iter().flat_map(|agent| &agent.containers);
        for (task, _) in containers.filter(|(_, container)| container.serving_since().is_some()) {
            for place in self.disks.mounts.get(task).into_iter().flatten() {
                self.disks.contents.insert(place.clone(), self.now);
            }
        }
    }

    /// Gives a new container its volumes, and notes what they lack. A restarted container keeps those that it has.
    pub(super) fn mount_volumes(&mut self, agent: usize, task: TaskId) {
        let has_moments = self.disks.is_simulated && self.workload != Workload::Synchronous;
        if !has_moments || self.disks.mounts.contains_key(&task) {
            return;
        }
        let view = self.state.clone();
        let Some(job) = view.task(task).and_then(|task| view.job(task.job)) else { return };
        let namespace = job.namespace.as_str();
        let mounted = volume::users(&view, namespace).into_iter().filter(|(_, user)| user.id == task);
        for volume in mounted.filter_map(|(name, _)| Some(view.volume(namespace, &name)?.spec())) {
            let name = if volume.location.is_empty() { &volume.name } else { &volume.location };
            let place = (agent, volume.engine_name());
            self.disks.mounts.entry(task).or_default().push(place.clone());
            let previous = self.disks.current.insert(name.clone(), place.clone());
            let previous = previous.filter(|previous| *previous != place);
            let Some(&written) = previous.and_then(|previous| self.disks.contents.get(&previous)) else {
                continue;
            };
            let node = self.agents[agent].name.to_string();
            let Some(&found) = self.disks.contents.get(&place) else {
                return self.fail(Some((
                    "no task starts on empty data",
                    format!("{task} finds no {name} on {node}"),
                )));
            };
            let lost_ms = written.saturating_sub(found);
            self.disks.rollbacks.push(Rollback { job: job.id, name: name.clone(), node, lost_ms });
        }
    }
}
