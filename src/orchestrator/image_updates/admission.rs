//! Holds an update to the promise of `survive: node-loss`, like a user's write. A new image may lack a node's platform.

use quorate_state::{
    Actor, Envelope, Position, State,
    image_update::{in_phase, users},
    pb::{ImageUpdate, ImageUpdatePhase as Phase},
    promise,
};

use crate::{
    promises::{admission, cause},
    survival::Inputs,
};

/// A record that enters the phase `Deploying` as it is, or blocked if that would break a promise.
#[must_use]
pub fn admitted(view: &State, inputs: &Inputs, update: ImageUpdate) -> ImageUpdate {
    let job = users(view, &update).first().copied();
    let promising = job.filter(|job| view.with_stack_jobs(job).into_iter().any(promise::is_made_by));
    let Some(spec) = promising.and_then(|job| job.spec()) else { return update };
    let envelope = Envelope {
        proposed_at: view.now(),
        fence: None,
        actor: Actor::User("trial".into()),
        request: None,
        trace: None,
        audit: None,
        command: super::command(view, update.clone()),
    };
    let mut after = view.clone();
    let at = Position { index: view.applied().index.next(), ..view.applied() };
    if quorate_state::apply(&mut after, at, &envelope).outcome.is_err() {
        // The log rejects it in the same way.
        return update;
    }
    let judged = admission::judge(view, &after, inputs, &spec.namespace, &promise::subject(spec));
    let Some(gap) = judged.introduced.first() else { return update };
    in_phase(
        &update,
        Phase::Blocked,
        &format!("with it, {} would not survive {}", promise::subject(spec), cause(gap)),
    )
}
