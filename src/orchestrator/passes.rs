//! Incremental reconciler passes.
//!
//! The leader runs a pass after every change. Each covers only the jobs that were touched since the last one or whose
//! timer is due, so its cost does not grow with unrelated jobs. If those are too many for one pass, the [`Agenda`] keeps
//! the rest for the next ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, Name, NodeId, TaskId};
use quorate_state::{Command, State, Touched};

use crate::{
    MAX_TASKS, Outcome, Takeover, Tick, Track,
    agenda::{Agenda, Selection, Visit},
    reconcile, vacated,
};

/// The interval between sweeps, which visit all jobs in turn as a safeguard against a missed change.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two sweeps that visit a job of the bulk track. A pass over one can take a second.
const BULK_SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// A sweep takes no further job after this many tasks.
const SWEEP_TASKS: usize = 2_000;
/// Up to this many pending tasks are placed again after every change. More wait for new capacity or a sweep.
const SMALL_BACKLOG: usize = 200;

/// The passes of one leader in one term. This only selects the jobs to reconcile; all decisions follow from the state.
#[derive(Debug, Default)]
pub struct Passes {
    track: Track,
    agenda: Agenda,
    takeover: Option<Takeover>,
    /// See [`Tick::suspected`].
    suspected: Vec<NodeId>,
    /// See [`Tick::vacated`].
    vacated: Vec<TaskId>,
    last: Option<Last>,
    /// Whether the suspected nodes have changed since the last pass.
    has_new_suspects: bool,
    timers: BTreeMap<JobId, Timestamp>,
    timers_by_time: BTreeSet<(Timestamp, JobId)>,
    /// The jobs that any change of a node concerns.
    global: BTreeSet<JobId>,
    /// The jobs that depend on each namespace and name.
    dependents: BTreeMap<(Name, String), BTreeSet<JobId>>,
    sweep_at: Timestamp,
    bulk_sweep_at: Timestamp,
    swept: Option<(Name, Name)>,
    /// Whether anything changed since all pending tasks were last placed.
    backlog_stale: bool,
    /// See [`Passes::covered_backlog`].
    covered_backlog: bool,
    /// See [`Tick::is_simulated`].
    is_simulated: bool,
}

#[derive(Debug)]
struct Last {
    view: State,
    selection: Selection,
    /// See [`Tick::backlog`].
    backlog: bool,
    repeat: bool,
}

impl Passes {
    /// The passes over one track. The default covers all.
    #[must_use]
    pub fn new(track: Track) -> Self {
        Self { track, ..Self::default() }
    }

    /// The passes of a long-standing leader in a simulation. They cover `jobs` and what changes after `view`, and never sweep.
    pub(crate) fn simulated(view: &State, jobs: &BTreeSet<JobId>) -> Self {
        let selection = Selection { jobs: jobs.clone(), ..Selection::default() };
        Self {
            takeover: Some(Takeover::default()),
            last: Some(Last { view: view.clone(), selection, backlog: true, repeat: true }),
            sweep_at: Timestamp::from_millis(u64::MAX),
            is_simulated: true,
            ..Self::default()
        }
    }

    /// When the first job needs a pass, even if the state does not change.
    pub(crate) fn next_timer(&self) -> Option<Timestamp> {
        self.timers_by_time.first().map(|(at, _)| *at)
    }

    /// Runs all reconcilers in order. See [`Tick`] for `now` and `overdue`.
    ///
    /// Propose every command before the next pass. If any is skipped or rejected, call [`Passes::retry`].
    pub fn pass(&mut self, view: &State, now: Timestamp, overdue: &[NodeId]) -> Outcome {
        let moment = now.max(view.now());
        let takeover = *self.takeover.get_or_insert(Takeover { at: moment, revision: view.applied().index });
        self.covered_backlog = self.follow(view, moment);
        self.backlog_stale &= !self.covered_backlog;
        let backlog = self.covered_backlog && view.unplaced_count() <= MAX_TASKS;
        if self.covered_backlog && !backlog {
            // Too many for one pass, so their jobs take turns.
            let waiting: BTreeSet<JobId> = view.unplaced().map(|task| task.job).collect();
            self.enqueue(view, waiting, Visit::Placement, moment);
        }
        let selection = self.agenda.select(view, self.track, !overdue.is_empty());
        let suspected = &self.suspected.clone();
        let retried = &Vec::from_iter(selection.retried.iter().copied());
        self.vacated.retain(|task| vacated::includes(view, *task));
        let vacated = &self.vacated.clone();
        let jobs = Some(&selection.jobs);
        let track = self.track;
        let tick = Tick {
            overdue,
            suspected,
            jobs,
            backlog,
            retried,
            vacated,
            track,
            takeover,
            now,
            is_simulated: self.is_simulated,
        };
        let mut outcome = reconcile(view, &tick);
        // A task that ended before this term, or before its job's update, is found only by a pass over its job.
        self.vacated = vacated::in_pass(view, &tick);
        tick.jobs(view).for_each(|job| self.subscribe(view, job));
        for job in &selection.jobs {
            self.take_timer(*job);
        }
        if self.track == Track::Bulk {
            // This track has no timers but those of its jobs.
            outcome.wake_at = None;
            for (job, at) in &mut outcome.timers {
                *at = crate::pacing::deferred_timer(view, *job, *at, moment);
            }
        }
        for (job, at) in &outcome.timers {
            self.set_timer(*job, *at);
        }
        let timer = self.next_timer();
        let sweep = self.backlog_stale.then_some(self.sweep_at);
        let rest = (!self.agenda.is_empty()).then_some(moment);
        [timer, sweep, rest].into_iter().flatten().for_each(|at| outcome.wake(at));
        let repeat = outcome.commands.iter().map(placements).sum::<usize>() >= self.track.limit();
        self.last = Some(Last { view: view.clone(), selection, backlog, repeat });
        outcome
    }

    /// Since when the oldest job has been waiting for a pass, if the last one left any.
    #[must_use]
    pub fn waiting_since(&self) -> Option<Timestamp> {
        self.agenda.oldest()
    }

    /// Sets [`Tick::suspected`] for the following passes. After a change, all jobs are reconciled again.
    pub fn suspect(&mut self, nodes: &[NodeId]) {
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        if nodes != self.suspected {
            self.suspected = nodes;
            self.has_new_suspects = true;
        }
    }

    /// Sets [`Tick::is_simulated`] for the following passes. It suits a simulated cluster whose nodes carry out no preparations.
    pub fn assume_prepared(&mut self, is_assumed: bool) {
        self.is_simulated = is_assumed;
    }

    /// Makes the next pass cover everything that the last one did.
    pub fn retry(&mut self) {
        self.last.iter_mut().for_each(|last| last.repeat = true);
    }

    /// Whether the last pass placed all pending tasks again, or put their jobs on the agenda.
    #[must_use]
    pub fn covered_backlog(&self) -> bool {
        self.covered_backlog
    }

    /// Puts the jobs that need a pass on the agenda. Returns whether all pending tasks are to be placed again.
    fn follow(&mut self, view: &State, now: Timestamp) -> bool {
        let changes = self.last.take().and_then(|last| Some((view.touched_since(&last.view)?, last)));
        let Some((Touched { mut jobs, nodes, released }, last)) = changes else {
            self.restart(view, now);
            return true;
        };
        if released {
            self.vacated
                .extend(view.tasks_changed_since(&last.view).filter(|task| vacated::includes(view, *task)));
            self.vacated.sort_unstable();
            self.vacated.dedup();
        }
        // Only now, so that the vacated tasks are not missed.
        if self.has_new_suspects {
            self.restart(view, now);
            return true;
        }
        if nodes {
            jobs.append(&mut self.global);
        }
        jobs.extend(group_members(view, &jobs));
        if !self.dependents.is_empty() {
            let changed = jobs.iter().filter_map(|id| view.job(*id).or_else(|| last.view.job(*id)));
            let keys: Vec<_> = changed.map(|job| (job.namespace.clone(), job.name.to_string())).collect();
            jobs.extend(keys.iter().filter_map(|key| self.dependents.remove(key)).flatten());
        }
        // A change on the other track can also make a pending task fit.
        self.backlog_stale |= !jobs.is_empty();
        jobs.retain(|job| self.track.owns(view, *job));
        for (job, delay) in crate::pacing::deferrable(&last.view, view, &jobs) {
            jobs.remove(&job);
            self.set_timer(job, now.saturating_add(delay));
        }
        if last.repeat {
            jobs.extend(last.selection.jobs);
            self.enqueue(view, last.selection.retried, Visit::Placement, now);
        }
        while let Some((_, job)) = self.timers_by_time.first().copied().filter(|(at, _)| *at <= now) {
            self.take_timer(job);
            jobs.insert(job);
        }
        self.backlog_stale |= !jobs.is_empty();
        // A sweep prefers an idle pass, so that it delays no step.
        let is_idle = jobs.is_empty() && self.agenda.is_empty();
        let sweep = now >= self.sweep_at && (is_idle || now.since(self.sweep_at) >= SWEEP_INTERVAL);
        if sweep {
            self.sweep(view, now, &mut jobs);
        }
        self.enqueue(view, jobs, Visit::Full, now);
        let refresh = self.backlog_stale && (sweep || view.unplaced_count() <= SMALL_BACKLOG);
        nodes || released || refresh || (last.repeat && last.backlog)
    }

    /// Forgets what earlier passes found, and puts all jobs on the agenda.
    fn restart(&mut self, view: &State, now: Timestamp) {
        *self = Self {
            track: self.track,
            agenda: std::mem::take(&mut self.agenda),
            vacated: std::mem::take(&mut self.vacated),
            takeover: self.takeover,
            suspected: std::mem::take(&mut self.suspected),
            sweep_at: now.saturating_add(SWEEP_INTERVAL),
            bulk_sweep_at: now.saturating_add(BULK_SWEEP_INTERVAL),
            ..Self::default()
        };
        self.enqueue(view, view.jobs().map(|job| job.id), Visit::Full, now);
    }

    fn enqueue(&mut self, view: &State, jobs: impl IntoIterator<Item = JobId>, visit: Visit, now: Timestamp) {
        let track = self.track;
        for job in jobs.into_iter().filter(|job| track.owns(view, *job)).filter_map(|job| view.job(job)) {
            self.agenda.add(view, job, visit, now);
        }
    }

    fn sweep(&mut self, view: &State, now: Timestamp, jobs: &mut BTreeSet<JobId>) {
        self.sweep_at = now.saturating_add(SWEEP_INTERVAL);
        self.unsubscribe_purged(view);
        if self.track == Track::Bulk && now < self.bulk_sweep_at {
            return;
        }
        let mut tasks = 0;
        for job in view.jobs_by_name(None, self.swept.take()) {
            let size = view.tasks_of(job.id).take(SWEEP_TASKS).count();
            // A large job would delay whatever is waiting, such as a rollout.
            if size < SWEEP_TASKS || self.timers.is_empty() {
                jobs.insert(job.id);
                if self.track == Track::Bulk && self.track.owns(view, job.id) {
                    self.bulk_sweep_at = now.saturating_add(BULK_SWEEP_INTERVAL);
                }
            }
            tasks += size.max(1);
            if tasks >= SWEEP_TASKS {
                self.swept = Some((job.namespace.clone(), job.name.clone()));
                break;
            }
        }
    }

    fn subscribe(&mut self, view: &State, job: &Job) {
        let Some(spec) = job.spec() else { return };
        if spec.kind.is_global() || spec.auto_rebalance().is_some() || spec.placement_group().is_some() {
            self.global.insert(job.id);
        }
        // A node's report that a volume is lost changes no task.
        if spec.replicates_data() {
            self.global.insert(job.id);
        }
        for rule in spec.required_rules().filter(|rule| rule.job != job.name) {
            self.dependents.entry((job.namespace.clone(), rule.job.to_string())).or_default().insert(job.id);
        }
        for rival in view.rivals(job) {
            self.dependents.entry((job.namespace.clone(), rival.to_owned())).or_default().insert(job.id);
        }
        for dependency in &spec.job_options.depends_on {
            self.dependents
                .entry((job.namespace.clone(), dependency.job.clone()))
                .or_default()
                .insert(job.id);
        }
    }

    /// A subscription otherwise lasts until its subject changes, which may be never.
    fn unsubscribe_purged(&mut self, view: &State) {
        let exists = |job: &JobId| view.job(*job).is_some();
        self.global.retain(exists);
        self.dependents.retain(|_, jobs| {
            jobs.retain(exists);
            !jobs.is_empty()
        });
    }

    /// Sets a job's timer, unless it has an earlier one.
    fn set_timer(&mut self, job: JobId, at: Timestamp) {
        let at = self.take_timer(job).map_or(at, |known| known.min(at));
        self.timers.insert(job, at);
        self.timers_by_time.insert((at, job));
    }

    fn take_timer(&mut self, job: JobId) -> Option<Timestamp> {
        let at = self.timers.remove(&job)?;
        self.timers_by_time.remove(&(at, job));
        Some(at)
    }
}

/// The jobs that may have to follow one of `changed`, because its stack has placement groups.
fn group_members(view: &State, changed: &BTreeSet<JobId>) -> Vec<JobId> {
    let specs = changed.iter().filter_map(|id| view.job(*id)?.spec());
    let grouped = specs.filter(|spec| spec.placement_group().is_some());
    let stacks: BTreeSet<_> = grouped.map(|spec| (&spec.namespace, &spec.job_options.stack)).collect();
    stacks
        .into_iter()
        .flat_map(|(namespace, stack)| view.stack_jobs(namespace, stack))
        .map(|job| job.id)
        .collect()
}

fn placements(command: &Command) -> usize {
    if let Command::AssignTasks { placements } = command { placements.len() } else { 0 }
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, options::Dependency};
    use quorate_state::lab::{self, Lab};

    use super::*;

    #[test]
    fn a_sweep_drops_the_subscriptions_of_purged_jobs() {
        let mut lab = Lab::new();
        let mut passes = Passes::default();
        let mut spec = lab::spec("monitor", JobKind::Global).unwrap();
        spec.job_options.depends_on.push(Dependency {
            job: "db".to_owned(),
            condition: "healthy".to_owned(),
            ..Dependency::default()
        });
        let namespace = spec.namespace.clone();
        let name = spec.name.clone();
        lab.job(spec).unwrap();
        let mut subscriptions = |lab: &mut Lab| {
            for _ in 0..4 {
                lab.pass(SWEEP_INTERVAL * 2);
                for command in passes.pass(&lab.state, lab.now, &[]).commands {
                    lab.done(command).unwrap();
                }
            }
            (passes.global.len(), passes.dependents.len())
        };
        assert_eq!(subscriptions(&mut lab), (1, 1));
        lab.done(Command::DeleteJob { namespace, name, purge: true, expect: None }).unwrap();
        assert_eq!(subscriptions(&mut lab), (0, 0));
    }
}
