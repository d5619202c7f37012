//! Proposes the ticks of periodic jobs. Each names the cursor that it follows, so `apply` takes it exactly once.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    Job, JobSpec,
    batch::{Overlap, Schedule},
};
use quorate_state::{
    Command, State,
    pb::{BatchTick, batch_operation::Action},
};

use crate::{Outcome, Reconciler, Tick, batch::RECHECK};

/// The maximum number of runs that one pass starts per job. The next pass continues.
const MAX_STARTS: usize = 100;
/// The maximum number of skipped ticks that one command counts.
const MAX_COUNTED: usize = 10_000;
/// How long a new leader waits for agents to report that a run ended while there was no leader.
const REPORT_GRACE: Duration = Duration::from_secs(3);

/// Starts the runs that are due, and skips the ticks that are too old.
pub(crate) struct Periodic;

impl Reconciler for Periodic {
    fn name(&self) -> &'static str {
        "periodic"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        for job in tick.jobs(view).filter(|job| job.status.wants_tasks()) {
            let Some(spec) = job.spec().filter(|spec| spec.job_options.periodic.is_some()) else { continue };
            let Some(template) = view.template(job.id).filter(|template| !template.paused) else { continue };
            // The job's status reports a schedule that this release cannot read.
            let Ok(schedule) = Schedule::of(spec) else { continue };
            let cursor = Timestamp::from_millis(template.cursor_ms);
            let mut plan = Plan { job, spec, schedule, cursor, commands: &mut outcome.commands };
            if let Some(at) = plan.make(view, tick.moment(view), tick.takeover.at) {
                outcome.wake_job(job.id, at);
            }
        }
        outcome
    }
}

struct Plan<'a> {
    job: &'a Job,
    spec: &'a JobSpec,
    schedule: Schedule,
    /// The cursor after `commands`.
    cursor: Timestamp,
    commands: &'a mut Vec<Command>,
}

impl Plan<'_> {
    /// Plans the ticks that are due, and returns when to look again.
    fn make(&mut self, view: &State, now: Timestamp, takeover: Timestamp) -> Option<Timestamp> {
        let job = self.job;
        let policy = self.spec.run_policy();
        let start_of = |tick: Timestamp| tick.saturating_add(jitter(job, tick, policy.jitter));
        let first = start_of(self.schedule.ticks(self.cursor).next()?);
        if first > now {
            return Some(first);
        }
        let exclusive = policy.overlap != Overlap::Allow;
        let tenure = now.since(takeover);
        let has_unfinished_run = || view.unfinished_runs(job.id).next().is_some();
        let awaits_reports = exclusive && tenure < REPORT_GRACE && has_unfinished_run();
        if awaits_reports {
            return Some(now.saturating_add(RECHECK));
        }
        // That wait does not count against a tick.
        let noticed = if tenure < REPORT_GRACE * 2 { takeover.min(now) } else { now };
        self.expire(noticed.saturating_sub(policy.catch_up + policy.jitter));

        let due = self.schedule.ticks(self.cursor).take_while(|tick| start_of(*tick) <= now);
        let due: Vec<Timestamp> = due.take(if exclusive { MAX_COUNTED } else { MAX_STARTS }).collect();
        match due[..] {
            [.., previous, latest] if exclusive => {
                self.skip(previous, due.len() - 1, "a later tick was also due, and runs may not overlap");
                // A list that was cut short may not end with the latest tick. The next pass continues.
                if due.len() < MAX_COUNTED {
                    self.start(latest);
                }
            }
            _ => due.iter().for_each(|tick| self.start(*tick)),
        }
        self.schedule.ticks(self.cursor).next().map(start_of).filter(|at| *at > now)
    }

    /// Skips the ticks up to `horizon`.
    fn expire(&mut self, horizon: Timestamp) {
        let expired = self.schedule.ticks(self.cursor).take_while(|tick| *tick <= horizon);
        let (count, last) =
            expired.take(MAX_COUNTED).fold((0, horizon), |(count, _), tick| (count + 1, tick));
        if count > 0 {
            let until = if count < MAX_COUNTED { last } else { horizon };
            self.skip(until, count, "no leader could start it within periodic.catchUp");
        }
    }

    fn start(&mut self, tick: Timestamp) {
        match self.schedule.times(self.spec, tick) {
            Ok(times) => self.advance(tick, BatchTick { times, ..BatchTick::default() }),
            Err(invalid) => self.skip(tick, 1, &invalid.to_string()),
        }
    }

    fn skip(&mut self, until: Timestamp, count: usize, reason: &str) {
        self.advance(
            until,
            BatchTick { skipped: count as u64, skip_reason: reason.into(), ..BatchTick::default() },
        );
    }

    fn advance(&mut self, to: Timestamp, tick: BatchTick) {
        let job = self.job.id.0;
        let version = self.job.version.0;
        let cursor_ms = self.cursor.as_millis();
        let time_ms = to.as_millis();
        self.commands.push(Action::Tick(BatchTick { job, version, cursor_ms, time_ms, ..tick }).into());
        self.cursor = to;
    }
}

/// A delay below `limit` that differs between jobs and ticks, but not between leaders.
fn jitter(job: &Job, tick: Timestamp, limit: Duration) -> Duration {
    /// The multiplier of Fibonacci hashing, which spreads consecutive inputs evenly.
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let hash = (tick.as_millis() + u64::from(job.id.0)).wrapping_mul(GOLDEN_RATIO);
    Duration::from_millis(((u128::from(hash) * limit.as_millis()) >> u64::BITS) as u64)
}
