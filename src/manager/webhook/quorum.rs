//! Announces a lost quorum. Every manager runs this, because there is no leader then, and nothing can be recorded.
//!
//! Of the voters that reach each other, the one with the lowest ID speaks. The messages' IDs follow from the state, so a manager
//! that restarts meanwhile repeats them under the same ID.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use futures::future::join_all;
use quorate_base::format_duration;
use quorate_model::explain::abbreviate;
use quorate_state::{
    notification::{Alert, AlertKind, name_of, queue},
    pb::Webhook,
};
use quorate_wire::common::timestamp;
use tracing::warn;

use super::{checkup, message::Message};
use crate::core::Core;

/// Longer than an election, and than a restart of a majority.
const PATIENCE: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often the recovery is sent to a webhook that refuses it.
const RECOVERY_ATTEMPTS: u32 = 30;

/// One loss of the quorum.
struct Loss {
    /// The revision at which the cluster has stopped.
    revision: u64,
    /// Set once this manager has begun to announce it.
    alert: Option<Alert>,
    /// The names of the webhooks that have heard of it, and not of its end.
    notified: BTreeSet<String>,
}

pub(crate) async fn run(core: Core) -> Result<(), Infallible> {
    let mut leadership = core.node.leadership();
    while leadership.wait_for(|now| now.leader.is_none()).await.is_ok() {
        let mut loss = Loss { revision: 0, alert: None, notified: BTreeSet::new() };
        let announce = async {
            core.clock.sleep(PATIENCE).await;
            loop {
                Box::pin(loss.announce(&core)).await;
                core.clock.sleep(RETRY).await;
            }
        };
        let is_led = async { leadership.wait_for(|now| now.leader.is_some()).await.is_ok() };
        tokio::select! {
            () = announce => {}
            is_led = is_led => if !is_led { break },
        }
        Box::pin(loss.resolve(&core)).await;
    }
    Ok(())
}

impl Loss {
    async fn announce(&mut self, core: &Core) {
        let webhooks: Vec<Webhook> = core.node.view().list::<Webhook>("").cloned().collect();
        if self.alert.is_none() && !webhooks.is_empty() {
            self.revision = core.node.view().applied().index.0;
            self.alert = alert_if_speaker(core).await;
        }
        let Some(alert) = &self.alert else { return };
        for webhook in webhooks.iter().filter(|webhook| queue::wants(webhook, alert)) {
            if !self.notified.contains(name_of(webhook)) && self.send(core, webhook, alert, false).await {
                self.notified.insert(name_of(webhook).to_owned());
            }
        }
    }

    async fn resolve(&mut self, core: &Core) {
        let Some(alert) = self.alert.take() else { return };
        let alert = Alert { message: "the cluster has a leader again".to_owned(), ..alert };
        for _ in 0..RECOVERY_ATTEMPTS {
            for name in std::mem::take(&mut self.notified) {
                let webhook = core.node.view().get::<Webhook>(&name).cloned();
                if let Some(webhook) = webhook
                    && !self.send(core, &webhook, &alert, true).await
                {
                    self.notified.insert(name);
                }
            }
            // The next loss matters more than the end of this one.
            if self.notified.is_empty() || core.node.leadership().borrow().leader.is_none() {
                return;
            }
            core.clock.sleep(RETRY).await;
        }
    }

    /// Returns whether the webhook has accepted it.
    async fn send(&self, core: &Core, webhook: &Webhook, alert: &Alert, resolved: bool) -> bool {
        let cluster = core.meta(&core.node.view()).cluster_id;
        let message = Message::unrecorded(cluster, self.revision, alert.clone(), resolved, core.clock.now());
        let endpoint = webhook.endpoint.clone().unwrap_or_default();
        let sent = super::send(core, &endpoint, &message, TIMEOUT).await;
        if let Err(failure) = &sent {
            warn!(webhook = endpoint.name, error = failure.text, "cannot send a notification; retrying");
        }
        sent.is_ok()
    }
}

/// The alert, unless another manager speaks, or knows a leader, which then reports this one as lost.
async fn alert_if_speaker(core: &Core) -> Option<Alert> {
    let status = core.node.status();
    let (own, others): (Vec<_>, Vec<_>) =
        status.members.iter().filter(|member| member.voter).partition(|member| member.id == status.id);
    own.first()?;
    let answers =
        join_all(others.iter().map(|member| checkup::ask(core, &member.name)).collect::<Vec<_>>()).await;
    let mut silent = Vec::new();
    for (member, answer) in others.iter().zip(answers) {
        match answer.and_then(|answer| answer.meta) {
            Some(meta) if member.id < status.id || !meta.leader.is_empty() => return None,
            Some(_) => {}
            None => silent.push(member.name.clone()),
        }
    }
    let unreachable =
        if silent.is_empty() { String::new() } else { format!(", and cannot reach {}", abbreviate(&silent)) };
    let message = format!(
        "manager {} has found no leader for {}{unreachable}; running tasks continue, but nothing is deployed or repaired",
        core.name,
        format_duration(PATIENCE)
    );
    Some(Alert {
        kind: AlertKind::QuorumLost.as_str().to_owned(),
        subject: "cluster".to_owned(),
        message,
        start_time: Some(timestamp(core.clock.now())),
        ..Alert::default()
    })
}
