//! Sends each webhook its events, in order and at least once. No webhook waits for another.
//!
//! A refused message is halved until the refused event is alone, and that one is replaced by a substitute. An event is
//! settled only by a message that was accepted, so a webhook that refuses everything loses nothing.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use quorate_model::Term;
use quorate_state::{
    notification::{name_of, queue},
    pb::{AlertEvent, Webhook, WebhookAttempt, WebhookEndpoint, notification_operation::Action},
};
use tracing::{info, warn};

use super::submit;
use crate::{
    core::{Core, proposer::WriteError},
    keys,
    webhook::{self, Failure, message::Message},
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
            core.tick(INTERVAL).await;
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

/// Sends the events and records the outcome. Returns the webhook's name.
async fn attempt(core: &Core, term: Term, webhook: Webhook, events: Vec<AlertEvent>) -> String {
    let endpoint = webhook.endpoint.unwrap_or_default();
    let name = endpoint.name.clone();
    let cluster = core.meta(&core.node.view()).cluster_id;
    let message = Message::of(cluster, &name, events, webhook.dropped).with_effects(&core.node.view());
    let mut sender = Sender { core, term, endpoint, failures: webhook.failures, has_sent: false };
    if let Err(Unsent::Refused(failure) | Unsent::Failed(failure)) = sender.deliver(message).await {
        let error = failure.text;
        warn!(webhook = name, origin = sender.endpoint.origin, error, "cannot send a notification; retrying");
        record(core, term, WebhookAttempt { name: name.clone(), error, ..Default::default() }).await;
    }
    core.clock.sleep(INTERVAL).await;
    name
}

enum Unsent {
    /// The webhook may accept other content.
    Refused(Failure),
    Failed(Failure),
    /// The leader or the webhook has changed.
    Superseded,
}

/// One attempt at one webhook.
struct Sender<'a> {
    core: &'a Core,
    term: Term,
    endpoint: WebhookEndpoint,
    /// The consecutive failed attempts before this one.
    failures: u32,
    has_sent: bool,
}

impl Sender<'_> {
    async fn deliver(&mut self, whole: Message) -> Result<(), Unsent> {
        // A stack with the oldest events on top.
        let mut waiting = whole.fitted(webhook::format_of(&self.endpoint));
        waiting.reverse();
        while let Some(message) = waiting.pop() {
            match (self.send(&message).await, message.halves()) {
                (Ok(()), _) => self.settle(&message, false).await,
                (Err(Unsent::Refused(_)), Some([older, newer])) => waiting.extend([newer, older]),
                (Err(Unsent::Refused(_)), None) => self.substitute(&message).await?,
                (Err(other), _) => return Err(other),
            }
        }
        Ok(())
    }

    async fn substitute(&mut self, refused: &Message) -> Result<(), Unsent> {
        let [brief, notice] = refused.substitutes();
        match self.send(&brief).await {
            Err(Unsent::Refused(_)) => self.send(&notice).await?,
            other => other?,
        }
        // The webhook may just have recovered from refusing everything.
        match self.send(refused).await {
            Ok(()) => self.settle(refused, false).await,
            Err(Unsent::Refused(_)) => self.settle(refused, true).await,
            Err(other) => return Err(other),
        }
        Ok(())
    }

    async fn send(&mut self, message: &Message) -> Result<(), Unsent> {
        if std::mem::replace(&mut self.has_sent, true) {
            self.core.clock.sleep(INTERVAL).await;
        }
        // The successor of a deposed leader may have sent these events already.
        if !self.core.node.still_leads(self.term).await || !self.is_current() {
            return Err(Unsent::Superseded);
        }
        webhook::send(self.core, &self.endpoint, message, TIMEOUT).await.map_err(|failure| {
            if failure.may_be_about_content(self.failures) {
                Unsent::Refused(failure)
            } else {
                Unsent::Failed(failure)
            }
        })
    }

    fn is_current(&self) -> bool {
        let view = self.core.node.view();
        view.get::<Webhook>(&self.endpoint.name)
            .is_some_and(|stored| stored.endpoint.as_ref() == Some(&self.endpoint))
    }

    async fn settle(&self, message: &Message, is_substituted: bool) {
        let name = self.endpoint.name.clone();
        let through = message.through();
        if is_substituted {
            warn!(webhook = name, event = through, "the webhook refuses an event, and got a substitute");
        } else {
            info!(webhook = name, through, "sent a notification");
        }
        let attempt = WebhookAttempt {
            name,
            through,
            dropped: message.dropped,
            error: String::new(),
            substitute: is_substituted,
        };
        record(self.core, self.term, attempt).await;
    }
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
