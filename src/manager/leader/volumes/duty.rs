//! What the copies of one term share: proposals, limits, and the watch over a running copy.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_base::{TaskGroup, TaskKind, sync::lock};
use quorate_model::Term;
use quorate_orchestrator::volumes::{
    Moment,
    backups::shares::Rotation,
    mirror::interrupted,
    orders::{Proposal, Runner},
    steps,
};
use quorate_state::{
    State,
    pb::{TransferStep, TransferStepKind, volume_operation::Action},
    volume::{self, VolumeTransfer},
};
use quorate_wire::{
    agent::CopyProgress,
    status::{ApiError, Reason},
};
use tokio::sync::{Notify, RwLock};
use tracing::{debug, warn};

use super::permits::Permits;
use crate::{
    agents::dispatcher::Dispatcher,
    core::Core,
    leader::{actor, clock::Tenure},
    relay::copies::{Copies, Progress},
};

/// How often a running copy looks whether it is still wanted.
const POLL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Duty {
    pub(super) copies: Copies,
    term: Term,
    tenure: Mutex<Tenure>,
    group: TaskGroup,
    pub(super) runner: Mutex<Runner>,
    /// Signals that a key of the runner is free again.
    pub(super) released: Notify,
    pub(super) permits: Permits,
    pub(super) shares: Mutex<Rotation>,
    repositories: Mutex<BTreeMap<String, Arc<RwLock<()>>>>,
    standby_copies: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl Duty {
    pub(super) fn new(core: &Core, dispatcher: &Dispatcher, term: Term, group: &TaskGroup) -> Self {
        Self {
            copies: Copies { core: core.clone(), dispatcher: dispatcher.clone() },
            term,
            tenure: Mutex::default(),
            group: group.clone(),
            runner: Mutex::default(),
            released: Notify::new(),
            permits: Permits::default(),
            shares: Mutex::default(),
            repositories: Mutex::default(),
            standby_copies: Mutex::default(),
        }
    }

    pub(super) fn core(&self) -> &Core {
        &self.copies.core
    }

    pub(super) fn view(&self) -> State {
        self.core().node.view()
    }

    pub(super) fn moment(&self) -> Moment {
        let clock = &self.core().clock;
        let mut tenure = lock(&self.tenure);
        let now = self.view().planning_time(clock.now());
        tenure.observe(now, clock.monotonic());
        Moment { now, takeover: tenure.since() }
    }

    pub(super) async fn sleep(&self, span: Duration) {
        self.core().clock.sleep(span).await;
    }

    /// Starts work, unless some with this key is still running.
    pub(super) fn spawn(
        self: &Arc<Self>,
        key: String,
        work: impl FnOnce(Arc<Self>) -> BoxFuture<'static, ()>,
    ) {
        let is_free = lock(&self.runner).take(&key);
        if is_free {
            self.launch(key, work);
        }
    }

    /// Starts work whose key has been taken for it.
    pub(super) fn launch(
        self: &Arc<Self>,
        key: String,
        work: impl FnOnce(Arc<Self>) -> BoxFuture<'static, ()>,
    ) {
        let duty = Arc::clone(self);
        let work = work(Arc::clone(self));
        // A panic restarts the duties, instead of leaving the key taken.
        self.group.spawn(TaskKind::critical("copy"), async move {
            work.await;
            lock(&duty.runner).release(&key);
            duty.released.notify_one();
            Ok::<(), Infallible>(())
        });
    }

    /// Returns whether the action was applied.
    pub(super) async fn propose(&self, action: Action) -> bool {
        let core = self.core();
        if let Action::Promote(promote) = &action {
            let view = self.view();
            let node = view.volume(&promote.namespace, &promote.name).and_then(|record| record.home());
            warn!(namespace = promote.namespace, volume = promote.name, node, "promoting the standby copy");
        }
        let result = Box::pin(core.proposer.submit_fenced(actor(&core.name), self.term, action.into())).await;
        result.inspect_err(|error| debug!(%error, "a step for volumes was not applied")).is_ok()
    }

    /// Returns the pause that is due afterwards.
    pub(super) async fn submit(&self, mut proposal: Proposal) -> Duration {
        let mut is_applied = true;
        for action in std::mem::take(&mut proposal.actions) {
            is_applied &= self.propose(action).await;
        }
        proposal.pause_after(is_applied)
    }

    /// Submits a proposal, and waits for its pause.
    pub(super) async fn carry_out(&self, proposal: Proposal) {
        let pause = self.submit(proposal).await;
        self.sleep(pause).await;
    }

    /// Proposes in the background.
    pub(super) fn propose_once(self: &Arc<Self>, key: String, action: Action) {
        self.spawn(key, |duty| async move { duty.carry_out(Proposal::of(action)).await }.boxed());
    }

    /// The transfer with this key, while it is active.
    pub(super) fn transfer(&self, key: &str) -> Option<VolumeTransfer> {
        self.view().get::<VolumeTransfer>(key).filter(|transfer| transfer.is_active()).cloned()
    }

    /// The lock of a repository. restic would refuse to prune beside a backup, and must not create one twice.
    pub(super) fn repository(&self, target: &str) -> Arc<RwLock<()>> {
        shared(&self.repositories, target.to_owned(), RwLock::default)
    }

    /// The lock of a standby copy, which its schedule, a move and a shutdown may all want to update.
    pub(super) fn standby_copy(&self, namespace: &str, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        shared(&self.standby_copies, format!("{namespace}/{name}"), tokio::sync::Mutex::default)
    }

    /// Runs a copy until it ends, is no longer wanted, or one of its nodes is down. Dropping it closes its relays.
    pub(super) async fn watch<T>(
        &self,
        nodes: &[&str],
        is_wanted: &(dyn Fn(&State) -> bool + Sync),
        copy: BoxFuture<'_, Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let obstacle = || {
            let view = self.view();
            let down = nodes.iter().find(|node| !volume::is_ready(&view, node));
            let down =
                down.map(|node| ApiError::new(Reason::AgentUnreachable, format!("node {node} went down")));
            down.or_else(|| (!is_wanted(&view)).then(interrupted))
        };
        let hindered = async {
            loop {
                match obstacle() {
                    Some(error) => return error,
                    None => self.sleep(POLL).await,
                }
            }
        };
        tokio::select! {
            biased;
            error = hindered => Err(error),
            result = copy => result,
        }
    }

    /// Like [`Self::watch`], for as long as a transfer stays in its phase. Records the progress in the transfer.
    pub(super) async fn watch_transfer<T>(
        &self,
        transfer: &VolumeTransfer,
        progress: &Progress,
        copy: BoxFuture<'_, Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let is_wanted = |view: &State| steps::in_same_phase(view, transfer).is_some();
        let nodes: Vec<&str> = [&transfer.source_node, &transfer.node]
            .into_iter()
            .map(String::as_str)
            .filter(|node| !node.is_empty())
            .collect();
        let report = async {
            let mut shown = CopyProgress::default();
            self.sleep(PROGRESS_INTERVAL / 4).await;
            loop {
                let now = progress.borrow().clone();
                if now != shown {
                    let CopyProgress { activity, copied_bytes, total_bytes } = now.clone();
                    let step = steps::step(transfer, TransferStepKind::Progress, &activity);
                    self.propose(Action::Step(TransferStep { copied_bytes, total_bytes, ..step })).await;
                    shown = now;
                }
                self.sleep(PROGRESS_INTERVAL).await;
            }
        };
        tokio::select! {
            result = self.watch(&nodes, &is_wanted, copy) => result,
            never = report => never,
        }
    }
}

/// Says what a copy does next.
pub(super) fn begin(progress: &Progress, activity: &str) {
    progress.send_replace(CopyProgress { activity: activity.to_owned(), ..CopyProgress::default() });
}

/// The value for a key. Those that nobody holds are dropped.
fn shared<K: Ord, T>(all: &Mutex<BTreeMap<K, Arc<T>>>, key: K, new: impl FnOnce() -> T) -> Arc<T> {
    let mut all = lock(all);
    all.retain(|_, value| Arc::strong_count(value) > 1);
    Arc::clone(all.entry(key).or_insert_with(|| Arc::new(new())))
}
