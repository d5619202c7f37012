//! Turns a request into the steps of an intent.

mod cancel;
mod starts;
mod stops;

use std::collections::BTreeMap;

use quorate_model::Name;
use quorate_state::{
    State,
    pb::{IntentAction, IntentRecord, IntentStep, StackIntent},
    stack_intent::{IntentKind, controls_containers},
};

use super::selection::{Refusal, Services, Target};

/// A user's request on a stack.
#[derive(Debug, Clone)]
pub struct Request {
    /// The namespace of the stack.
    pub namespace: Name,
    /// Its name.
    pub stack: Name,
    /// Names of services or their jobs. Empty means all.
    pub services: Vec<String>,
    /// Replaces the containers' grace periods.
    pub grace_ms: Option<u64>,
    /// What to do.
    pub verb: Verb,
}

/// What a request does, in the sense of Docker Compose.
#[derive(Debug, Clone)]
#[allow(missing_docs, reason = "each field is that of the same name in the API's request")]
pub enum Verb {
    Stop,
    Start {
        no_deps: bool,
    },
    Restart {
        no_deps: bool,
    },
    Kill {
        signal: String,
    },
    Scale {
        replicas: BTreeMap<String, u32>,
        no_deps: bool,
    },
    Pause,
    Unpause,
    /// Calls off the running operations and updates of the whole stack.
    Cancel,
    /// Carries out a removal plan, whose waves have the names of jobs.
    Down {
        waves: Vec<Vec<String>>,
        deletions: Deletions,
    },
    /// `volumes` are the names of those to delete.
    Remove {
        stop: bool,
        require_stopped: bool,
        volumes: Vec<String>,
    },
}

/// Names of objects to delete.
#[derive(Debug, Clone, Default)]
pub struct Deletions {
    /// Secrets.
    pub secrets: Vec<String>,
    /// Configs.
    pub configs: Vec<String>,
    /// Networks.
    pub networks: Vec<String>,
    /// Volumes. For one that is deleted already, only the erasure of its data is awaited.
    pub volumes: Vec<String>,
}

/// What an `up` leaves to be done over time.
#[derive(Debug, Clone, Default)]
pub struct FollowUp {
    /// All jobs that it names.
    pub jobs: Vec<Name>,
    /// Whether they should run.
    pub start: bool,
    /// Whether they do not wait for other jobs.
    pub no_deps: bool,
    /// Whether the stack had a running intent before its writes. It is then recorded even without steps.
    pub may_supersede: bool,
    /// The jobs that are stopped until their volumes are deleted.
    pub renewed_jobs: Vec<Name>,
    /// Those volumes, and the objects to prune.
    pub deletions: Deletions,
}

/// Plans a request. The state machine refuses the result if a job of the stack is edited first.
///
/// # Errors
/// The request names an unknown service, or does not apply to one.
pub fn plan(view: &State, request: &Request) -> Result<IntentRecord, Refusal> {
    let mut draft = Draft::new(view, &request.namespace, &request.stack);
    draft.intent.grace_ms = request.grace_ms;
    let names = &request.services;
    let kind = match &request.verb {
        Verb::Stop => draft.stop(names)?,
        Verb::Kill { signal } => draft.kill(names, signal)?,
        Verb::Pause => draft.freeze(names, IntentAction::Pause).map(|()| IntentKind::Pause)?,
        Verb::Unpause => draft.freeze(names, IntentAction::Unpause).map(|()| IntentKind::Unpause)?,
        Verb::Cancel => draft.cancel()?,
        Verb::Start { no_deps } => draft.start(names, *no_deps)?,
        Verb::Restart { no_deps } => draft.restart(names, *no_deps)?,
        Verb::Scale { replicas, no_deps } => draft.scale(replicas, *no_deps)?,
        Verb::Down { waves, deletions } => draft.down(names, waves, deletions),
        Verb::Remove { stop, require_stopped, volumes } => {
            draft.remove(names, *stop, *require_stopped, volumes)?
        }
    };
    draft.intent.set_kind(kind);
    Ok(IntentRecord {
        intent: Some(draft.intent),
        seen: Some(view.applied().index.0),
        claimed_jobs: Vec::new(),
    })
}

/// Plans what follows an `up`, on the state that has its writes. `None` if there is nothing to do or to supersede.
#[must_use]
pub fn plan_follow_up(
    view: &State,
    namespace: &Name,
    stack: &Name,
    follow_up: &FollowUp,
) -> Option<IntentRecord> {
    let mut draft = Draft::new(view, namespace, stack);
    draft.follow_up(follow_up);
    let is_needed = follow_up.may_supersede || !draft.intent.steps.is_empty();
    let claimed_jobs = follow_up.jobs.iter().map(Name::to_string).collect();
    is_needed.then_some(IntentRecord { intent: Some(draft.intent), seen: None, claimed_jobs })
}

/// An intent while it is planned.
struct Draft<'a> {
    view: &'a State,
    namespace: &'a Name,
    services: Services<'a>,
    intent: StackIntent,
    /// The stage of the steps that are added next.
    stage: u32,
}

impl<'a> Draft<'a> {
    fn new(view: &'a State, namespace: &'a Name, stack: &'a Name) -> Self {
        let intent =
            StackIntent { namespace: namespace.to_string(), stack: stack.to_string(), ..Default::default() };
        Self { view, namespace, services: Services::of(view, namespace, stack.as_str()), intent, stage: 0 }
    }

    /// Lists a target's services as changed or unchanged.
    fn report(&mut self, target: &Target<'_>, is_changed: bool) {
        let list = if is_changed { &mut self.intent.services } else { &mut self.intent.unchanged_services };
        list.extend(target.services());
    }

    fn controls(&self, step: &IntentStep) -> bool {
        controls_containers(self.view, &self.intent, step)
    }

    fn delete(&mut self, action: IntentAction, names: &[String]) {
        for name in names {
            let volume = self
                .view
                .volume(self.namespace.as_str(), name)
                .filter(|_| action == IntentAction::DeleteVolume);
            self.intent.steps.push(IntentStep {
                action: action.into(),
                stage: self.stage,
                name: name.clone(),
                volume_created_ms: volume.map_or(0, |volume| volume.created_ms),
                ..Default::default()
            });
        }
    }

    fn delete_all_but_volumes(&mut self, deletions: &Deletions) {
        self.delete(IntentAction::DeleteSecret, &deletions.secrets);
        self.delete(IntentAction::DeleteConfig, &deletions.configs);
        self.delete(IntentAction::DeleteNetwork, &deletions.networks);
    }
}
