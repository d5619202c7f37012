//! Every tick of a schedule starts exactly one run, unless the overlap policy or the quota forbids it.
//!
//! The simulated schedules fire at multiples of a few seconds, so ticks are computed here without the cron parser. The
//! cursor only moves forward, each move accounts for the ticks that it passes, and it keeps up with the clock.

use quorate_model::{Job, JobId, JobSpec};
use quorate_state::{State, pb::BatchTemplate};

use super::{Invariant, Step, Verdict, ensure, quotas};
use crate::world::START;

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("each tick runs once", "no tick is skipped or doubled by a failover")
};

/// The time that a new leader may take to catch up: it waits for reports, and its clock may be 4 s behind the last one.
const TAKEOVER_MS: u64 = 8_000;
/// How late a tick may be under a stable leader, whose clock may be 2 s slow.
const LATE_MS: u64 = 3_000;

/// The period of a job whose schedule is in force, in milliseconds.
fn period(state: &State, job: JobId) -> Option<u64> {
    state.template(job).filter(|template| !template.paused)?;
    let spec = state.job(job).filter(|job| job.status.wants_tasks())?.spec()?;
    let line = spec.job_options.periodic.as_ref()?.cron.first()?;
    Some(line.strip_prefix("*/")?.split(' ').next()?.parse::<u64>().ok()? * 1_000)
}

fn check(step: &Step<'_>) -> Verdict {
    for new in step.after.list::<BatchTemplate>("") {
        let id = JobId(new.job);
        let now = step.after.now().as_millis();
        let from = step.before.template(id).map_or(0, |old| old.cursor_ms);
        ensure((from..=now).contains(&new.cursor_ms), || {
            format!("at {now}, the cursor left {from} for {new:?}")
        })?;
        let was = period(step.before, id);
        let is = period(step.after, id);
        if let Some(period) = was {
            let next = (from / period + 1) * period;
            let stable = step.journal.stable_since.is_some_and(|since| since + TAKEOVER_MS < step.now_ms);
            let late = next + LATE_MS < START.as_millis() + step.now_ms;
            ensure(!(stable && late), || format!("the tick at {next} is overdue: {new:?}"))?;
        }
        let created = step.after.runs_of(id).filter(|run| step.before.job(run.id).is_none());
        let runs = created.filter_map(|run| step.after.run(run.id)).filter(|run| run.scheduled);
        let runs: Vec<u64> = runs.map(|run| run.time_ms).collect();
        if let Some((period, job)) = is.filter(|_| was == is).zip(step.after.job(id)) {
            let ticks: Vec<u64> = (from / period + 1..=new.cursor_ms / period).map(|n| n * period).collect();
            check_ticks(step, job, period, &ticks, &runs)?;
        } else {
            ensure(runs.is_empty(), || format!("runs started at {runs:?} without a schedule"))?;
            ensure(is.is_none() || new.cursor_ms == now, || {
                format!("the schedule did not begin at {now}: {new:?}")
            })?;
        }
    }
    Ok(())
}

fn check_ticks(step: &Step<'_>, job: &Job, period: u64, ticks: &[u64], runs: &[u64]) -> Verdict {
    let Some(spec) = job.spec() else { return Ok(()) };
    let (started, skipped): (Vec<u64>, Vec<u64>) =
        ticks.iter().copied().partition(|tick| runs.contains(tick));
    ensure(started == runs, || format!("the ticks {ticks:?} started runs for {runs:?}"))?;
    let exclusive = matches!(overlap(spec), "forbid" | "replace");
    for tick in &skipped {
        let superseded = exclusive && tick + period <= step.after.now().as_millis();
        let forbidden = overlap(spec) == "forbid" && has_unfinished_run(step.before, job.id);
        let excused = superseded || forbidden || quotas::forbids_run(step.before, spec);
        ensure(excused, || format!("the tick at {tick} was skipped: {:?}", step.after.template(job.id)))?;
    }
    let [before, after] =
        [step.before, step.after].map(|state| state.template(job.id).map_or(0, |one| one.skipped));
    ensure(before + skipped.len() as u64 == after, || {
        format!("skipping {skipped:?} counted {before} to {after}")
    })?;
    let active = step.after.runs_of(job.id).filter(|run| run.status.wants_tasks()).count();
    ensure(!exclusive || runs.is_empty() || active == 1, || format!("{active} runs of {} overlap", job.key()))
}

fn overlap(spec: &JobSpec) -> &str {
    spec.job_options.periodic.as_ref().map_or("", |periodic| periodic.overlap.as_str())
}

fn has_unfinished_run(state: &State, template: JobId) -> bool {
    let has_tasks = |run: JobId| state.tasks_of(run).any(|task| !task.status.state.is_terminal());
    state.runs_of(template).any(|run| run.status.wants_tasks() || has_tasks(run.id))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_base::time::Timestamp;
    use quorate_state::pb::{BatchTick, batch_operation::Action};

    use super::*;
    use crate::{invariants::fixture::Case, tenant_jobs::periodic};

    /// A schedule with ticks at 5 s, 10 s and so on. It is now 12 s.
    fn case() -> Case {
        let mut case = Case::new();
        case.lab.now = Timestamp::from_millis(START.as_millis() + 1_000);
        case.lab.job(periodic(5, "").unwrap()).unwrap();
        case.lab.pass(Duration::from_secs(11));
        case.now_ms = 12_000;
        case
    }

    /// `apply` does not know the schedule, so it accepts a wrong tick.
    fn tick(case: &mut Case, at_ms: u64) -> Verdict {
        let cursor_ms = case.lab.state.template(JobId(0)).unwrap().cursor_ms;
        let tick =
            BatchTick { version: 1, cursor_ms, time_ms: START.as_millis() + at_ms, ..BatchTick::default() };
        case.step(Action::Tick(tick).into(), INVARIANT.step, |_| {})
    }

    #[test]
    fn trips_on_a_doubled_skipped_early_or_overdue_tick() {
        let mut doubled = case();
        assert_eq!(tick(&mut doubled, 5_000), Ok(()));
        assert!(tick(&mut doubled, 5_001).unwrap_err().contains("the ticks [] started runs"));
        assert!(tick(&mut case(), 10_000).unwrap_err().contains("was skipped"));
        assert!(tick(&mut case(), 15_000).unwrap_err().contains("the cursor left"));
        let mut overdue = case();
        overdue.journal.stable_since = Some(0);
        assert!(tick(&mut overdue, 5_000).unwrap_err().contains("overdue"));
    }
}
