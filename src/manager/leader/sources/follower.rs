//! The task of one source: takes the planner's steps, with at most one poll and one run in progress.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_base::Mono;
use quorate_orchestrator::source::plan::{Planner, Step};
use quorate_state::{
    Resource as _,
    pb::{SourceBegin, SourceRecord},
    source::{Action, is_paused, running},
};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tracing::{debug, info};

use super::{
    Duty,
    orders::RunSecrets,
    poll::{self, Polled},
    run::{self, Ended},
};
use crate::core::proposer::WriteError;

/// The pause after a write whose outcome is unknown.
const RETRY: Duration = Duration::from_secs(1);
/// The pause after a write that a change of the source has overtaken.
const REPLAN: Duration = Duration::from_millis(50);

struct Follower {
    duty: Arc<Duty>,
    planner: Planner,
    started: Mono,
    changes: watch::Receiver<()>,
    poll: Option<BoxFuture<'static, Polled>>,
    /// With its ID. Dropping it closes the relay, and the node then abandons the work.
    run: Option<(u64, BoxFuture<'static, Ended>)>,
    /// A run passes it on to the one that supersedes it.
    slot: Option<OwnedSemaphorePermit>,
}

enum Event {
    Polled(Polled),
    Ended(Box<Ended>),
    Slot(Option<OwnedSemaphorePermit>),
    Woken,
}

/// Runs until the sender of `changes` is dropped.
pub(super) async fn follow(
    duty: Arc<Duty>,
    source: SourceRecord,
    changes: watch::Receiver<()>,
) -> Result<(), Infallible> {
    let key = source.key();
    let planner = Planner::new(&source, duty.core.clock.now());
    let started = duty.core.clock.monotonic();
    let mut follower = Follower { duty, planner, started, changes, poll: None, run: None, slot: None };
    while follower.changes.has_changed().is_ok() {
        follower.changes.mark_unchanged();
        match follower.duty.record(&key) {
            Some(source) => Box::pin(follower.step(&source)).await,
            // It may be added again before the supervisor has noticed.
            None => follower.changes.changed().await.unwrap_or_default(),
        }
    }
    Ok(())
}

/// The result of a future. Without one, it never returns.
async fn result_of<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

impl Follower {
    fn now(&self) -> Duration {
        self.duty.core.clock.monotonic().since(self.started)
    }

    async fn step(&mut self, source: &SourceRecord) {
        let recorded = running(source).map(|run| run.id);
        self.run = self.run.take().filter(|(id, _)| Some(*id) == recorded);
        if is_paused(source) {
            self.poll = None;
        }
        let now = self.now();
        let step = self.planner.step(source, self.run.as_ref().map(|(id, _)| *id), now);
        let step = step.unless_futile(&self.duty.core.node.view(), source);
        match step {
            Step::Poll(kind) => {
                let view = self.duty.core.node.view();
                let nodes = self
                    .planner
                    .nodes(&view, source)
                    .iter()
                    .map(|node| (node.id, node.name.clone()))
                    .collect();
                self.poll = Some(Box::pin(poll::resolve(self.duty.clone(), source.clone(), nodes, kind)));
            }
            Step::Report(problem) => {
                self.write(source, Action::Problem(problem)).await;
            }
            Step::End(end) => {
                self.write(source, Action::End(end)).await;
            }
            Step::Begin(begin) if self.slot.is_some() => Box::pin(self.begin(source, begin)).await,
            Step::Begin(_) => Box::pin(self.wait(source, None, true)).await,
            Step::Wait(limit) => {
                if self.run.is_none() {
                    self.slot = None;
                }
                Box::pin(self.wait(source, limit, false)).await;
            }
        }
    }

    async fn wait(&mut self, source: &SourceRecord, limit: Option<Duration>, needs_slot: bool) {
        let duty = self.duty.clone();
        let slot = needs_slot.then(|| duty.run_slots(source).acquire_owned());
        let event = tokio::select! {
            biased;
            ended = result_of(self.run.as_mut().map(|(_, run)| run)) => Event::Ended(Box::new(ended)),
            polled = result_of(self.poll.as_mut()) => Event::Polled(polled),
            slot = result_of(slot) => Event::Slot(slot.ok()),
            _ = self.changes.changed() => Event::Woken,
            () = result_of(limit.map(|limit| duty.core.clock.sleep(limit))) => Event::Woken,
        };
        match event {
            Event::Polled(Polled { result, failed_nodes }) => {
                self.poll = None;
                failed_nodes.into_iter().for_each(|node| self.planner.avoid(node));
                let now = self.now();
                self.planner.polled(source, result, now);
            }
            Event::Ended(ended) => {
                let Ended { end, failed_node } = *ended;
                self.run = None;
                self.planner.run_ended(end.state());
                if let Some(node) = failed_node {
                    self.planner.avoid(node);
                }
                info!(
                    source = source.key(),
                    state = end.state().as_str_name(),
                    "a run of a source has ended"
                );
                // Only this task knows the outcome. Were it lost, a failed commit would be tried again.
                while !self.write(source, Action::End(end.clone())).await {}
            }
            Event::Slot(slot) => self.slot = slot,
            Event::Woken => {}
        }
    }

    async fn begin(&mut self, source: &SourceRecord, begin: SourceBegin) {
        let duty = self.duty.clone();
        let secrets = match RunSecrets::new(&duty.core, source).await {
            Ok(secrets) => secrets,
            Err(error) => {
                let now = self.now();
                self.planner.polled(source, Err(error.message), now);
                return;
            }
        };
        let number = begin.number;
        self.write(source, Action::Begin(secrets.with_token(begin))).await;
        // The record says whether the run has begun, and has the fallback that the state machine chose for it.
        if let Some(current) = duty.record(&source.key())
            && let Some(run) = running(&current).filter(|run| run.number == number).cloned()
        {
            info!(source = source.key(), commit = run.commit, node = run.node, "deploying a commit");
            let order = secrets.into_order(&duty.core, &current, &run);
            let id = run.id;
            let followed: BoxFuture<'static, Ended> = Box::pin(run::follow(duty, current, run, order));
            self.run = Some((id, followed));
        }
    }

    /// Returns whether the state machine has responded. It pauses after any failure, so that no retry spins.
    async fn write(&mut self, source: &SourceRecord, action: Action) -> bool {
        let Err(error) = self.duty.write(source, action).await else { return true };
        debug!(source = source.key(), %error, "a step of a source was not recorded");
        let is_final = matches!(error, WriteError::Rejected(_));
        self.duty.core.clock.sleep(if is_final { REPLAN } else { RETRY }).await;
        is_final
    }
}
