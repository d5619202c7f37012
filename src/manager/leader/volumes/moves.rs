//! Carries out a move.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_orchestrator::volumes::moves::{self, Next};
use quorate_state::{
    State,
    pb::TransferStepKind as Step,
    volume::{self, VolumeTransfer, transfers},
};
use quorate_wire::{
    agent::{MirrorMode, MirrorOrder, PullPurpose},
    status::{ApiError, Reason},
};
use tracing::info;

use super::{
    duty::{Attempts, Duty, begin, engine_names},
    permits::Lane,
    standby::{Occasion, Update},
};
use crate::relay::{
    copies::{End, Progress},
    pull::{Upcoming, transfer_error},
};

/// After a pass that took no longer, the last one will be about as short.
const SHORT_PASS: Duration = Duration::from_secs(2);
/// A volume that is written as fast as it is copied never gets there. The last pass has no limit on its rate.
const MAX_PASSES: u32 = 4;

pub(super) async fn run(duty: &Duty, key: &str) {
    let mut attempts = Attempts::default();
    let mut passes = 0;
    // Whether the tasks may be stopped without another pass.
    let mut has_caught_up = false;
    while let Some(transfer) = duty.transfer(key) {
        let mut next = moves::next(&duty.view(), &transfer, duty.moment());
        if next == Next::Copy && passes > 0 {
            next = match moves::when_copied(&duty.view(), &transfer) {
                Next::Step(Step::Freeze, _) if !has_caught_up => Next::Copy,
                other => other,
            };
        }
        has_caught_up = false;
        match next {
            Next::Copy => match Box::pin(copy_live(duty, &transfer, passes == 0)).await {
                Ok(took) => {
                    passes += 1;
                    has_caught_up = took <= SHORT_PASS || passes >= MAX_PASSES;
                    attempts = Attempts::default();
                }
                Err(error) => attempts.failed(duty, &transfer, &error).await,
            },
            Next::Finish => {
                let finished = Box::pin(finish(duty, &transfer)).await;
                let next = finished.err().map(|error| moves::give_way(&transfer, error.message));
                match next {
                    Some(Next::Step(step, reason)) => duty.step(&transfer, step, &reason).await,
                    _ => duty.step(&transfer, Step::Switch, "").await,
                }
                passes = 0;
            }
            Next::Step(step, reason) => duty.step(&transfer, step, &reason).await,
            Next::Wait(reason) => duty.wait(&transfer, &reason).await,
        }
    }
}

/// Makes one pass while the tasks run, and returns how long it took.
async fn copy_live(duty: &Duty, transfer: &VolumeTransfer, is_first: bool) -> Result<Duration, ApiError> {
    let progress = Progress::default();
    let copy = async {
        begin(&progress, "waiting for other transfers");
        let lanes = [Lane::Moves(transfer.source_node.clone()), Lane::Moves(transfer.node.clone())];
        let _permit = duty.permits.acquire(lanes).await;
        if is_first {
            begin(&progress, "pulling images");
            Box::pin(prepare(duty, transfer, &progress)).await?;
        }
        begin(&progress, if is_first { "copying" } else { "copying the changes" });
        mirror(duty, transfer, MirrorMode::Live, transfer.limit_rate, &progress).await
    };
    duty.watch_transfer(transfer, &progress, copy.boxed()).await
}

/// Has the new node fetch what the tasks need, so that they neither wait for it nor stop in vain.
async fn prepare(duty: &Duty, transfer: &VolumeTransfer, progress: &Progress) -> Result<(), ApiError> {
    let (node, tasks) = {
        let view = duty.view();
        let mut tasks = transfers::group(&view, transfer).placed_tasks(&view);
        tasks.dedup_by_key(|task| (task.job, task.version));
        let upcoming = tasks.into_iter().filter_map(|task| {
            Some(Upcoming { spec: view.spec_of(task)?.clone(), version: task.version, slot: task.slot })
        });
        (volume::node(&view, &transfer.node).cloned(), upcoming.collect::<Vec<_>>())
    };
    let gone = || ApiError::new(Reason::NodeNotFound, format!("there is no node {}", transfer.node));
    let node = node.ok_or_else(gone)?;
    for task in &tasks {
        if let Some(failure) = duty.copies.pull(&node, task, PullPurpose::Run, progress).await?.pull_failure {
            return Err(transfer_error(&transfer.node, &failure));
        }
    }
    Ok(())
}

/// Copies the last changes. The tasks are stopped, so this waits neither for a permit nor for a silent node.
async fn finish(duty: &Duty, transfer: &VolumeTransfer) -> Result<Duration, ApiError> {
    let progress = Progress::default();
    begin(&progress, "copying the last changes");
    let nodes = [transfer.source_node.as_str(), transfer.node.as_str()];
    let is_suspected = |view: &State, name: &str| {
        let node = volume::node(view, name).zip(duty.copies.dispatcher.leading());
        node.is_some_and(|(node, leading)| leading.liveness.is_suspected(node.id))
    };
    let is_wanted = |view: &State| {
        !nodes.iter().any(|name| is_suspected(view, name))
            && moves::next(view, transfer, duty.moment()) == Next::Finish
    };
    let copy = mirror(duty, transfer, MirrorMode::Stopped, 0, &progress).boxed();
    duty.watch_transfer(transfer, &progress, duty.watch(&nodes, &is_wanted, copy).boxed()).await
}

async fn mirror(
    duty: &Duty,
    transfer: &VolumeTransfer,
    mode: MirrorMode,
    limit_rate: u64,
    progress: &Progress,
) -> Result<Duration, ApiError> {
    let began = duty.core().clock.monotonic();
    let borrowed = {
        let view = duty.view();
        let group = transfers::group(&view, transfer);
        let set = moves::borrowed(&view, transfer);
        set.map(|set| Update::new(&view, &transfer.namespace, &group, &set, Occasion::Handover))
    };
    match borrowed {
        // The copy stays consistent, and so can be promoted if the source is lost during the move.
        Some(update) => {
            let done = Box::pin(update.attempt(duty, limit_rate, progress)).await?;
            if mode == MirrorMode::Stopped && !done.unwritten {
                let text =
                    format!("a container on {} still has the volume mounted: stop it", transfer.source_node);
                return Err(ApiError::new(Reason::ResourceInUse, text));
            }
        }
        None => Box::pin(fill_incoming(duty, transfer, mode, limit_rate, progress)).await?,
    }
    let took = duty.core().clock.monotonic().since(began);
    let bytes = progress.borrow().copied_bytes;
    info!(
        namespace = transfer.namespace,
        transfer = transfer.id,
        ?mode,
        bytes,
        took_ms = took.as_millis() as u64,
        "copied and verified a pass"
    );
    Ok(took)
}

async fn fill_incoming(
    duty: &Duty,
    transfer: &VolumeTransfer,
    mode: MirrorMode,
    limit_rate: u64,
    progress: &Progress,
) -> Result<(), ApiError> {
    let VolumeTransfer { namespace, source_node, node, .. } = transfer;
    let order =
        |receive, volumes| MirrorOrder { receive, volumes, mode: mode.into(), ..MirrorOrder::default() };
    let view = duty.view();
    let copies = transfer.volumes.iter().map(|volume| volume.copy.as_str());
    let sender =
        End { node: source_node, order: order(false, engine_names(&view, namespace, transfer.names())?) };
    let receiver = End { node, order: order(true, engine_names(&view, namespace, copies)?) };
    drop(view);
    if duty.copies.mirror(sender, receiver, limit_rate, progress).await?.differs {
        return Err(differs(node));
    }
    Ok(())
}

/// Another pass repairs what something else has changed, so this is tried again.
pub(super) fn differs(node: &str) -> ApiError {
    let text =
        format!("the copy on {node} differs from what was sent: check that node's disk and file system");
    ApiError::new(Reason::WrongState, text)
}
