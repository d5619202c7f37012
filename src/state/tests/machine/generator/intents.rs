//! Intents on stacks, with any steps.

use quorate_state::{
    pb::{self, intent_operation::Action},
    stack_intent::IntentKind,
};

use super::{Generator, namespace};

impl Generator<'_> {
    pub(super) fn intent(&mut self) -> Action {
        let stack = "shop".to_owned();
        let state = self.state;
        let Some(running) = state.running_intents().next().filter(|_| self.rng.chance(0.8)) else {
            let steps = (0..3).map(|_| self.intent_step()).collect();
            let kind = self.enum_value::<IntentKind>();
            let intent =
                Some(pb::StackIntent { namespace: namespace(), stack, kind, steps, ..Default::default() });
            return Action::Record(pb::IntentRecord {
                intent,
                seen: Some(self.seen()),
                ..Default::default()
            });
        };
        let updates = (0..).zip(&running.steps).map(|(index, step)| pb::IntentUpdate {
            step: index,
            sequence: step.sequence,
            phase: self.enum_value::<pb::IntentPhase>(),
            tasks: vec![self.task_id(|_| true)],
            baseline: self.flag().then(Default::default),
            ..Default::default()
        });
        Action::Progress(pb::IntentProgress {
            namespace: namespace(),
            stack,
            id: running.id,
            updates: updates.collect(),
        })
    }

    fn intent_step(&mut self) -> pb::IntentStep {
        let job = self.job();
        pb::IntentStep {
            action: self.enum_value::<pb::IntentAction>(),
            stage: self.small(2),
            name: job.map_or("data".to_owned(), |job| job.name.to_string()),
            job: job.map(|job| job.id.0),
            replicas: Some(self.small(3)),
            ..Default::default()
        }
    }
}
