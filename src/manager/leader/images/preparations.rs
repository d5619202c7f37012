//! Carries out the attempts that the reconcilers have begun, and records their progress and results.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, abortable},
    stream::FuturesUnordered,
};
use quorate_model::{JobId, JobVersion, Slot, quantity::memory};
use quorate_orchestrator::{MAX_TASKS, preparation::is_obsolete};
use quorate_state::{
    Resource as _,
    pb::{ImageOperation, Preparation, PreparationFailure, PreparationState},
    volume::transfers::clip,
};
use quorate_wire::{
    agent::{CopyProgress, PullFailure, PullPurpose},
    status::Reason,
};

use super::Duty;
use crate::relay::{copies::Progress, pull::Upcoming};

/// The shortest time between two looks at the records, however busy the log is.
const PAUSE: Duration = Duration::from_millis(20);
/// How often records are checked for their age.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The wait after an order that did not reach its node, or a result that did not reach the log.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The waits before the second and the third attempt, after a failure that may pass. They outlast a restart of an engine.
const PATIENCE: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(15)];
/// The most attempts that run at once on one node. An agent serves 64 relays.
const MAX_PER_NODE: usize = 16;

pub(super) async fn run(duty: Duty) -> Result<(), Infallible> {
    let clock = &duty.core().clock;
    let mut applied = duty.core().node.applied();
    let mut attempts = FuturesUnordered::new();
    // By key and attempt, each with its node.
    let mut running: BTreeMap<(String, u64), (u32, AbortHandle)> = BTreeMap::new();
    loop {
        applied.mark_unchanged();
        let (obsolete, current): (Vec<Preparation>, Vec<Preparation>) = {
            let view = duty.view();
            let now = duty.now(&view);
            view.list::<Preparation>("").cloned().partition(|record| is_obsolete(&view, record, now))
        };
        let is_idle = obsolete.is_empty() && current.is_empty();
        let due = current.into_iter().filter(|record| record.state() == PreparationState::Running);
        let mut due: BTreeMap<_, _> = due.map(|record| ((record.key(), record.attempt), record)).collect();
        let mut per_node: BTreeMap<u32, usize> = BTreeMap::new();
        running.retain(|id, (node, handle)| {
            let is_due = due.remove(id).is_some();
            if is_due {
                *per_node.entry(*node).or_default() += 1;
            } else {
                handle.abort();
            }
            is_due
        });
        for (id, record) in due {
            let count = per_node.entry(record.node).or_default();
            if *count < MAX_PER_NODE {
                *count += 1;
                let node = record.node;
                let (attempt, handle) = abortable(attempt(&duty, record).boxed());
                attempts.push(attempt);
                running.insert(id, (node, handle));
            }
        }
        let next_look = async {
            for forget in obsolete.chunks(MAX_TASKS) {
                if !duty.propose(ImageOperation { forget: forget.to_vec(), ..Default::default() }).await {
                    clock.sleep(RETRY_PAUSE).await;
                }
            }
            clock.sleep(PAUSE).await;
            tokio::select! {
                biased;
                changed = applied.changed() => changed.is_ok(),
                () = clock.sleep(EXPIRY_INTERVAL), if !is_idle => true,
            }
        };
        let drive = async {
            while attempts.next().await.is_some() {}
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            biased;
            goes_on = next_look => if !goes_on { return Ok(()) },
            never = drive => match never {},
        }
    }
}

/// Runs until the result is in the log.
async fn attempt(duty: &Duty, mut record: Preparation) {
    let progress = Progress::default();
    let result = tokio::select! {
        biased;
        result = prepare(duty, &record, &progress) => result,
        never = show_progress(duty, &record, &progress) => match never {},
    };
    record.activity.clear();
    record.set_state(if result.is_ok() { PreparationState::Ready } else { PreparationState::Failed });
    if let Err(PullFailure { reason, permanent, throttled, stalled }) = result {
        tracing::warn!(
            job = record.job,
            slot = record.slot,
            node = record.node,
            reason,
            "a node could not prepare for a task"
        );
        record.failures.push(PreparationFailure { node: record.node, reason, permanent, throttled, stalled });
    }
    while !duty.propose(ImageOperation { report: vec![record.clone()], ..Default::default() }).await {
        duty.core().clock.sleep(RETRY_PAUSE).await;
    }
}

async fn prepare(duty: &Duty, record: &Preparation, progress: &Progress) -> Result<(), PullFailure> {
    let failure = |reason: &str| PullFailure { reason: clip(reason), ..PullFailure::default() };
    let version = JobVersion(record.version);
    let spec = duty.view().job(JobId(record.job)).and_then(|job| job.specs.get(&version).cloned());
    let spec = spec.ok_or_else(|| failure("the version is no longer retained"))?;
    let task = Upcoming { spec, version, slot: Slot(record.slot) };
    let node = duty.node(record.node).ok_or_else(|| failure("the node was removed"))?;
    let order = async {
        if let Some((passing, wait)) =
            record.failures.iter().zip(PATIENCE).next_back().filter(|(one, _)| !one.permanent)
        {
            let activity = format!("trying again after a failure: {}", passing.reason);
            progress.send_replace(CopyProgress { activity, ..Default::default() });
            duty.core().clock.sleep(wait).await;
        }
        loop {
            match duty.copies.pull(&node, &task, PullPurpose::Run, progress).await {
                Ok(result) => return result.pull_failure.map_or(Ok(()), Err),
                // An agent that restarts or is busy says nothing about the job.
                Err(error)
                    if matches!(
                        error.reason,
                        Reason::AgentUnreachable | Reason::Overloaded | Reason::NoLeader
                    ) =>
                {
                    progress.send_replace(CopyProgress { activity: error.message, ..Default::default() });
                    duty.core().clock.sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(failure(&error.message)),
            }
        }
    };
    tokio::select! {
        biased;
        result = order => result,
        () = duty.loses(node.id) => Err(failure("the node went down")),
    }
}

async fn show_progress(duty: &Duty, record: &Preparation, progress: &Progress) -> Infallible {
    let mut shown = String::new();
    loop {
        duty.core().clock.sleep(PROGRESS_INTERVAL).await;
        let activity = describe(&progress.borrow());
        let report = vec![Preparation { activity: activity.clone(), ..record.clone() }];
        if activity != shown && duty.propose(ImageOperation { report, ..Default::default() }).await {
            shown = activity;
        }
    }
}

fn describe(CopyProgress { activity, copied_bytes, total_bytes }: &CopyProgress) -> String {
    // Rounded, so that a slow pull does not write to the log every second.
    let rounded = |bytes: u64| memory(bytes.next_multiple_of(1 << 20));
    match (*copied_bytes, *total_bytes) {
        (_, 0) => clip(activity),
        (done, total) if done >= total => format!("{} ({})", clip(activity), rounded(done)),
        (done, total) => format!("{} ({} of {})", clip(activity), rounded(done), rounded(total)),
    }
}
