//! Data on the machines' disks, and the leader's duty that keeps standby copies of it.
//!
//! A serving container writes its volumes all the time, so the content of a volume is the moment up to which it has every write.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::time::Timestamp;
use quorate_model::{Feature, JobId, TaskId, Term};
use quorate_orchestrator::volumes::{
    Moment, moves, protected,
    standby::{self, Next, confirmations},
};
use quorate_state::{
    State,
    pb::{StandbyReport, StorageReport, TransferStep, TransferStepKind, volume_operation::Action},
    volume::{self, VolumeTransfer, groups::Group, standby::Set, transfers},
};

use super::{World, queue::Event};

/// How often the leader plans copies, in milliseconds.
const PLAN_MS: u64 = 1_000;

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
    /// The sets that each leader is updating, by the names of their copies.
    updating: BTreeSet<(Term, Vec<String>)>,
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

/// An update of a set of standby copies, in flight.
#[derive(Debug, Clone)]
pub(super) struct Update {
    machines: [usize; 2],
    /// What the copies will contain.
    contents: Vec<(Place, u64)>,
    report: StandbyReport,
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
        let leader =
            self.leader().filter(|leader| !self.is_paused(leader.term) && self.state.has(Feature::Handovers));
        let Some((term, since)) = leader.map(|leader| (leader.term, leader.since)) else { return };
        let view = self.state.clone();
        for agent in 0..self.agents.len() {
            if self.is_reachable(term, agent) {
                self.report_storage(term, &view, agent);
                self.confirm_controls(agent);
            }
        }
        let now = self.leader_clock(term);
        let takeover = Timestamp::from_millis(now.as_millis() - (self.now - since));
        let moment = Moment { now: now.max(view.now()), takeover };
        for transfer in view.list::<VolumeTransfer>("").filter(|transfer| transfer.is_active()) {
            self.advance_move(term, &view, transfer, moment);
        }
        for (namespace, group) in protected(&view) {
            let last_confirmed = |witness, home| self.last_confirmed(term, witness, home);
            let pending = confirmations::pending(&view, namespace, &group, last_confirmed);
            match pending.unwrap_or_else(|| standby::next(&view, namespace, &group, moment)) {
                Next::Rest | Next::Blocked(_) => {}
                Next::Propose(action) => self.propose_for_duty(term, (*action).into()),
                Next::Update(set) => self.begin_update(term, namespace, &group, &set),
            }
        }
    }

    /// Takes the next step of a move onto a standby copy, which is how replicas with their own data are spread.
    fn advance_move(&mut self, term: Term, view: &State, transfer: &VolumeTransfer, moment: Moment) {
        let next = match moves::next(view, transfer, moment) {
            moves::Next::Copy => moves::when_copied(view, transfer),
            other => other,
        };
        let (kind, message) = match next {
            moves::Next::Step(kind, reason) => (kind, reason),
            moves::Next::Finish => {
                let group = transfers::group(view, transfer);
                let set = moves::borrowed(view, transfer);
                let last = set.and_then(|set| self.read_volumes(term, &transfer.namespace, &group, &set));
                if !last.is_some_and(|update| self.write_copies(term, update)) {
                    return;
                }
                (TransferStepKind::Switch, String::new())
            }
            moves::Next::Copy | moves::Next::Wait(_) => return,
        };
        let step = TransferStep {
            namespace: transfer.namespace.clone(),
            id: transfer.id.clone(),
            phase_revision: transfer.phase_revision,
            kind: kind.into(),
            message,
            ..TransferStep::default()
        };
        self.propose_for_duty(term, Action::Step(step).into());
    }

    /// Has an agent create and delete volumes as it is ordered.
    fn report_storage(&mut self, term: Term, view: &State, agent: usize) {
        if self.disks.reported_at.get(&agent) == Some(&self.changes) {
            return;
        }
        let node = self.agents[agent].name.to_string();
        let mut orders = volume::orders(view, &node);
        for status in &mut orders.keep {
            status.created = true;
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

    fn begin_update(&mut self, term: Term, namespace: &str, group: &Group<'_>, set: &Set<'_>) {
        let Some(update) = self.read_volumes(term, namespace, group, set) else { return };
        let [source, target] = update.machines;
        if !self.awaits_grant(source, group, target) && self.disks.updating.insert((term, set.names())) {
            self.at(self.disks.update_ms, Event::Copied { term, update: Box::new(update) });
        }
    }

    pub(super) fn finish_update(&mut self, term: Term, update: Update) {
        self.disks.updating.remove(&(term, update.report.copies.clone()));
        if self.leader_of(term).is_some() {
            self.write_copies(term, update);
        }
    }

    fn read_volumes(&self, term: Term, namespace: &str, group: &Group<'_>, set: &Set<'_>) -> Option<Update> {
        let source = self.agent_named(group.node()?)?;
        let target = self.agent_named(set.node())?;
        let contents = group.volumes.iter().filter_map(|record| {
            let copy = set.copy_of(&record.spec().name)?;
            let content = self.disks.contents.get(&(source, record.spec().engine_name()));
            Some(((target, copy.spec().engine_name()), content.copied().unwrap_or(self.now)))
        });
        let contents = contents.collect();
        let report = StandbyReport {
            namespace: namespace.to_owned(),
            copies: set.names(),
            copied_ms: Some(self.leader_clock(term).as_millis()),
            update_ms: self.disks.update_ms,
            ..StandbyReport::default()
        };
        Some(Update { machines: [source, target], contents, report })
    }

    /// An update is atomic: the copies change at its end, or not at all. Returns whether they did.
    fn write_copies(&mut self, term: Term, update: Update) -> bool {
        let Update { machines, contents, mut report } = update;
        let succeeds =
            !self.disks.updates_fail && machines.iter().all(|agent| self.is_reachable(term, *agent));
        if succeeds {
            for (place, content) in contents {
                // The last update of a move may have overtaken this one.
                let stored = self.disks.contents.entry(place).or_default();
                *stored = content.max(*stored);
            }
        } else {
            report.copied_ms = None;
            report.error = "the copy was interrupted".to_owned();
        }
        self.propose_for_duty(term, Action::StandbyReport(report).into());
        succeeds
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
        if !self.disks.is_simulated || self.disks.mounts.contains_key(&task) {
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
