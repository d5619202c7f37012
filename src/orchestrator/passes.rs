//! Incremental reconciler passes.
//!
//! The leader runs a pass after every change. Each covers only the jobs that were touched since the last one or whose
//! timer is due, so its cost does not grow with unrelated jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, Name, NodeId};
use quorate_state::{Command, State, Touched};

use crate::{MAX_PASS, Outcome, Takeover, Tick, reconcile};

/// The interval between sweeps, which visit all jobs in turn as a safeguard against a missed change.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// A sweep takes no further job after this many tasks.
const SWEEP_TASKS: usize = 2_000;
/// Up to this many pending tasks are placed again after every change. More wait for new capacity or a sweep.
const SMALL_BACKLOG: usize = 200;

/// The passes of one leader in one term. This only selects the jobs to reconcile; all decisions follow from the state.
#[derive(Debug, Default)]
pub struct Passes {
    takeover: Option<Takeover>,
    /// See [`Tick::suspected`].
    suspected: Vec<NodeId>,
    last: Option<Last>,
    timers: BTreeMap<JobId, Timestamp>,
    timers_by_time: BTreeSet<(Timestamp, JobId)>,
    /// The jobs that any change of a node concerns.
    global: BTreeSet<JobId>,
    /// The jobs that depend on each namespace and name.
    dependents: BTreeMap<(Name, String), BTreeSet<JobId>>,
    sweep_at: Timestamp,
    swept: Option<(Name, Name)>,
    /// Whether anything changed since all pending tasks were last placed.
    backlog_stale: bool,
}

#[derive(Debug)]
struct Last {
    view: State,
    jobs: Option<BTreeSet<JobId>>,
    backlog: bool,
    repeat: bool,
}

impl Passes {
    /// Runs all reconcilers in order. See [`Tick`] for `now` and `overdue`.
    ///
    /// Propose every command before the next pass. If any is skipped or rejected, call [`Passes::retry`].
    pub fn pass(&mut self, view: &State, now: Timestamp, overdue: &[NodeId]) -> Outcome {
        let moment = now.max(view.now());
        let takeover = *self.takeover.get_or_insert(Takeover { at: moment, revision: view.applied().index });
        let (jobs, backlog) = self.scope(view, moment).unzip();
        let backlog = backlog.unwrap_or(true);
        if jobs.is_none() {
            *self = Self {
                takeover: self.takeover,
                suspected: std::mem::take(&mut self.suspected),
                sweep_at: moment.saturating_add(SWEEP_INTERVAL),
                ..Self::default()
            };
        }
        let suspected = &self.suspected.clone();
        let tick = Tick { now, overdue, suspected, jobs: jobs.as_ref(), backlog, takeover };
        let mut outcome = reconcile(view, &tick);
        tick.jobs(view).for_each(|job| self.subscribe(job));
        for job in jobs.iter().flatten() {
            self.take_timer(*job);
        }
        for (job, at) in &outcome.timers {
            self.set_timer(*job, *at);
        }
        self.backlog_stale &= !backlog;
        let timer = self.timers_by_time.first().map(|(at, _)| *at);
        timer.into_iter().chain(self.backlog_stale.then_some(self.sweep_at)).for_each(|at| outcome.wake(at));
        let repeat = outcome.commands.iter().map(placements).sum::<usize>() >= MAX_PASS;
        self.last = Some(Last { view: view.clone(), jobs, backlog, repeat });
        outcome
    }

    /// Sets [`Tick::suspected`] for the following passes. After a change, the next one covers all jobs.
    pub fn suspect(&mut self, nodes: &[NodeId]) {
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        if nodes != self.suspected {
            self.suspected = nodes;
            self.last = None;
        }
    }

    /// Makes the next pass cover everything that the last one did.
    pub fn retry(&mut self) {
        self.last.iter_mut().for_each(|last| last.repeat = true);
    }

    /// Whether the last pass went through all pending tasks.
    #[must_use]
    pub fn covered_backlog(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.backlog)
    }

    /// The jobs to reconcile, and whether to place all pending tasks. `None` means everything.
    fn scope(&mut self, view: &State, now: Timestamp) -> Option<(BTreeSet<JobId>, bool)> {
        let last = self.last.take()?;
        let Touched { mut jobs, nodes, released } = view.touched_since(&last.view)?;
        if nodes {
            jobs.append(&mut self.global);
        }
        if !self.dependents.is_empty() {
            let changed = jobs.iter().filter_map(|id| view.job(*id).or_else(|| last.view.job(*id)));
            let keys: Vec<_> = changed.map(|job| (job.namespace.clone(), job.name.to_string())).collect();
            jobs.extend(keys.iter().filter_map(|key| self.dependents.remove(key)).flatten());
        }
        for (job, delay) in crate::pacing::deferrable(&last.view, view, &jobs) {
            jobs.remove(&job);
            self.set_timer(job, now.saturating_add(delay));
        }
        if last.repeat {
            jobs.extend(last.jobs?);
        }
        jobs.extend(self.timers_by_time.iter().take_while(|(at, _)| *at <= now).map(|(_, job)| *job));
        self.backlog_stale |= !jobs.is_empty();
        // A sweep prefers an idle pass, so that it delays no step.
        let sweep = now >= self.sweep_at && (jobs.is_empty() || now.since(self.sweep_at) >= SWEEP_INTERVAL);
        if sweep {
            self.sweep(view, now, &mut jobs);
        }
        let refresh = self.backlog_stale && (sweep || view.unplaced_count() <= SMALL_BACKLOG);
        Some((jobs, nodes || released || refresh || (last.repeat && last.backlog)))
    }

    fn sweep(&mut self, view: &State, now: Timestamp, jobs: &mut BTreeSet<JobId>) {
        self.sweep_at = now.saturating_add(SWEEP_INTERVAL);
        self.unsubscribe_purged(view);
        let mut tasks = 0;
        for job in view.jobs_by_name(None, self.swept.take()) {
            let size = view.tasks_of(job.id).take(SWEEP_TASKS).count();
            // A large job would delay whatever is waiting, such as a rollout.
            if size < SWEEP_TASKS || self.timers.is_empty() {
                jobs.insert(job.id);
            }
            tasks += size.max(1);
            if tasks >= SWEEP_TASKS {
                self.swept = Some((job.namespace.clone(), job.name.clone()));
                break;
            }
        }
    }

    fn subscribe(&mut self, job: &Job) {
        let Some(spec) = job.spec() else { return };
        if spec.kind.is_global() || spec.auto_rebalance().is_some() {
            self.global.insert(job.id);
        }
        for rule in spec.required_rules().filter(|rule| rule.job != job.name) {
            self.dependents.entry((job.namespace.clone(), rule.job.to_string())).or_default().insert(job.id);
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
        let (mut lab, mut passes) = (Lab::newest(), Passes::default());
        let mut spec = lab::spec("monitor", JobKind::Global).unwrap();
        spec.job_options
            .depends_on
            .push(Dependency { job: "db".to_owned(), condition: "healthy".to_owned() });
        let (namespace, name) = (spec.namespace.clone(), spec.name.clone());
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
