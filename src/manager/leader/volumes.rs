//! The leader's duty: carries out moves, restores, backups and the updates of standby copies.
//!
//! `quorate_orchestrator::volumes` decides, from the replicated state. A new leader starts the interrupted copies again, and
//! they continue with what their nodes already have.

mod backups;
mod cluster_state;
mod duty;
mod executor;
mod permits;

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_base::{TaskGroup, TaskKind, sync::lock};
use quorate_model::{NodeId, Term};
use quorate_orchestrator::volumes::{
    Moment, protected,
    standby::{confirmations::LastConfirmed, lag::PLAN_INTERVAL},
};
use quorate_state::{
    Resource as _, State,
    pb::VolumeRecord,
    volume::{VolumePolicy, VolumeTransfer, VolumeTransferKind},
};

use self::duty::Duty;
use crate::{agents::dispatcher::Dispatcher, core::Core};

/// The shortest time between two looks for new transfers, however busy the log is.
const TRANSFER_PAUSE: Duration = Duration::from_millis(20);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, dispatcher: &Dispatcher, term: Term, group: &TaskGroup) {
    group.spawn(TaskKind::critical("volumes"), run(Arc::new(Duty::new(core, dispatcher, term, group))));
}

async fn run(duty: Arc<Duty>) -> Result<(), Infallible> {
    let mut applied = duty.core().node.applied();
    loop {
        applied.mark_unchanged();
        let has_volumes = |view: State| view.count::<VolumeRecord>() + view.count::<VolumePolicy>() > 0;
        if !has_volumes(duty.view()) && applied.changed().await.is_err() {
            return Ok(());
        }
        let follow_log = async {
            loop {
                resume_transfers(&duty);
                duty.sleep(TRANSFER_PAUSE).await;
                tokio::select! {
                    biased;
                    changed = applied.changed() => if changed.is_err() { return },
                    () = duty.released.notified() => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = follow_log => return Ok(()),
            () = duty.sleep(PLAN_INTERVAL) => {}
        }
        plan(&duty, &duty.view());
    }
}

fn resume_transfers(duty: &Arc<Duty>) {
    // The view is taken with the lock, so that it has the effects of every order whose key is free.
    let at = duty.moment();
    let orders = {
        let mut runner = lock(&duty.runner);
        let view = duty.view();
        let mut orders = runner.plan_moves(&view, at);
        orders.extend(
            runner.plan_failovers(&view, at, &|witness, home| last_confirmed(duty, &view, at, witness, home)),
        );
        orders
    };
    orders.into_iter().for_each(|order| executor::start(duty, order));
    for transfer in duty.view().list::<VolumeTransfer>("").filter(|transfer| transfer.is_active()) {
        let key = transfer.key();
        let name = format!("transfer {key}");
        match transfer.kind() {
            VolumeTransferKind::Move => {}
            VolumeTransferKind::Restore => {
                duty.spawn(name, |duty| async move { Box::pin(backups::restore(&duty, &key)).await }.boxed());
            }
            _ => duty.spawn(name, |duty| async move { Box::pin(backups::run(&duty, &key)).await }.boxed()),
        }
    }
}

fn last_confirmed(duty: &Duty, view: &State, at: Moment, witness: NodeId, home: NodeId) -> LastConfirmed {
    let now = (duty.core().clock.monotonic(), at.now);
    duty.copies.dispatcher.heartbeats().last_confirmed(witness, home, view.settings().node_lease, now)
}

/// Starts whatever is due.
fn plan(duty: &Arc<Duty>, view: &State) {
    let at = duty.moment();
    let confirmed = |witness, home| last_confirmed(duty, view, at, witness, home);
    let orders = lock(&duty.runner).plan_copies(view, at, &confirmed);
    orders.into_iter().for_each(|order| executor::start(duty, order));
    let mut running = backups::running(view);
    for (namespace, group) in protected(view) {
        backups::plan(duty, view, namespace, &group, &mut running);
    }
    for policy in view.list::<VolumePolicy>("").filter(|policy| policy.cluster_state) {
        cluster_state::plan(duty, policy);
    }
}
