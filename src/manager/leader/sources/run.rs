//! Gives a run to its node, and records the output until it ends.

use std::{sync::Arc, time::Duration};

use quorate_base::format_duration;
use quorate_model::{Name, NodeId, NodeStatus};
use quorate_state::{
    pb::{SourceEnd, SourceProgress, SourceRecord, SourceRunRecord},
    source::{Action, keep_tail, one_line, time_limit},
};
use quorate_wire::{
    agent::{SourceFault, SourceOrder, SourceOutcome, SourceReport, relay_order::Order, relay_request::Body},
    api::SourceRunState,
};

use super::Duty;
use crate::agents::dispatcher::relay::Link;

/// The shortest time between two writes of a run's output.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// An agent reports every 2 seconds, even without news.
const MAX_SILENT_SECONDS: u32 = 60;

pub(super) struct Ended {
    pub(super) end: SourceEnd,
    /// Set if the next run should go to another node.
    pub(super) failed_node: Option<Name>,
}

pub(super) async fn follow(
    duty: Arc<Duty>,
    source: SourceRecord,
    run: SourceRunRecord,
    order: SourceOrder,
) -> Ended {
    let mut progress = SourceProgress { run_id: run.id, ..SourceProgress::default() };
    let limit = time_limit(&source);
    let relayed = Box::pin(relay(&duty, &source, &run.node, order, &mut progress));
    let mut result = None;
    let (fault, message) = match tokio::time::timeout(limit, relayed).await {
        // The getter would take a fault that this release does not know for success.
        Ok(Ok(outcome)) => {
            result = outcome.result;
            (SourceFault::try_from(outcome.fault).unwrap_or(SourceFault::Node), outcome.message)
        }
        Ok(Err(message)) => (SourceFault::Node, message),
        Err(_) => (SourceFault::Node, format!("the run did not end within {}", format_duration(limit))),
    };
    let awaits_approval = result.as_ref().is_some_and(|result| result.approval.is_some());
    let state = match fault {
        SourceFault::Commit if awaits_approval => SourceRunState::AwaitingApproval,
        SourceFault::Unspecified => SourceRunState::Succeeded,
        SourceFault::Commit => SourceRunState::Failed,
        SourceFault::Forge | SourceFault::Node | SourceFault::Cluster => SourceRunState::Interrupted,
    };
    let is_of_node = matches!(fault, SourceFault::Node | SourceFault::Cluster);
    let message = if is_of_node { format!("on node {}: {message}", run.node) } else { message };
    Ended {
        end: SourceEnd { progress: Some(progress), state: state.into(), message: one_line(&message), result },
        failed_node: run.node.parse().ok().filter(|_| is_of_node),
    }
}

/// Leaves in `progress` what has not been recorded.
async fn relay(
    duty: &Duty,
    source: &SourceRecord,
    node: &str,
    order: SourceOrder,
    progress: &mut SourceProgress,
) -> Result<SourceOutcome, String> {
    let node = node.parse::<Name>().ok().and_then(|name| duty.core.node.view().node_named(&name).cloned());
    let node = node.ok_or("the node was removed")?;
    let opened = duty.dispatcher.open_relay(node.id, &node.name, Order::Source(order)).await;
    let mut link = opened.map_err(|error| error.message)?;
    let clock = &duty.core.clock;
    let mut next_write = clock.monotonic();
    let mut has_news = false;
    loop {
        let report = next_report(duty, node.id, &mut link).await?;
        has_news |= !report.log.is_empty() || report.found.is_some();
        progress.log.push_str(&report.log);
        keep_tail(&mut progress.log, &mut progress.log_offset);
        if let Some(found) = report.found {
            progress.subject = one_line(&found.subject);
            progress.history_rewritten = found.history_rewritten;
        }
        if let Some(outcome) = report.outcome {
            return Ok(outcome);
        }
        if has_news && clock.monotonic() >= next_write {
            // After a failure, the next write repeats this output.
            if duty.write(source, Action::Progress(progress.clone())).await.is_ok() {
                progress.log_offset += progress.log.len() as u64;
                progress.log.clear();
                has_news = false;
            }
            next_write = clock.monotonic().saturating_add(PROGRESS_INTERVAL);
        }
    }
}

/// A machine that loses power closes no stream, so this also watches the node's status.
pub(super) async fn next_report(duty: &Duty, node: NodeId, link: &mut Link) -> Result<SourceReport, String> {
    for _ in 0..MAX_SILENT_SECONDS {
        if let Ok(heard) = tokio::time::timeout(Duration::from_secs(1), link.hear()).await {
            return match heard.map_err(|error| error.message)? {
                Some(Body::Source(report)) => Ok(report),
                _ => Err("the agent stopped without a result".to_owned()),
            };
        }
        if duty.core.node.view().node(node).is_none_or(|node| node.status != NodeStatus::Ready) {
            return Err("the node went down".to_owned());
        }
    }
    Err("the agent stopped responding".to_owned())
}
