//! Decides when the tags of services with `imageUpdates` are looked up, and what follows when one has moved.
//!
//! The progress of an update is in the replicated state. When a tag was last checked is not, so that a check that finds
//! nothing writes nothing: see [`Checks`].

mod admission;
mod checks;
mod findings;
mod progress;
mod watch;
pub(crate) mod wording;

use quorate_state::{
    Command, State,
    pb::{ImageUpdate, ImageUpdateStep, image_update_operation::Action},
};

pub use self::{
    admission::admitted,
    checks::{Checks, Lookup},
    findings::Found,
    progress::{abandoned, steps},
    watch::has_work,
};

/// The command that stores a record which was planned on `view`.
#[must_use]
pub fn command(view: &State, update: ImageUpdate) -> Command {
    Action::Step(ImageUpdateStep { update: Some(Box::new(update)), seen: view.applied().index.0 }).into()
}
