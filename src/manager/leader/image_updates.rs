//! The leader's duty: has nodes look up the tags that services follow, and advances their updates.
//!
//! `quorate_orchestrator::image_updates` decides.

use std::{convert::Infallible, time::Duration};

use quorate_base::{TaskGroup, TaskKind, time::Timestamp};
use quorate_model::{JobSpec, Term};
use quorate_orchestrator::image_updates::{self, Checks, Found};
use quorate_state::{
    Command, Resource as _, State,
    pb::{ImageUpdate, ImageUpdatePhase},
};
use tracing::{debug, info};

use crate::{
    agents::dispatcher::Dispatcher,
    core::{Core, routing::Router},
    relay::Relays,
};

/// The pause between two passes, each of which makes at most one lookup.
const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, dispatcher: &Dispatcher, term: Term, group: &TaskGroup) {
    let relays = Relays::new(core.clone(), Router::new(core.clone()), dispatcher.clone(), group.clone());
    let duty = Duty { core: core.clone(), relays, term };
    group.spawn(TaskKind::critical("image updates"), duty.run());
}

struct Duty {
    core: Core,
    relays: Relays,
    term: Term,
}

impl Duty {
    async fn run(self) -> Result<(), Infallible> {
        let mut applied = self.core.node.applied();
        let mut checks = Checks::default();
        loop {
            self.core.tick(INTERVAL).await;
            if image_updates::has_work(&self.core.node.view()) {
                Box::pin(self.advance()).await;
                Box::pin(self.check(&mut checks)).await;
            } else {
                let _stopping = applied.changed().await;
            }
        }
    }

    fn now(&self, view: &State) -> Timestamp {
        view.planning_time(self.core.clock.now())
    }

    /// Whatever fails here is planned again in the next pass.
    async fn advance(&self) {
        let view = self.core.node.view();
        for command in image_updates::abandoned(&view) {
            self.propose(command).await;
        }
        for update in image_updates::steps(&view, self.now(&view)) {
            if let Some(update) = self.admitted(&view, update).await {
                self.store(&view, update).await;
            }
        }
    }

    /// `None` if the manager has no capacity for the forecast now.
    async fn admitted(&self, view: &State, update: ImageUpdate) -> Option<ImageUpdate> {
        if update.phase() != ImageUpdatePhase::Deploying {
            return Some(update);
        }
        let inputs = self.core.survival_inputs(view);
        let work = move |view: &State| image_updates::admitted(view, &inputs, update);
        self.core.plans.compute(view, None, work).await.ok()
    }

    async fn check(&self, checks: &mut Checks) {
        let view = self.core.node.view();
        let Some(lookup) = checks.due(&view, self.now(&view)) else { return };
        let result = Box::pin(self.look_up(&view, lookup.spec.clone())).await;
        // The view from before the lookup has the result rejected if a user has pulled a newer image meanwhile.
        for update in checks.finish(&view, &lookup, &result, self.now(&view)) {
            let key = update.key();
            if !self.store(&view, update).await {
                checks.repeat(&key);
            }
        }
    }

    async fn look_up(&self, view: &State, mut spec: JobSpec) -> Result<Found, String> {
        let lookups = Box::pin(self.relays.pin(view, &mut spec)).await;
        let container = spec.containers.into_values().next().unwrap_or_default();
        let Some(digest) = container.digest.clone() else {
            let image = container.image.as_deref().unwrap_or_default();
            let error = lookups.error(image).unwrap_or("no node could be asked");
            info!(image, error, "cannot check an image for updates");
            return Err(error.to_owned());
        };
        Ok(Found { digest, platforms: lookups.platforms.into_iter().flat_map(|one| one.platforms).collect() })
    }

    async fn store(&self, view: &State, update: ImageUpdate) -> bool {
        self.propose(image_updates::command(view, update)).await
    }

    /// Returns whether the command was applied.
    async fn propose(&self, command: Command) -> bool {
        let actor = super::actor(&self.core.name);
        let result = Box::pin(self.core.proposer.submit_fenced(actor, self.term, command)).await;
        result.inspect_err(|error| debug!(%error, "an image update was not recorded")).is_ok()
    }
}
