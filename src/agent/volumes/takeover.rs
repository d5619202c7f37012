//! Replaces a project of Docker Compose on this node with a stack, and returns to the project if the stack fails.
//!
//! An order only changes the takeover's record. The work follows the record, so it outlasts the command, the leader and the
//! agent. Once a takeover is armed, the first task of the stack begins the switch, so that the project is never stopped for
//! a stack that was not applied.

mod containers;
mod copy;
mod measure;
mod record;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_model::Name;
use quorate_runtime::{Fault, Unit, within};
use quorate_wire::agent::{NodeVolume, TakeoverOrder};
use quorate_wire::api::IMPORTING;
use quorate_wire::common::{TakeoverPhase, TakeoverStatus, TakeoverStep};
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::watch;

use self::copy::Meter;
use self::record::{Key, Record};
use super::mirror::failure;
use super::{ORDER_WAIT, Volumes, import};

/// The time before a phase that has failed is tried again.
const RETRY: Duration = Duration::from_secs(5);

/// The takeovers of a node.
#[derive(Debug)]
pub(super) struct Takeovers {
    directory: PathBuf,
    all: watch::Sender<BTreeMap<Key, (Record, Arc<Meter>)>>,
    /// Held from reading a record until its successor is on disk.
    writing: tokio::sync::Mutex<()>,
}

impl Takeovers {
    pub(super) fn load(root: &Path) -> Self {
        let directory = root.join("takeovers");
        let all = record::load(&directory).into_iter().map(|record| (record.key(), (record, Arc::default())));
        Self { all: watch::Sender::new(all.collect()), directory, writing: tokio::sync::Mutex::default() }
    }

    fn get(&self, key: &Key) -> Option<Record> {
        self.all.borrow().get(key).map(|(record, _)| record.clone())
    }

    fn meter(&self, key: &Key) -> Arc<Meter> {
        self.all.borrow().get(key).map(|(_, meter)| Arc::clone(meter)).unwrap_or_default()
    }

    fn find(&self, matches: impl Fn(&Record) -> bool) -> Option<Record> {
        self.all.borrow().values().map(|(record, _)| record).find(|record| matches(record)).cloned()
    }

    /// Replaces or removes a record, on disk first.
    async fn change(
        &self,
        key: &Key,
        change: impl FnOnce(Option<Record>) -> Result<Option<Record>, ApiError>,
    ) -> Result<(), ApiError> {
        let _alone = self.writing.lock().await;
        let before = self.get(key);
        let after = change(before.clone())?;
        if after == before {
            return Ok(());
        }
        let file = record::file(&self.directory, key);
        let saved = after.clone();
        let written = tokio::task::spawn_blocking(move || record::store(&file, saved.as_ref())).await;
        written
            .map_err(failure)?
            .map_err(|error| failure(format_args!("cannot record the takeover: {error}")))?;
        self.all.send_modify(|all| match after {
            Some(record) => {
                let is_same_attempt = before.is_some_and(|before| before.attempt == record.attempt);
                let meter = all.get(key).filter(|_| is_same_attempt).map(|(_, meter)| Arc::clone(meter));
                all.insert(key.clone(), (record, meter.unwrap_or_default()));
            }
            None => drop(all.remove(key)),
        });
        Ok(())
    }

    /// Whether a takeover is about to stop the containers of a project.
    pub(super) fn will_stop(&self, project: &str) -> bool {
        let is_due =
            |record: &Record| matches!(record.phase(), TakeoverPhase::Prepared | TakeoverPhase::Switching);
        self.find(|record| is_due(record) && record.project.name == project).is_some()
    }

    /// The status of a volume whose data is still in its staging area.
    pub(super) fn why_unfinished(&self, volume: &NodeVolume) -> &'static str {
        let fills = |record: &Record| {
            record.namespace == volume.namespace
                && record.copies.iter().any(|copy| copy.volume == volume.name)
        };
        match self.find(fills).map(|record| record.phase()) {
            Some(TakeoverPhase::Preparing | TakeoverPhase::Prepared | TakeoverPhase::Switching) => IMPORTING,
            Some(TakeoverPhase::Reverting | TakeoverPhase::Reverted) => {
                "its takeover was reverted: try again with quorate compose up, or delete the volume"
            }
            _ => import::UNFINISHED,
        }
    }
}

fn key_of(namespace: &str, stack: &str) -> Key {
    (namespace.to_owned(), stack.to_owned())
}

impl Volumes {
    pub(crate) fn takeover_status(&self, namespace: &str, stack: &str) -> Option<TakeoverStatus> {
        let all = self.takeovers.all.borrow();
        let (record, meter) = all.get(&key_of(namespace, stack))?;
        Some(meter.fill_in(record.status()))
    }

    /// Records a step. The node then works on it by itself.
    pub(crate) async fn begin_takeover_step(&self, order: TakeoverOrder) -> Result<(), ApiError> {
        // They become the name of a file.
        if order.namespace.parse::<Name>().is_err() || order.stack.parse::<Name>().is_err() {
            return Err(ApiError::new(Reason::ArgumentInvalid, "the name of the stack is invalid"));
        }
        let key = key_of(&order.namespace, &order.stack);
        let abandoned = self.takeovers.get(&key).filter(|_| order.step() == TakeoverStep::Abandon);
        let now = self.clock.now();
        let step = |record| {
            record::after_step(record, order, now).map_err(|why| ApiError::new(Reason::WrongState, why))
        };
        self.takeovers.change(&key, step).await?;
        match abandoned.filter(|_| self.takeovers.get(&key).is_none()) {
            Some(record) => Box::pin(self.discard_copies(&record)).await,
            None => Ok(()),
        }
    }

    /// Holds a container back until the project that its stack replaces has stopped, and its data is in place.
    pub(crate) async fn await_takeover(&self, unit: &Unit) -> Result<(), Fault> {
        let holds_back = |record: &Record| record.holds_back(unit.namespace.as_str(), unit.job.as_str());
        let Some(record) = self.takeovers.find(holds_back) else { return Ok(()) };
        if record.is_armed(self.clock.now()) {
            let (namespace, stack) = record.key();
            let step = TakeoverStep::Switch.into();
            let begun =
                self.begin_takeover_step(TakeoverOrder { namespace, stack, step, ..Default::default() });
            begun.await.map_err(|error| Fault::unavailable(error.message))?;
        }
        let mut changes = self.takeovers.all.subscribe();
        let is_over = |all: &BTreeMap<Key, (Record, Arc<Meter>)>| {
            all.get(&record.key()).is_none_or(|(now, _)| now.phase() != TakeoverPhase::Switching)
        };
        within(&self.clock, ORDER_WAIT, async { changes.wait_for(is_over).await.is_ok() }).await;
        let Some(record) = self.takeovers.find(holds_back) else { return Ok(()) };
        let project = &record.project.name;
        Err(Fault::unavailable(if record.status().is_busy() {
            format!("waiting for the takeover of the Docker Compose project {project}")
        } else {
            format!(
                "the takeover of the Docker Compose project {project} has not finished: run quorate compose up"
            )
        }))
    }

    /// Reports the jobs that are held back, until cancelled. Their ports belong to the project that they are to replace.
    pub(crate) async fn follow_held_jobs(&self, report: impl Fn(Vec<(String, String)>)) {
        let mut changes = self.takeovers.all.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let jobs =
                changes.borrow_and_update().values().flat_map(|(record, _)| record.held_jobs()).collect();
            report(jobs);
        }
    }

    /// Works on the takeovers until cancelled.
    pub(super) async fn follow_takeovers(&self) {
        let mut changes = self.takeovers.all.subscribe();
        let mut in_hand = BTreeSet::new();
        let mut work = FuturesUnordered::new();
        loop {
            let busy = |(key, (record, _)): (&Key, &(Record, Arc<Meter>))| {
                record.status().is_busy().then(|| key.clone())
            };
            let due: Vec<Key> = changes.borrow_and_update().iter().filter_map(busy).collect();
            for key in due.into_iter().filter(|key| in_hand.insert(key.clone())) {
                work.push(Box::pin(self.advance_takeover(key)));
            }
            tokio::select! {
                Some(key) = work.next() => drop(in_hand.remove(&key)),
                _ = changes.changed() => {}
            }
        }
    }

    /// Completes the phase of a takeover, or records why not. A new attempt, or the end of the record, interrupts that.
    async fn advance_takeover(&self, key: Key) -> Key {
        let Some(record) = self.takeovers.get(&key) else { return key };
        let mut changes = self.takeovers.all.subscribe();
        let is_replaced = |all: &BTreeMap<Key, (Record, Arc<Meter>)>| {
            all.get(&key).is_none_or(|(now, _)| now.attempt != record.attempt)
        };
        let outcome = tokio::select! {
            outcome = Box::pin(self.complete_phase(&record)) => Some(outcome),
            () = async { drop(changes.wait_for(is_replaced).await) } => None,
        };
        if let Some(Err(error)) = outcome {
            tracing::warn!(
                project = record.project.name,
                error = error.message,
                "a step of a takeover has failed"
            );
            let recorded = self.amend_takeover(&record, |now| now.fail(error.message)).await;
            if recorded.is_err() || record.phase() == TakeoverPhase::Reverting {
                self.clock.sleep(RETRY).await;
                let _shown_as_failed = self.amend_takeover(&record, Record::retry).await;
            }
        }
        key
    }

    /// Changes the record of the attempt that `record` belongs to.
    async fn amend_takeover(&self, record: &Record, amend: impl FnOnce(&mut Record)) -> Result<(), ApiError> {
        let change = |mut now: Option<Record>| {
            let own = now.as_mut().filter(|now| now.attempt == record.attempt);
            amend(own.ok_or_else(|| failure("the takeover was called off"))?);
            Ok(now)
        };
        self.takeovers.change(&record.key(), change).await
    }
}
