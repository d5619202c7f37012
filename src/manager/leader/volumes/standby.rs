//! Keeps standby copies up to date.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_model::{
    options::StandbyOptions,
    protection::{max_pause, standby_interval},
};
use quorate_orchestrator::volumes::{
    first_name,
    standby::{self, Next},
};
use quorate_state::{
    State,
    pb::{StandbyReport, volume_operation::Action},
    volume::{CopyRole, groups::Group, standby::Set, transfers::clip},
};
use quorate_wire::{
    agent::{MirrorMode, MirrorOrder, NodeVolume, PauseOrder},
    status::Reason,
};
use tracing::warn;

use super::{
    moves::differs,
    {duty::Duty, permits::Lane},
};
use crate::relay::copies::{End, Progress};

const RETRY: Duration = Duration::from_secs(2);
/// An update that fails after its pause would otherwise keep the tasks paused for much of the time.
const PAUSES_BETWEEN_FAILURES: u32 = 20;

/// One update of a set of copies.
struct Update {
    namespace: String,
    source_node: String,
    node: String,
    /// Each volume with its copy.
    pairs: Vec<(NodeVolume, NodeVolume)>,
    is_complete: bool,
    pause: PauseOrder,
    options: StandbyOptions,
}

pub(super) fn plan(duty: &Arc<Duty>, view: &State, namespace: &str, group: &Group<'_>) {
    let name = first_name(group);
    match standby::next(view, namespace, group, duty.moment()) {
        Next::Rest | Next::Blocked(_) => {}
        Next::Propose(action) => {
            if matches!(*action, Action::Promote(_)) {
                warn!(
                    namespace,
                    volume = name,
                    node = group.node(),
                    "promoting the standby copy, because the node is down"
                );
            }
            duty.propose_once(format!("standby {namespace}/{name}"), *action);
        }
        Next::Update(set, options) => duty.spawn(format!("update {namespace}/{name}"), |duty| {
            let update = Update::new(view, namespace, group, &set, options);
            async move { update.run(&duty).await }.boxed()
        }),
    }
}

/// How the containers of a group are paused.
pub(super) fn pause(view: &State, group: &Group<'_>, limit: &str) -> PauseOrder {
    let task_ids = group.placed_tasks(view).iter().map(|task| task.id.0).collect();
    PauseOrder { limit_ms: max_pause(limit).as_millis() as u64, task_ids }
}

impl Update {
    fn new(view: &State, namespace: &str, group: &Group<'_>, set: &Set<'_>, options: StandbyOptions) -> Self {
        let volumes = group.volumes.iter().map(|record| record.spec());
        Self {
            namespace: namespace.to_owned(),
            source_node: group.node().unwrap_or_default().to_owned(),
            node: set.node().to_owned(),
            pairs: volumes
                .filter_map(|volume| Some((volume.clone(), set.copy_of(&volume.name)?.spec().clone())))
                .collect(),
            is_complete: set.copied_ms().is_some(),
            pause: pause(view, group, &options.max_pause),
            options,
        }
    }

    /// False once a volume has moved or been replaced, or a copy has been promoted or deleted.
    fn is_wanted(&self, view: &State) -> bool {
        self.pairs.iter().all(|(volume, copy)| {
            let stored = |name| view.volume(&self.namespace, name).map(|record| record.spec());
            stored(&volume.name).is_some_and(|now| now.id == volume.id)
                && stored(&copy.name).is_some_and(|now| now.role() == Some(CopyRole::Standby))
        })
    }

    async fn run(self, duty: &Duty) {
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
        let nodes = [sender.node, receiver.node];
        let copy = async {
            let lanes = [Lane::Standby(self.source_node.clone()), Lane::Standby(self.node.clone())];
            let _permit = duty.permits.acquire(lanes).await;
            duty.copies.mirror(sender, receiver, self.options.limit_rate, &Progress::default()).await
        };
        let result = duty.watch(&nodes, &|view| self.is_wanted(view), copy.boxed()).await;
        if !self.is_wanted(&duty.view()) {
            return;
        }

        let now = duty.moment().now;
        let (copied_ms, error) = match result {
            Ok(done) if done.differs => (Some(0), Some(differs(&self.node))),
            Ok(done) => (Some(now.as_millis().saturating_sub(done.age_ms).max(1)), None),
            // The receiver says so if it has changed the copy, and cannot complete that.
            Err(error) if error.reason == Reason::ArchiveInvalid => (Some(0), Some(error)),
            Err(error) => (None, Some(error)),
        };
        let report = StandbyReport {
            namespace: self.namespace.clone(),
            copies: self.pairs.iter().map(|(_, copy)| copy.name.clone()).collect(),
            copied_ms,
            error: error.as_ref().map(|error| clip(&error.message)).unwrap_or_default(),
        };
        duty.propose(Action::StandbyReport(report)).await;
        let Some(error) = error else { return };
        warn!(
            namespace = self.namespace,
            node = self.node,
            error = error.message,
            "cannot update a standby copy"
        );
        let interval = standby_interval(&self.options).unwrap_or_default();
        let has_paused = error.reason == Reason::TransferFailed && error.message.contains("maxPause");
        let delay = match error.reason {
            Reason::AgentUnreachable => RETRY,
            _ if has_paused => interval.max(max_pause(&self.options.max_pause) * PAUSES_BETWEEN_FAILURES),
            _ => interval.min(Duration::from_secs(60)),
        };
        duty.sleep(delay).await;
    }
}
