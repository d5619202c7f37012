//! Carries out the orders about standby copies and moves, by relays to the agents.

use std::sync::Arc;

use futures::FutureExt as _;
use quorate_base::sync::lock;
use quorate_orchestrator::volumes::{
    mirror::{Ending, Mirror},
    moves::passes::Pass,
    orders::{Order, Work},
    standby::update::Occasion,
};
use quorate_state::{
    State,
    volume::{self, VolumeTransfer, transfers},
};
use quorate_wire::{
    agent::PullPurpose,
    status::{ApiError, Reason},
};
use tokio::sync::OwnedMutexGuard;
use tracing::{info, warn};

use super::{
    duty::{Duty, begin},
    permits::Lane,
};
use crate::relay::{
    copies::Progress,
    pull::{Upcoming, transfer_error},
};

/// The lock of a standby copy. It covers the report too, so that reports are recorded in the order of their updates.
type Turn = Option<OwnedMutexGuard<()>>;

pub(super) fn start(duty: &Arc<Duty>, Order { key, work }: Order) {
    duty.launch(key, |duty| {
        async move {
            match work {
                Work::Propose(proposal) => duty.carry_out(proposal).await,
                Work::Mirror(mirror) => Box::pin(run(&duty, &mirror)).await,
            }
        }
        .boxed()
    });
}

async fn run(duty: &Duty, mirror: &Mirror) {
    let progress = Progress::default();
    let copied = match &mirror.pass {
        Some(pass) => Box::pin(copy_for_move(duty, mirror, pass, &progress)).await,
        None => Ok(Box::pin(copy(duty, mirror, &progress)).await),
    };
    let (ending, turn) = copied.unwrap_or_else(|error| (Ending::Abandoned(error), None));
    log(duty, mirror, &ending, progress.borrow().copied_bytes);
    let at = duty.moment();
    let proposal = lock(&duty.runner).conclude(&duty.view(), at, mirror, ending);
    let pause = duty.submit(proposal).await;
    drop(turn);
    duty.sleep(pause).await;
}

async fn copy(duty: &Duty, mirror: &Mirror, progress: &Progress) -> (Ending, Turn) {
    let update = mirror.update.as_ref();
    let turn = match update {
        Some(update) => Some(duty.standby_copy(&update.namespace, update.first_copy()).lock_owned().await),
        None => None,
    };
    let clock = &duty.core().clock;
    let began = clock.monotonic();
    let work = async {
        let _permit = match update.map(|update| update.occasion) {
            Some(Occasion::Schedule) => {
                Some(duty.permits.acquire(Lane::of_standby(mirror.nodes(), mirror.is_first_copy())).await)
            }
            Some(Occasion::Handover) | None => None,
        };
        duty.copies.mirror(mirror, progress).await
    };
    let is_wanted = |view: &State| update.is_none_or(|update| update.is_wanted(view));
    let result = duty.watch(&mirror.nodes(), &is_wanted, work.boxed()).await;
    (Ending::Ran(result, clock.monotonic().since(began)), turn)
}

async fn copy_for_move(
    duty: &Duty,
    mirror: &Mirror,
    pass: &Pass,
    progress: &Progress,
) -> Result<(Ending, Turn), ApiError> {
    let work = async {
        if pass.is_last() {
            begin(progress, "copying the last changes");
            return Ok(copy(duty, mirror, progress).await);
        }
        begin(progress, "waiting for other transfers");
        let _permit = duty.permits.acquire(mirror.nodes().map(|node| Lane::Moves(node.to_owned()))).await;
        if pass.is_first {
            begin(progress, "pulling images");
            Box::pin(prepare(duty, &pass.transfer, progress)).await?;
        }
        begin(progress, if pass.is_first { "copying" } else { "copying the changes" });
        Ok(copy(duty, mirror, progress).await)
    };
    let is_suspected = |view: &State, name: &str| {
        let node = volume::node(view, name).zip(duty.copies.dispatcher.leading());
        node.is_some_and(|(node, leading)| leading.liveness.is_suspected(node.id))
    };
    let is_wanted = |view: &State| {
        let waits_for_silent_node =
            pass.is_last() && mirror.nodes().iter().any(|name| is_suspected(view, name));
        !waits_for_silent_node && pass.is_wanted(view, duty.moment())
    };
    duty.watch_transfer(&pass.transfer, progress, duty.watch(&[], &is_wanted, work.boxed()).boxed()).await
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

fn log(duty: &Duty, mirror: &Mirror, ending: &Ending, bytes: u64) {
    match (ending, &mirror.pass, &mirror.update) {
        (Ending::Ran(Ok(done), took), Some(pass), _) if !done.differs => info!(
            namespace = pass.transfer.namespace,
            transfer = pass.transfer.id,
            mode = if pass.is_last() { "Stopped" } else { "Live" },
            bytes,
            took_ms = took.as_millis() as u64,
            "copied and verified a pass"
        ),
        (Ending::Ran(Err(error), _), None, Some(update)) if update.is_wanted(&duty.view()) => warn!(
            namespace = update.namespace,
            node = mirror.receiver.node,
            error = error.message,
            "cannot update a standby copy"
        ),
        _ => {}
    }
}
