//! Plans `cancel`. Recording it ends the earlier operations, so its own steps only undo updates.

use std::collections::BTreeSet;

use quorate_state::{
    pb::{DeploymentStatus, IntentAction, IntentStep, StackIntent},
    stack_intent::{IntentKind, has_ended, is_cancellable, is_deletion},
};

use super::Draft;
use crate::stack::selection::{Refusal, Target};

impl Draft<'_> {
    pub(super) fn cancel(&mut self) -> Result<IntentKind, Refusal> {
        let view = self.view;
        let targets = self.services.select(&[])?;
        let is_operating =
            view.running_intents_of(self.namespace.as_str(), &self.intent.stack).next().is_some();
        // With a mistyped name, the user must not believe that a `down` was called off.
        if targets.is_empty() && !is_operating {
            return Err(Refusal::NotDeployed);
        }
        let mut services = BTreeSet::new();
        for target in targets.values() {
            if self.roll_back(target) {
                services.extend(target.services());
            }
        }
        let mut warnings = BTreeSet::new();
        for intent in view.running_intents_of(self.namespace.as_str(), &self.intent.stack) {
            for step in intent.steps.iter().filter(|step| !has_ended(step)) {
                if step.job.is_some() && is_cancellable(intent, step) {
                    services.insert(step.service.clone());
                }
                warnings.extend(warning(intent, step));
            }
        }
        self.intent.services = services.into_iter().collect();
        self.intent.warnings.extend(warnings);
        Ok(IntentKind::Cancel)
    }

    /// Adds the step that undoes the target's update, or awaits its rollback. Returns whether there is one.
    fn roll_back(&mut self, target: &Target<'_>) -> bool {
        let job = target.job;
        let latest = self.view.deployment(job).filter(|_| job.status.wants_tasks());
        let Some(latest) = latest.filter(|one| one.is_open()) else { return false };
        let is_rolling_back = latest.rollback_of != 0 && latest.status() == DeploymentStatus::Running;
        let version = if is_rolling_back { latest.rollback_of } else { latest.version };
        let step = IntentStep { version, ..target.step(IntentAction::RollBack, self.stage) };
        let obstacle = match () {
            () if is_rolling_back => None,
            () if latest.initial => Some("it replaces no running version".to_owned()),
            () => self.view.rollback_obstacle(job, latest),
        };
        if let Some(why) = obstacle {
            let service = step.service;
            self.intent.warnings.push(format!("the deployment of service {service} is left as it is: {why}"));
            return false;
        }
        self.intent.steps.push(step);
        true
    }
}

/// What becomes of a step, unless the list of services says so.
fn warning(intent: &StackIntent, step: &IntentStep) -> Option<String> {
    let IntentStep { name, service, .. } = step;
    let is_up = intent.kind() == IntentKind::Up;
    Some(match (step.action(), is_cancellable(intent, step)) {
        (IntentAction::DeleteVolume, true) => format!("this calls off the deletion of volume {name}"),
        (IntentAction::DeleteVolume, false) => format!("volume {name} is deleted already"),
        (action, true) if is_deletion(action) && !is_up => format!("this calls off the deletion of {name}"),
        (action, _) if is_deletion(action) => return None,
        (IntentAction::Restart, true) if step.baseline.is_some() => {
            format!("one replica of service {service} has its order already, and restarts")
        }
        (_, true) | (IntentAction::RollBack | IntentAction::AwaitStart, false) => return None,
        (IntentAction::Purge, false) => format!("service {service} is being removed already"),
        (IntentAction::Resume, false) if is_up => format!("service {service} starts with its new version"),
        (_, false) => format!("service {service} has its order already, and carries it out"),
    })
}
