//! Plans `stop`, `kill`, `pause`, `unpause`, `down` and `rm`.

use quorate_model::{
    Name, Task,
    control::{KILL, Suspension},
};
use quorate_state::{
    pb::IntentAction,
    stack_intent::{IntentKind, needs_stop},
};
use quorate_wire::api::{self, lifecycle};

use super::{Deletions, Draft};
use crate::stack::selection::{REMOVE_GUEST, Refusal, Target, Targets, service_name};
use crate::stack::survey::has_begun;

/// After these signals, services stay stopped. Any other is only delivered.
const ENDING_SIGNALS: [&str; 3] = [KILL, "SIGTERM", "SIGINT"];

impl<'a> Draft<'a> {
    pub(super) fn stop(&mut self, names: &[String]) -> Result<IntentKind, Refusal> {
        let targets = self.services.select(names)?;
        for one in targets.values().flat_map(Target::split) {
            self.report(&one, needs_stop(one.job) && !self.are_stopped(&one));
        }
        self.stop_in_order(targets);
        self.warn_of_cancelled_deletions();
        Ok(IntentKind::Stop)
    }

    fn warn_of_cancelled_deletions(&mut self) {
        let running = self.view.running_intents_of(self.namespace.as_str(), &self.intent.stack);
        for step in running.filter(|intent| intent.whole_stack).flat_map(|intent| &intent.steps) {
            if step.action() == IntentAction::DeleteVolume && !has_begun(step) {
                self.intent.warnings.push(format!("this calls off the deletion of volume {}", step.name));
            }
        }
    }

    pub(super) fn kill(&mut self, names: &[String], signal: &str) -> Result<IntentKind, Refusal> {
        signal.clone_into(&mut self.intent.signal);
        let stops = ENDING_SIGNALS.contains(&signal);
        let view = self.view;
        for target in self.services.select(names)?.values() {
            let mut tasks = view.tasks_of(target.job.id);
            if stops {
                self.report(target, needs_stop(target.job) || tasks.any(|task| task.holds_resources()));
                self.stop_now(target);
            } else {
                self.report(target, tasks.any(|task| task.is_up()));
                self.intent.steps.push(target.step_for_each_service(IntentAction::Signal, self.stage));
            }
        }
        Ok(if stops { IntentKind::Kill } else { IntentKind::Signal })
    }

    /// Pauses or unpauses.
    pub(super) fn freeze(&mut self, names: &[String], action: IntentAction) -> Result<(), Refusal> {
        for target in self.services.select(names)?.values() {
            for one in target.split() {
                self.report(&one, self.controls(&one.step(action, self.stage)));
            }
            self.intent.steps.push(target.step(action, self.stage));
        }
        Ok(())
    }

    pub(super) fn down(
        &mut self,
        names: &[String],
        waves: &[Vec<String>],
        deletions: &Deletions,
    ) -> IntentKind {
        let view = self.view;
        let namespace = self.namespace;
        self.intent.whole_stack = names.is_empty();
        for wave in waves {
            for job in wave.iter().filter_map(|name| view.job_named(namespace, &name.parse().ok()?)) {
                self.purge(&Target::whole(job));
            }
            self.stage += 1;
        }
        self.delete_all_but_volumes(deletions);
        self.delete(IntentAction::DeleteVolume, &deletions.volumes);
        IntentKind::Down
    }

    pub(super) fn remove(
        &mut self,
        names: &[String],
        stop: bool,
        require_stopped: bool,
        volumes: &[String],
    ) -> Result<IntentKind, Refusal> {
        let mut targets = Targets::new();
        for (name, target) in self.services.select(names)? {
            target.require_host(REMOVE_GUEST)?;
            if stop || lifecycle::is_stopped(&api::job(self.view, target.job)) {
                targets.insert(name, Target::whole(target.job));
            } else if require_stopped {
                let service = service_name(target.job);
                return Err(Refusal::WrongState(format!(
                    "service {service} was started meanwhile, so no service was removed"
                )));
            } else {
                self.intent.skipped_services.extend(target.services());
            }
        }
        // The containers of a job that has just been stopped may still have its volumes mounted.
        if stop || !volumes.is_empty() {
            self.stop_in_order(targets.clone());
        }
        // The volumes go first: without their jobs, a repeated request would not find them.
        self.delete(IntentAction::DeleteVolume, volumes);
        self.stage += 1;
        targets.values().for_each(|target| self.purge(target));
        Ok(IntentKind::Remove)
    }

    fn purge(&mut self, target: &Target<'_>) {
        self.report(target, true);
        self.intent.steps.push(target.step(IntentAction::Purge, self.stage));
    }

    fn stop_in_order(&mut self, targets: Targets<'a>) {
        for wave in self.services.stop_waves(targets) {
            wave.iter().for_each(|target| self.stop_now(target));
            self.stage += 1;
        }
    }

    fn stop_now(&mut self, target: &Target<'_>) {
        let mut step = target.step(IntentAction::Stop, self.stage);
        // The job goes with its last running service. Without a task, only the job can record that one is stopped.
        let has_no_task = self.live_tasks(target).next().is_none();
        if has_no_task || self.are_stopped(&target.others()) {
            step.containers.clear();
        }
        if has_no_task && needs_stop(target.job) {
            let others = target.others();
            let warning = |other| format!("service {other} is stopped too: it shares a job without tasks");
            self.intent.warnings.extend(others.services().map(warning));
        }
        self.intent.steps.push(step);
    }

    fn live_tasks(&self, target: &Target<'_>) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.view.tasks_of(target.job.id).map(|task| &**task).filter(|task| task.is_live())
    }

    /// Whether the target's containers were stopped one by one, in tasks that remain.
    fn are_stopped(&self, target: &Target<'_>) -> bool {
        let is_stopped =
            |task: &Task, name: &Name| task.control().suspension_of(name.as_str()) == Suspension::Stopped;
        let mut tasks = self.live_tasks(target).peekable();
        tasks.peek().is_some() && tasks.all(|task| target.containers().all(|name| is_stopped(task, name)))
    }
}
