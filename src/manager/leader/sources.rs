//! The leader's duty: has nodes poll the repositories of sources, and deploy their commits.
//!
//! Each source has its own task, which sleeps until its record changes or a poll is due.
//! `quorate_orchestrator::source::plan` decides what that task does.

mod follower;
mod orders;
mod poll;
mod run;

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::Term;
use quorate_state::{
    Resource as _, State,
    pb::SourceRecord,
    source::{self, Action},
};
use tokio::sync::{Semaphore, watch};

use crate::{
    agents::dispatcher::Dispatcher,
    core::{Core, proposer::WriteError, scans},
    leader::actor,
};

/// The shortest time between two looks at the records, however busy the log is.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The most runs at once of sources that may build. They have their own slots, so that long builds delay no others.
const MAX_BUILDING_RUNS: usize = 8;
const MAX_OTHER_RUNS: usize = 8;

/// What the tasks of all sources share.
struct Duty {
    core: Core,
    dispatcher: Dispatcher,
    term: Term,
    polls: poll::Slots,
    building_runs: Arc<Semaphore>,
    other_runs: Arc<Semaphore>,
}

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, dispatcher: &Dispatcher, term: Term, group: &TaskGroup) {
    let duty = Duty {
        core: core.clone(),
        dispatcher: dispatcher.clone(),
        term,
        polls: poll::Slots::new(),
        building_runs: Arc::new(Semaphore::new(MAX_BUILDING_RUNS)),
        other_runs: Arc::new(Semaphore::new(MAX_OTHER_RUNS)),
    };
    group.spawn(TaskKind::critical("sources"), supervise(Arc::new(duty), group.clone()));
}

/// Starts, wakes and ends the tasks.
async fn supervise(duty: Arc<Duty>, group: TaskGroup) -> Result<(), Infallible> {
    // No relay opens before that.
    duty.dispatcher.on_duty().await;
    let mut applied = duty.core.node.applied();
    let mut followers: BTreeMap<String, watch::Sender<()>> = BTreeMap::new();
    let mut seen = State::new();
    loop {
        applied.mark_unchanged();
        let view = duty.core.node.view();
        for source in view.changed_since::<SourceRecord>(&seen) {
            let key = source.key();
            if view.get::<SourceRecord>(&key).is_none() {
                followers.remove(&key);
                continue;
            }
            let wake = followers.entry(key).or_insert_with(|| {
                let (wake, changes) = watch::channel(());
                group.spawn(
                    TaskKind::critical("source"),
                    follower::follow(duty.clone(), source.clone(), changes),
                );
                wake
            });
            wake.send_replace(());
        }
        // A retained view makes the next write copy what it touches, which a cluster without sources is spared.
        let retained = if followers.is_empty() { State::new() } else { view.clone() };
        scans::release(std::mem::replace(&mut seen, retained));
        drop(view);
        duty.core.clock.sleep(MIN_PAUSE).await;
        if applied.changed().await.is_err() {
            return Ok(());
        }
    }
}

impl Duty {
    fn record(&self, key: &str) -> Option<SourceRecord> {
        self.core.node.view().get::<SourceRecord>(key).cloned()
    }

    fn run_slots(&self, source: &SourceRecord) -> Arc<Semaphore> {
        Arc::clone(if source::settings(source).allow_build { &self.building_runs } else { &self.other_runs })
    }

    async fn write(&self, source: &SourceRecord, action: Action) -> Result<(), WriteError> {
        let command = source::command(&source.namespace, &source.name, action);
        Box::pin(self.core.proposer.submit_fenced(actor(&self.core.name), self.term, command)).await.map(drop)
    }
}
