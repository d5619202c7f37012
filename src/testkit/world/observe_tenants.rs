//! Counts what the tenants' jobs have reached.

use quorate_model::{Job, JobId, JobStatus, Task};
use quorate_state::{
    Applied, Change, Command, Envelope, ErrorKind, Object, Rejection, State,
    pb::{BatchTemplate, Rebalance, operation::Area},
};

use super::{START, World};
use crate::counters::Sometimes;

impl World {
    pub(super) fn observe_tenants(&mut self, before: &State, envelope: &Envelope, applied: &Applied) {
        let counters = &mut self.counters;
        let state = &self.state;
        let exceeded =
            matches!(applied.outcome, Err(Rejection::Operation { kind: ErrorKind::QuotaExceeded, .. }));
        counters.record_if(exceeded, Sometimes::QuotaRefused);
        counters
            .record_if(state.waiting_for_quota("default").next().is_some(), Sometimes::QuotaLimitedGlobal);
        let batch =
            matches!(&envelope.command, Command::Operation(one) if matches!(one.area(), Area::Batch(_)));
        counters
            .record_if(batch && envelope.fence.is_some() && applied.outcome.is_err(), Sometimes::TickRefused);
        for new in state.changed_since::<BatchTemplate>(before) {
            let skipped = before.template(JobId(new.job)).is_some_and(|old| new.skipped > old.skipped);
            counters.record_if(skipped, Sometimes::TickSkipped);
        }
        for new in state.changed_since::<Rebalance>(before).into_iter().filter(|new| new.moved > 0) {
            counters.record(if new.author.is_empty() {
                Sometimes::AutoRebalanced
            } else {
                Sometimes::Rebalanced
            });
        }
        for event in &applied.events {
            if let Object::Job(job) = &event.object {
                self.observe_batch(event.change, job);
            } else if let Object::Task(task) = &event.object {
                self.observe_placement(before, task);
            }
        }
    }

    /// Counts the work that a new leader inherits.
    pub(super) fn observe_election(&mut self) {
        let counters = &mut self.counters;
        let state = &self.state;
        counters.record_if(state.nominees().next().is_some(), Sometimes::LeaderChangedMidPreemption);
        let moving = state.list::<Rebalance>("").any(|rebalance| !rebalance.moves.is_empty());
        counters.record_if(moving, Sometimes::LeaderChangedMidRebalance);
    }

    fn observe_batch(&mut self, change: Change, job: &Job) {
        let elected = self.leader().map_or(0, |leader| START.as_millis() + leader.since);
        let counters = &mut self.counters;
        let state = &self.state;
        if let Some(run) = state.run(job.id).filter(|_| change == Change::Created) {
            counters.record(if run.scheduled { Sometimes::TickRan } else { Sometimes::Dispatched });
            counters.record_if(run.scheduled && run.time_ms < elected, Sometimes::TickCaughtUp);
            counters.record_if(!run.replaces.is_empty(), Sometimes::RunReplaced);
        }
        let indexed = job.spec().is_some_and(|spec| spec.job_options.indexed);
        counters.record_if(indexed && job.status == JobStatus::Complete, Sometimes::IndexedCompleted);
        counters.record_if(state.exceeded_deadline(job.id), Sometimes::DeadlineExceeded);
    }

    fn observe_placement(&mut self, before: &State, task: &Task) {
        let Some(old) = before.task(task.id).filter(|old| old.node.is_none()) else { return };
        let Some(node) = task.node else { return };
        let counters = &mut self.counters;
        let devices = task.tracking.devices();
        let reused =
            !devices.is_empty() && before.tasks_on(node).any(|other| other.tracking.devices() == devices);
        counters.record_if(reused, Sometimes::DeviceReused);
        counters.record_if(old.tracking.nominated() == Some(node), Sometimes::Preempted);
        let rules = before.spec_of(old).map(|spec| before.required_rules(spec)).unwrap_or_default();
        let mut avoided = before.jobs().filter(|job| rules.iter().any(|rule| rule.job == job.name));
        let runs = avoided.any(|job| before.tasks_of(job.id).any(|other| other.holds_resources()));
        counters.record_if(runs, Sometimes::KeptApart);
    }
}
