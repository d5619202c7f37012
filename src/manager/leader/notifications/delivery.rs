//! Sends each webhook its events, in order and at least once. No webhook waits for another.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use quorate_model::Term;
use quorate_state::{
    notification::{name_of, queue},
    pb::{AlertEvent, Webhook, WebhookAttempt, notification_operation::Action},
};
use tracing::{info, warn};

use super::submit;
use crate::{
    core::{Core, proposer::WriteError},
    keys,
    webhook::{self, message::Message},
};

/// How often webhooks are checked for a due message. It is also the least time between two of one webhook, which is
/// Slack's rate limit.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(core: Core, term: Term) -> Result<(), Infallible> {
    let mut busy = BTreeSet::new();
    let mut attempts = FuturesUnordered::new();
    loop {
        if attempts.is_empty() {
            core.clock.sleep(INTERVAL).await;
        } else if let Ok(Some(name)) = tokio::time::timeout(INTERVAL, attempts.next()).await {
            busy.remove(&name);
        }
        // A locked manager cannot read the URLs, which is no failure of the webhooks.
        if keys::data_key(&core).is_err() {
            continue;
        }
        let view = core.node.view();
        for webhook in view.list::<Webhook>("") {
            if busy.contains(name_of(webhook)) {
                continue;
            }
            let events = queue::due(&view, webhook, core.clock.now());
            if !events.is_empty() {
                busy.insert(name_of(webhook).to_owned());
                attempts.push(attempt(&core, term, webhook.clone(), events).boxed());
            }
        }
    }
}

/// Sends one message and records the outcome. Returns the webhook's name.
async fn attempt(core: &Core, term: Term, webhook: Webhook, events: Vec<AlertEvent>) -> String {
    let endpoint = webhook.endpoint.unwrap_or_default();
    let name = endpoint.name.clone();
    // The successor of a deposed leader may have sent these events already.
    if core.node.still_leads(term).await {
        let through = events.last().map_or(0, |event| event.number);
        let count = events.len();
        let cluster = core.meta(&core.node.view()).cluster_id;
        let message = Message::of(cluster, &name, events, webhook.dropped);
        let error = webhook::send(core, &endpoint, &message, TIMEOUT).await.err().unwrap_or_default();
        if error.is_empty() {
            info!(webhook = name, events = count, "sent a notification");
        } else {
            warn!(webhook = name, origin = endpoint.origin, error, "cannot send a notification; retrying");
        }
        record(core, term, WebhookAttempt { name: name.clone(), through, dropped: webhook.dropped, error })
            .await;
    }
    core.clock.sleep(INTERVAL).await;
    name
}

/// Insists, because an unrecorded message would be sent again. The duty ends with the term.
async fn record(core: &Core, term: Term, attempt: WebhookAttempt) {
    loop {
        match submit(core, term, Action::Attempt(attempt.clone())).await {
            // The webhook was deleted meanwhile.
            Ok(()) | Err(WriteError::Rejected(_)) => return,
            Err(_) => core.clock.sleep(INTERVAL).await,
        }
    }
}
