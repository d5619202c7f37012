//! Plans `start`, `restart`, `scale` and what follows `up`.

use std::collections::BTreeMap;

use quorate_model::{Job, JobStatus, Name, control::Suspension};
use quorate_state::{
    pb::{IntentAction, IntentStep},
    stack_intent::IntentKind,
};

use super::{Draft, FollowUp};
use crate::stack::{
    selection::{Refusal, Target, Targets, dependencies, service_name},
    start,
};

impl<'a> Draft<'a> {
    /// All writes share a stage, because a new version waits for its dependencies by itself.
    pub(super) fn start(&mut self, names: &[String], no_deps: bool) -> Result<IntentKind, Refusal> {
        let targets = self.services.select(names)?;
        if targets.is_empty() {
            return Err(Refusal::NotDeployed);
        }
        for target in self.services.with_dependencies(&targets) {
            if no_deps && !targets.contains_key(target.job.name.as_str()) {
                continue;
            }
            let mut step = self.start_step(&target);
            step.skipped_dependencies = skipped_dependencies(target.job, &targets, no_deps);
            for one in target.split() {
                let is_down = step.action() != IntentAction::AwaitStart;
                self.report(&one, is_down || self.controls(&one.step(step.action(), self.stage)));
            }
            self.warn_if_paused(&target);
            self.intent.steps.push(step);
        }
        Ok(IntentKind::Start)
    }

    pub(super) fn restart(&mut self, names: &[String], no_deps: bool) -> Result<IntentKind, Refusal> {
        let mut targets = self.services.select(names)?;
        if !no_deps {
            self.services.add_restarting_dependents(&mut targets);
        }
        // A stopped service would wait for its stopped dependencies for ever. One that runs does not.
        let mut down = targets.clone();
        down.retain(|_, target| start::action(self.view, target.job) != IntentAction::AwaitStart);
        for dependency in self.stopped_dependencies(&down) {
            targets.entry(dependency.job.name.as_str()).or_insert(dependency);
        }
        for wave in self.services.stop_waves(targets).into_iter().rev() {
            for target in wave {
                let step = self.start_step(&target);
                let gets_only_new_tasks = matches!(step.action(), IntentAction::Resume | IntentAction::Rerun);
                // Exited replicas come back first, so that they serve while the others restart.
                let stage = self.stage + u32::from(start::is_refill(step.action()));
                if step.action() != IntentAction::AwaitStart {
                    self.intent.steps.push(step);
                }
                if !gets_only_new_tasks {
                    self.intent.steps.push(target.step_for_each_service(IntentAction::Restart, stage));
                }
                self.report(&target, true);
            }
            self.stage += 2;
        }
        Ok(IntentKind::Restart)
    }

    pub(super) fn scale(
        &mut self,
        counts: &BTreeMap<String, u32>,
        no_deps: bool,
    ) -> Result<IntentKind, Refusal> {
        let targets = self.services.select(&Vec::from_iter(counts.keys().cloned()))?;
        let count_of =
            |job: &Job| counts.get(service_name(job)).or_else(|| counts.get(job.name.as_str())).copied();
        let mut growing = targets.clone();
        growing.retain(|_, target| count_of(target.job) > Some(0) && !no_deps);
        for dependency in self.stopped_dependencies(&growing) {
            if !targets.contains_key(dependency.job.name.as_str()) {
                let step = self.start_step(&dependency);
                self.report(&dependency, true);
                self.intent.steps.push(step);
            }
        }
        for target in targets.values() {
            let replicas = count_of(target.job);
            target.require_host("scale that one")?;
            let service = service_name(target.job);
            if start::replicas(target.job).is_none() {
                return Err(Refusal::Invalid(format!(
                    "service {service} is global or one-shot, so it has no replica count"
                )));
            }
            if let Some(other) =
                target.services().find(|one| counts.get(one).is_some_and(|count| Some(*count) != replicas))
            {
                return Err(Refusal::Invalid(format!(
                    "services {service} and {other} share their tasks: give them the same count"
                )));
            }
            // Scaling alone would start the newest version of a stopped job, even if that update was held back.
            let resumes = target.job.status == JobStatus::Stopped && replicas > Some(0);
            let version = if resumes { self.start_step(target).version } else { 0 };
            let skipped_dependencies = skipped_dependencies(target.job, &targets, no_deps);
            self.report(target, true);
            self.intent.steps.push(IntentStep {
                version,
                replicas,
                skipped_dependencies,
                ..target.step(IntentAction::Scale, self.stage)
            });
        }
        Ok(IntentKind::Scale)
    }

    pub(super) fn follow_up(&mut self, follow_up: &FollowUp) {
        self.intent.set_kind(IntentKind::Up);
        let FollowUp { jobs, start, no_deps, renewed_jobs, deletions, .. } = follow_up;
        let find = |names: &[Name]| -> Targets<'a> {
            let jobs = names.iter().filter_map(|name| self.services.job(name.as_str()));
            jobs.map(|job| (job.name.as_str(), Target::whole(job))).collect()
        };
        let named = find(jobs);
        let renewed = find(renewed_jobs);
        // All at once, in the entry that writes their new versions, which must not start on the old data.
        self.intent.steps.extend(renewed.values().map(|target| target.step(IntentAction::Stop, 0)));
        self.stage = 1;
        self.delete(IntentAction::DeleteVolume, &deletions.volumes);
        self.stage = 2;
        for (name, target) in named.iter().filter(|_| *start) {
            let mut step = match () {
                () if renewed.contains_key(name) => target.step(IntentAction::Resume, self.stage),
                () if start::needs_refill(self.view, target.job) => self.start_step(target),
                () => target.step(IntentAction::AwaitStart, self.stage),
            };
            if step.action() != IntentAction::AwaitStart || self.controls(&step) {
                step.skipped_dependencies = skipped_dependencies(target.job, &named, *no_deps);
                self.report(target, true);
                self.intent.steps.push(step);
            }
        }
        self.stage = 3;
        let before_pruning = self.intent.steps.len();
        self.delete_all_but_volumes(deletions);
        self.intent.whole_stack = self.intent.steps.len() > before_pruning;
    }

    fn start_step(&mut self, target: &Target<'_>) -> IntentStep {
        let (step, warning) = start::step(self.view, target, self.stage);
        self.intent.warnings.extend(warning);
        step
    }

    /// The stopped services among the targets and all that they need, each after its dependencies.
    fn stopped_dependencies(&self, targets: &Targets<'a>) -> Vec<Target<'a>> {
        let mut needed = self.services.with_dependencies(targets);
        needed.retain(|target| target.job.status == JobStatus::Stopped);
        needed
    }

    fn warn_if_paused(&mut self, target: &Target<'_>) {
        for (service, container) in target.services().zip(target.containers()) {
            let mut live = self.view.tasks_of(target.job.id).filter(|task| task.is_live());
            if live.any(|task| task.control().suspension_of(container.as_str()) == Suspension::Paused) {
                self.intent
                    .warnings
                    .push(format!("service {service} stays paused: run quorate compose unpause"));
            }
        }
    }
}

/// With `no_deps`, a job waits only for the others of its request.
fn skipped_dependencies(job: &Job, named: &Targets<'_>, no_deps: bool) -> Vec<String> {
    let outside = dependencies(job).iter().filter(|one| no_deps && !named.contains_key(one.job.as_str()));
    outside.map(|one| one.job.clone()).collect()
}
