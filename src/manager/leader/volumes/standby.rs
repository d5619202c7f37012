//! Keeps standby copies up to date.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_model::{Feature, recorded::errors::Phrase};
use quorate_model::{
    options::StandbyOptions,
    protection::{max_pause, standby_interval},
};
use quorate_orchestrator::volumes::{
    first_name,
    standby::{self, Next, confirmations},
};
use quorate_state::{
    State,
    pb::{StandbyReport, VolumeRecord, volume_operation::Action},
    volume::{
        CopyRole,
        groups::Group,
        policies,
        standby::{Set, emptied::is_emptied, shutdown},
        transfers::clip,
    },
};
use quorate_wire::{
    agent::{CopyResult, MirrorMode, MirrorOrder, NodeVolume, PauseOrder},
    status::{ApiError, Reason},
};
use tracing::warn;

use super::{
    moves::differs,
    {duty::Duty, permits::Lane},
};
use crate::relay::copies::{End, Progress, failed_node};

const RETRY: Duration = Duration::from_secs(2);
/// An update that fails after its pause would otherwise keep the tasks paused for much of the time.
const PAUSES_BETWEEN_FAILURES: u32 = 20;
/// Bounds a log entry.
const MAX_WARNINGS: usize = 16;

/// Who waits for an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// Nobody. It waits for a permit, and gives way to the last update of a move or a shutdown.
    Schedule,
    /// A move, or a machine that is shutting down.
    Handover,
}

/// One update of a set of copies.
pub(super) struct Update {
    occasion: Occasion,
    namespace: String,
    source_node: String,
    node: String,
    /// Each volume with its copy.
    pairs: Vec<(NodeVolume, NodeVolume)>,
    is_complete: bool,
    /// The shutdown for which the source had stopped its tasks before the update began, or 0.
    shutdown_revision: u64,
    pause: PauseOrder,
    options: StandbyOptions,
}

pub(super) fn plan(duty: &Arc<Duty>, view: &State, namespace: &str, group: &Group<'_>) {
    let name = first_name(group);
    let at = duty.moment();
    let last_confirmed = |witness, home| {
        let now = (duty.core().clock.monotonic(), at.now);
        duty.copies.dispatcher.heartbeats().last_confirmed(witness, home, view.settings().node_lease, now)
    };
    let pending = confirmations::pending(view, namespace, group, last_confirmed);
    match pending.unwrap_or_else(|| standby::next(view, namespace, group, at)) {
        Next::Rest | Next::Blocked(_) => {}
        Next::Propose(action) => {
            if matches!(*action, Action::Promote(_)) {
                warn!(namespace, volume = name, node = group.node(), "promoting the standby copy");
            }
            duty.propose_once(format!("standby {namespace}/{name}"), *action);
        }
        Next::Update(set) => {
            let is_last = shutdown::progress(view, group, &set).is_some();
            let occasion = if is_last { Occasion::Handover } else { Occasion::Schedule };
            // The pause after a failed update holds up neither the last update nor the copy's replacement.
            duty.spawn(format!("update {namespace}/{} {occasion:?}", set.names().join(" ")), |duty| {
                let update = Update::new(view, namespace, group, &set, occasion);
                async move { update.run(&duty).await }.boxed()
            });
        }
    }
}

/// How the containers of a group are paused.
pub(super) fn pause(view: &State, group: &Group<'_>, limit: &str) -> PauseOrder {
    let task_ids = group.placed_tasks(view).iter().map(|task| task.id.0).collect();
    PauseOrder { limit_ms: max_pause(limit).as_millis() as u64, task_ids, ..PauseOrder::default() }
}

fn shutdown_revision(view: &State, node: &str) -> u64 {
    shutdown::of_node(view, node).map_or(0, |shutdown| shutdown.revision)
}

impl Update {
    pub(super) fn new(
        view: &State,
        namespace: &str,
        group: &Group<'_>,
        set: &Set<'_>,
        occasion: Occasion,
    ) -> Self {
        let options = policies::standby(view, namespace, group);
        let source_node = group.node().unwrap_or_default();
        // Once the state knows that a volume was emptied, it holds the copies from before. Below version 4 it never does.
        let may_be_empty = |record: &&VolumeRecord| is_emptied(record) || !view.has(Feature::DataLoss);
        let allow_emptied = group
            .volumes
            .iter()
            .copied()
            .filter(may_be_empty)
            .map(|record| record.spec().engine_name())
            .collect();
        let volumes = group.volumes.iter().map(|record| record.spec());
        Self {
            occasion,
            namespace: namespace.to_owned(),
            source_node: source_node.to_owned(),
            node: set.node().to_owned(),
            pairs: volumes
                .filter_map(|volume| Some((volume.clone(), set.copy_of(&volume.name)?.spec().clone())))
                .collect(),
            is_complete: set.copied_ms().is_some(),
            shutdown_revision: shutdown_revision(view, source_node),
            pause: PauseOrder { allow_emptied, ..pause(view, group, &options.max_pause) },
            options,
        }
    }

    /// False once a volume has moved or been replaced, a copy has been promoted, held or deleted, or a later update must
    /// take over.
    fn is_wanted(&self, view: &State) -> bool {
        let is_unchanged = |(volume, copy): &(NodeVolume, NodeVolume)| {
            let is_source = |now: &VolumeRecord| {
                now.spec().id == volume.id && (!now.frozen || self.occasion == Occasion::Handover)
            };
            let is_target =
                |now: &VolumeRecord| now.spec().role() == Some(CopyRole::Standby) && now.emptied_ms == 0;
            view.volume(&self.namespace, &volume.name).is_some_and(is_source)
                && view.volume(&self.namespace, &copy.name).is_some_and(is_target)
        };
        self.pairs.iter().all(is_unchanged)
            && shutdown_revision(view, &self.source_node) == self.shutdown_revision
    }

    async fn run(self, duty: &Duty) {
        let is_scheduled = self.occasion == Occasion::Schedule;
        let limit_rate = if is_scheduled { self.options.limit_rate } else { 0 };
        let Err(error) = Box::pin(self.attempt(duty, limit_rate, &Progress::default())).await else { return };
        if !self.is_wanted(&duty.view()) {
            return;
        }
        warn!(
            namespace = self.namespace,
            node = self.node,
            error = error.message,
            "cannot update a standby copy"
        );
        let interval = standby_interval(&self.options).unwrap_or_default();
        let has_paused =
            error.reason == Reason::TransferFailed && Phrase::PauseTooShort.is_in(&error.message);
        let delay = match error.reason {
            _ if !is_scheduled => RETRY,
            Reason::AgentUnreachable => RETRY,
            _ if has_paused => interval.max(max_pause(&self.options.max_pause) * PAUSES_BETWEEN_FAILURES),
            _ => interval.min(Duration::from_secs(60)),
        };
        duty.sleep(delay).await;
    }

    /// Updates the copies, and records the outcome.
    pub(super) async fn attempt(
        &self,
        duty: &Duty,
        limit_rate: u64,
        progress: &Progress,
    ) -> Result<CopyResult, ApiError> {
        let first_copy = self.pairs.first().map_or("", |(_, copy)| &copy.name);
        let turn = duty.standby_copy(&self.namespace, first_copy);
        // It covers the report too, so that reports are recorded in the order of their updates.
        let _turn = turn.lock().await;
        let nodes = [self.source_node.as_str(), self.node.as_str()];
        let clock = &duty.core().clock;
        let began = clock.monotonic();
        let copy = self.mirror(duty, limit_rate, progress).boxed();
        let result = duty.watch(&nodes, &|view| self.is_wanted(view), copy).await;
        if !self.is_wanted(&duty.view()) {
            return Err(ApiError::new(Reason::AgentUnreachable, "the copy was interrupted"));
        }
        let mut report = self.report(&result, duty.moment().now.as_millis());
        if self.is_complete {
            report.update_ms = clock.monotonic().since(began).as_millis() as u64;
        }
        duty.propose(Action::StandbyReport(report)).await;
        result.and_then(|done| if done.differs { Err(differs(&self.node)) } else { Ok(done) })
    }

    async fn mirror(
        &self,
        duty: &Duty,
        limit_rate: u64,
        progress: &Progress,
    ) -> Result<CopyResult, ApiError> {
        let order = |receive, volumes| MirrorOrder {
            receive,
            volumes,
            mode: MirrorMode::Paused.into(),
            pause: Some(self.pause.clone()),
            atomic: self.is_complete,
        };
        let (volumes, copies) =
            self.pairs.iter().map(|(volume, copy)| (volume.engine_name(), copy.engine_name())).unzip();
        let sender = End { node: &self.source_node, order: order(false, volumes) };
        let receiver = End { node: &self.node, order: order(true, copies) };
        let lanes = [Lane::Standby(self.source_node.clone()), Lane::Standby(self.node.clone())];
        let _permit = match self.occasion {
            Occasion::Schedule => Some(duty.permits.acquire(lanes).await),
            Occasion::Handover => None,
        };
        duty.copies.mirror(sender, receiver, limit_rate, progress).await
    }

    fn report(&self, result: &Result<CopyResult, ApiError>, now_ms: u64) -> StandbyReport {
        let blank = StandbyReport {
            namespace: self.namespace.clone(),
            copies: self.pairs.iter().map(|(_, copy)| copy.name.clone()).collect(),
            shutdown_revision: self.shutdown_revision,
            ..StandbyReport::default()
        };
        match result {
            Ok(done) if done.differs => StandbyReport {
                copied_ms: Some(0),
                error: differs(&self.node).message,
                is_receiver_error: true,
                ..blank
            },
            Ok(done) => StandbyReport {
                copied_ms: Some(now_ms.saturating_sub(done.age_ms).max(1)),
                pause_ms: done.pause_ms,
                unwritten: done.unwritten,
                warnings: done.warnings.iter().take(MAX_WARNINGS).map(|text| clip(text)).collect(),
                ..blank
            },
            Err(error) => StandbyReport {
                // The receiver says so if it has changed the copy, and cannot complete that.
                copied_ms: (error.reason == Reason::ArchiveInvalid).then_some(0),
                error: clip(&error.message),
                is_receiver_error: failed_node(error) == Some(self.node.as_str()),
                ..blank
            },
        }
    }
}
