//! The leader's duty: keeps the records of routed hosts pointing at working gateways. Each host is handled by itself,
//! so that a slow provider or a conflict delays no other zone.

mod plan;
mod schedule;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use quorate_base::{TaskGroup, TaskKind, sync::lock};
use quorate_dns::{Zone, ownership};
use quorate_model::Term;
use quorate_state::{
    Actor, dns,
    pb::{DnsHost, DnsZone, dns_operation::Action},
};
use tracing::{info, warn};

use self::{
    plan::{Step, Work},
    schedule::{Outcome, Schedule},
};
use crate::{
    core::{Core, outbound},
    keys,
};

/// The minimum time between two plans while no work ends. Each takes a pass over all services.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// The maximum time between two plans.
const INTERVAL: Duration = Duration::from_secs(1);
const NO_GATEWAY: &str = "no working gateway has an address to publish, so the records stay as they are";

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, group: &TaskGroup) {
    let duty = Duty { core: core.clone(), term, clients: Mutex::default() };
    group.spawn(TaskKind::best_effort("dns"), duty.run());
}

struct Duty {
    core: Core,
    term: Term,
    /// By the name and revision of their zone. They keep connections and access tokens.
    clients: Mutex<BTreeMap<(String, u64), Arc<Zone>>>,
}

impl Duty {
    async fn run(self) -> Result<(), Infallible> {
        let clock = &self.core.clock;
        let mut applied = self.core.node.applied();
        let mut schedule = Schedule::default();
        let mut running = FuturesUnordered::new();
        loop {
            let all = plan::plan(&self.core.node.view(), clock.now());
            for work in schedule.start(all, clock.monotonic()) {
                running.push(self.attempt(work).boxed());
            }
            let changed = async {
                clock.sleep(DEBOUNCE).await;
                let _either = tokio::time::timeout(INTERVAL, applied.changed()).await;
            };
            let mut ended = tokio::select! {
                Some(one) = running.next() => Some(one),
                () = changed => None,
            };
            while let Some((host, outcome)) = ended {
                schedule.finish(&host, outcome, clock.monotonic());
                ended = running.next().now_or_never().flatten();
            }
        }
    }

    /// Does the work and records its result. Returns the host, and how the attempt ended.
    async fn attempt(&self, work: Work) -> (String, Outcome) {
        let host = work.stored.host.clone();
        let sends_requests =
            matches!(work.step, Step::Publish | Step::Remove) && self.client(&work.stored.zone).is_ok();
        let result = match work.step {
            Step::Publish => self.publish(&work).await.map(Some),
            Step::Keep => Err(NO_GATEWAY.to_owned()),
            Step::Remove => self.write(&work).await.map(|_| None),
            Step::Forget => Ok(None),
        };
        let failed = |error: String| {
            Some(DnsHost { error: outbound::one_line(&error), conflict: false, ..work.stored.clone() })
        };
        let record = result.unwrap_or_else(failed);
        let stored = match &record {
            Some(record) => self.report(record).await,
            None => self.submit(Action::Forget(host.clone())).await,
        };
        let outcome = match (stored, record) {
            (Ok(()), None) => Outcome::Done,
            // Only others can end a conflict, so audits recheck it.
            (Ok(()), Some(record)) if record.error.is_empty() || record.conflict => Outcome::Done,
            _ if sends_requests => Outcome::Failed,
            _ => Outcome::NotSent,
        };
        (host, outcome)
    }

    async fn publish(&self, work: &Work) -> Result<DnsHost, String> {
        let stored = &work.stored;
        // A new host is stored before its records exist, so that the next leader knows to remove them.
        self.report(stored).await?;
        let plan = self.write(work).await?;
        let error =
            plan.conflict.map(|conflict| outbound::one_line(&conflict.explain(&stored.host, &stored.zone)));
        Ok(DnsHost {
            addresses: plan.published.iter().map(ToString::to_string).collect(),
            ttl_seconds: work.ttl_seconds,
            conflict: error.is_some(),
            error: error.unwrap_or_default(),
            take_over: false,
            ..stored.clone()
        })
    }

    async fn write(&self, work: &Work) -> Result<ownership::Plan, String> {
        let host = work.stored.host.as_str();
        let client = self.client(&work.stored.zone)?;
        let found = client.read(host).boxed().await.map_err(|error| error.to_string())?;
        // A provider knows no terms. This read needs a quorum, which a leader that was cut off does not get.
        let view = self.core.view(None).boxed().await.map_err(|error| error.to_string())?;
        let plan = ownership::plan(&found, &work.goal(&view));
        if !plan.change.is_empty() {
            client.apply(&plan.change).boxed().await.map_err(|error| error.to_string())?;
            info!(host, addresses = ?plan.published, "changed DNS records");
        }
        Ok(plan)
    }

    fn client(&self, name: &str) -> Result<Arc<Zone>, String> {
        let view = self.core.node.view();
        let mut clients = lock(&self.clients);
        clients.retain(|(name, revision), _| dns::zone_revision(&view, name) == *revision);
        let id = (name.to_owned(), dns::zone_revision(&view, name));
        if let Some(client) = clients.get(&id) {
            return Ok(client.clone());
        }
        let zone = view.get::<DnsZone>(name).ok_or("the zone was removed")?;
        let key = keys::data_key(&self.core).map_err(|locked| locked.to_string())?;
        let client = Arc::new(keys::zones::open(zone, &key)?);
        clients.insert(id, client.clone());
        Ok(client)
    }

    async fn report(&self, record: &DnsHost) -> Result<(), String> {
        let is_stored = self.core.node.view().get::<DnsHost>(&record.host) == Some(record);
        if is_stored {
            return Ok(());
        }
        if !record.error.is_empty() {
            warn!(host = record.host, error = record.error, "cannot update DNS records");
        }
        self.submit(Action::Report(record.clone())).await
    }

    async fn submit(&self, action: Action) -> Result<(), String> {
        let actor = Actor::Manager(self.core.name.clone());
        let written = self.core.proposer.submit_fenced(actor, self.term, action.into()).boxed().await;
        written.map(drop).map_err(|error| self.core.write_failed(error).to_string())
    }
}
