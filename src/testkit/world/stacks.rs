//! The stack workload: users deploy, stop, start, restart, kill, scale and remove one stack, without waiting for each other.

use std::sync::Arc;

use quorate_model::{JobKind, Name, control::KILL, options::Dependency};
use quorate_orchestrator::stack::{self, Deletions, Request, Verb};
use quorate_state::{
    Command, State, lab,
    pb::{StackIntent, intent_operation::Action},
    stack_intent::{IntentKind, IntentState},
};

use super::{World, queue::Event};
use crate::{
    application::quick_retries,
    counters::Sometimes,
    generate::{SERVICES, pick},
};

const STACK: &str = "shop";

impl World {
    pub(super) fn stack_user_acts(&mut self) {
        if self.healed() {
            return;
        }
        // A short pause makes the next request meet this one in flight.
        let pause = pick(&mut self.rng, &[60, 300, 900, 4_000, 9_000], 900);
        self.at(pause, Event::StackUser);
        if !self.is_upgraded() {
            return;
        }
        let is_whole = self.state.stack_services(&Name::default_namespace(), STACK).count() == SERVICES.len();
        if self.rng.chance(if is_whole { 0.1 } else { 0.7 }) {
            self.deploy_stack();
        } else if let Some(request) = self.stack_request()
            && let Ok(record) = stack::plan(&self.state, &request)
        {
            if matches!(request.verb, Verb::Down { .. } | Verb::Remove { .. }) {
                SERVICES
                    .iter()
                    .filter_map(|name| name.parse().ok())
                    .for_each(|job| self.journal.purge_asked(&job));
            }
            self.request(Name::first(), Action::Record(record).into());
        }
    }

    /// Each service depends on the next.
    fn deploy_stack(&mut self) {
        for (index, name) in SERVICES.iter().enumerate() {
            let Ok(mut spec) = lab::spec(name, JobKind::Service { replicas: 2 }).map(quick_retries) else {
                continue;
            };
            let dependency = SERVICES
                .get(index + 1)
                .map(|job| Dependency { job: (*job).to_owned(), ..Default::default() });
            spec.job_options.depends_on.extend(dependency);
            STACK.clone_into(&mut spec.job_options.stack);
            self.request(spec.name.clone(), Command::ApplyJob { spec: Arc::new(spec), expect: None });
        }
    }

    fn stack_request(&mut self) -> Option<Request> {
        let one = pick(&mut self.rng, &SERVICES, SERVICES[0]).to_owned();
        let mut services = if self.rng.chance(0.4) { vec![one.clone()] } else { Vec::new() };
        let verb = match self.rng.below(13) {
            0..=2 => Verb::Stop,
            3..=6 => Verb::Start { no_deps: false },
            7..=8 => Verb::Restart { no_deps: false },
            9 => Verb::Kill { signal: KILL.to_owned() },
            10 => Verb::Scale { replicas: [(one, self.rng.between(1, 3) as u32)].into(), no_deps: false },
            11 => Verb::Remove { stop: self.rng.chance(0.5), require_stopped: false, volumes: Vec::new() },
            _ => {
                services.clear();
                Verb::Down {
                    waves: SERVICES.map(|name| vec![name.to_owned()]).into(),
                    deletions: Deletions::default(),
                }
            }
        };
        Some(Request {
            namespace: Name::default_namespace(),
            stack: STACK.parse().ok()?,
            services,
            grace_ms: None,
            verb,
        })
    }

    /// Counts how the operations that an entry ends have fared.
    pub(super) fn observe_stacks(&mut self, before: &State) {
        let elected = self.leader().map(|leader| leader.elected_at);
        for running in before.running_intents() {
            let StackIntent { namespace, stack, id, recorded_revision, .. } = running;
            let state = self.state.intent(namespace, stack, *id).map(StackIntent::state);
            let has_succeeded = state == Some(IntentState::Succeeded);
            let was_inherited = elected.is_some_and(|revision| revision.0 >= *recorded_revision);
            self.counters.record_if(state == Some(IntentState::Superseded), Sometimes::OperationSuperseded);
            self.counters.record_if(has_succeeded && was_inherited, Sometimes::OperationInherited);
            self.counters
                .record_if(has_succeeded && running.kind() == IntentKind::Down, Sometimes::StackRemoved);
            self.counters.record_if(has_succeeded && !running.notes.is_empty(), Sometimes::StackRestarted);
        }
    }
}
