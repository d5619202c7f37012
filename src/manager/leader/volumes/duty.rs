//! What the copies of one term share: proposals, limits, and the watch over a running copy.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_base::{TaskGroup, TaskKind, sync::lock};
use quorate_model::Term;
use quorate_orchestrator::volumes::{Moment, backups::shares::Rotation};
use quorate_state::{
    State,
    pb::{SavedBackup, TransferStep, TransferStepKind, volume_operation::Action},
    volume::{self, VolumeTransfer, transfers::clip},
};
use quorate_wire::{
    agent::CopyProgress,
    status::{ApiError, Reason},
};
use tokio::sync::RwLock;
use tracing::debug;

use super::permits::Permits;
use crate::{
    agents::dispatcher::Dispatcher,
    core::Core,
    leader::{actor, clock::Tenure},
    relay::copies::{Copies, Progress},
};

/// How often a waiting transfer looks at the state. The tasks of a move may be waiting too.
const POLL: Duration = Duration::from_millis(50);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a proposal was refused. Each refusal is an entry in the log.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Duty {
    pub(super) copies: Copies,
    term: Term,
    tenure: Mutex<Tenure>,
    group: TaskGroup,
    running: Mutex<BTreeSet<String>>,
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
            running: Mutex::default(),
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
        if !lock(&self.running).insert(key.clone()) {
            return;
        }
        let duty = Arc::clone(self);
        let work = work(Arc::clone(self));
        // A panic restarts the duties, instead of leaving the key taken.
        self.group.spawn(TaskKind::critical("copy"), async move {
            work.await;
            lock(&duty.running).remove(&key);
            Ok::<(), Infallible>(())
        });
    }

    /// Returns whether the action was applied.
    pub(super) async fn propose(&self, action: Action) -> bool {
        let core = self.core();
        let result = Box::pin(core.proposer.submit_fenced(actor(&core.name), self.term, action.into())).await;
        result.inspect_err(|error| debug!(%error, "a step for volumes was not applied")).is_ok()
    }

    /// Proposes in the background.
    pub(super) fn propose_once(self: &Arc<Self>, key: String, action: Action) {
        self.spawn(key, |duty| {
            async move {
                if !duty.propose(action).await {
                    duty.sleep(REFUSAL_PAUSE).await;
                }
            }
            .boxed()
        });
    }

    /// The transfer with this key, while it is active.
    pub(super) fn transfer(&self, key: &str) -> Option<VolumeTransfer> {
        self.view().get::<VolumeTransfer>(key).filter(|transfer| transfer.is_active()).cloned()
    }

    pub(super) async fn step(&self, transfer: &VolumeTransfer, kind: TransferStepKind, message: &str) {
        self.submit(TransferStep { kind: kind.into(), ..step_of(transfer, message) }).await;
    }

    pub(super) async fn succeed(&self, transfer: &VolumeTransfer, saved: Option<SavedBackup>) {
        self.submit(TransferStep { kind: TransferStepKind::Succeed.into(), saved, ..step_of(transfer, "") })
            .await;
    }

    async fn submit(&self, step: TransferStep) {
        if !self.propose(Action::Step(step)).await {
            self.sleep(POLL * 10).await;
        }
    }

    /// Shows why a transfer waits, and waits a moment.
    pub(super) async fn wait(&self, transfer: &VolumeTransfer, reason: &str) {
        if transfer.message != clip(reason) {
            self.step(transfer, TransferStepKind::Progress, reason).await;
        }
        // Only a move that has stopped its tasks is in a hurry.
        self.sleep(if transfer.phase() == volume::VolumeTransferPhase::Finishing { POLL } else { POLL * 5 })
            .await;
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
            let down = down.map(|node| format!("node {node} went down"));
            down.or_else(|| (!is_wanted(&view)).then(|| "the copy was interrupted".to_owned()))
        };
        let interrupted = async {
            loop {
                match obstacle() {
                    Some(why) => return ApiError::new(Reason::AgentUnreachable, why),
                    None => self.sleep(POLL * 4).await,
                }
            }
        };
        tokio::select! {
            biased;
            error = interrupted => Err(error),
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
        let key = quorate_state::Resource::key(transfer);
        let is_wanted = |view: &State| {
            view.get::<VolumeTransfer>(&key).is_some_and(|now| now.phase_revision == transfer.phase_revision)
        };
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
                    self.submit(TransferStep { copied_bytes, total_bytes, ..step_of(transfer, &activity) })
                        .await;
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

/// The name in the engine of each of these volumes.
pub(super) fn engine_names<'a>(
    view: &State,
    namespace: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<Vec<String>, ApiError> {
    let engine_name = |name| view.volume(namespace, name).map(|record| record.spec().engine_name());
    names.map(|name| engine_name(name).ok_or_else(|| volume::not_found(namespace, name).into())).collect()
}

fn step_of(transfer: &VolumeTransfer, message: &str) -> TransferStep {
    TransferStep {
        namespace: transfer.namespace.clone(),
        id: transfer.id.clone(),
        phase_revision: transfer.phase_revision,
        kind: TransferStepKind::Progress.into(),
        message: clip(message),
        ..TransferStep::default()
    }
}

/// The value for a key. Those that nobody holds are dropped.
fn shared<K: Ord, T>(all: &Mutex<BTreeMap<K, Arc<T>>>, key: K, new: impl FnOnce() -> T) -> Arc<T> {
    let mut all = lock(all);
    all.retain(|_, value| Arc::strong_count(value) > 1);
    Arc::clone(all.entry(key).or_insert_with(|| Arc::new(new())))
}

/// Counts the failures of a transfer's copies since the last success.
#[derive(Default)]
pub(super) struct Attempts(u32);

impl Attempts {
    const MAX: u32 = 3;
    const PAUSE: Duration = Duration::from_secs(2);

    /// Pauses before the next attempt, or fails the transfer. A node that is away uses up none: see its own deadline.
    pub(super) async fn failed(&mut self, duty: &Duty, transfer: &VolumeTransfer, error: &ApiError) {
        let key = quorate_state::Resource::key(transfer);
        if duty.transfer(&key).is_none_or(|now| now.phase_revision != transfer.phase_revision) {
            return;
        }
        self.0 += u32::from(error.reason != Reason::AgentUnreachable);
        if self.0 >= Self::MAX || error.reason == Reason::TransferFailed {
            return duty.step(transfer, TransferStepKind::Fail, &error.message).await;
        }
        duty.wait(transfer, &format!("{}; retrying", error.message)).await;
        duty.sleep(Self::PAUSE).await;
    }
}
