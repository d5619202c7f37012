//! DNS-01: chooses it for an order, writes its TXT records, and removes those that no order needs.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use quorate_base::{Backoff, Mono, sync::lock};
use quorate_dns::Zone;
use quorate_pki::keyring::DataKey;
use quorate_state::{
    State, dns,
    pb::{AcmeCertificate, DnsChallenge, DnsZone, dns_operation::Action},
};
use tracing::warn;

use super::{Duty, Error, INTERVAL, Order};
use crate::keys;

/// The pause after a record could not be removed from a zone. Each attempt counts towards the provider's limits.
const SWEEP_RETRIES: Backoff = Backoff::doubling(Duration::from_mins(1), Duration::from_hours(1));

/// How an order proves control of its name.
pub(super) enum Proof {
    Http,
    /// HTTP-01, because the last order failed by DNS-01.
    HttpFallback,
    Dns {
        zone: String,
        client: Box<Zone>,
    },
}

/// Orders the writes to each zone. Some providers replace a whole record set, which a domain and its wildcard share.
#[derive(Default)]
pub(super) struct ZoneLocks(Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl ZoneLocks {
    fn of(&self, zone: &str) -> Arc<tokio::sync::Mutex<()>> {
        lock(&self.0).entry(zone.to_owned()).or_default().clone()
    }
}

/// Retries alternate between the challenges, so that granting a zone cannot end renewals that worked by HTTP-01. An
/// order that a user asked for starts with DNS-01 again.
fn is_turn_of_http(stored: &AcmeCertificate) -> bool {
    stored.due_ms > 0 && stored.failures % 2 == 1
}

fn is_needed(view: &State, challenge: &DnsChallenge) -> bool {
    let current = view.get::<AcmeCertificate>(&challenge.host).and_then(|order| order.challenge.as_ref());
    current.is_some_and(|current| current.response == challenge.value)
}

impl Duty {
    pub(super) async fn choose_proof(&self, order: &Order, key: &DataKey) -> Result<Proof, Error> {
        let view = self.core.node.view();
        let host = order.host.as_str();
        if let Some(problem) = view.wildcard_problem(&order.namespace, host) {
            return Err(problem.into());
        }
        let Some(zone) = view.granted_zone(&order.namespace, host) else { return Ok(Proof::Http) };
        let allows_http = !host.starts_with('*');
        if allows_http && view.get::<AcmeCertificate>(host).is_some_and(is_turn_of_http) {
            return Ok(Proof::HttpFallback);
        }
        let client = Box::new(keys::zones::open(zone, key)?);
        let gets_own_records = dns::manages(zone, &order.namespace, host);
        if allows_http && !gets_own_records && client.depends_on_wildcard(host).boxed().await? {
            return Ok(Proof::Http);
        }
        Ok(Proof::Dns { zone: zone.name.clone(), client })
    }

    /// Returns once the zone's name servers have the record.
    pub(super) async fn publish_record(&self, client: &Zone, challenge: DnsChallenge) -> Result<(), Error> {
        let turn = self.zone_locks.of(&challenge.zone).lock_owned().await;
        self.propose(Action::AddChallenge(challenge.clone()).into()).await?;
        client.add_challenge(&challenge.host, &challenge.value).boxed().await?;
        drop(turn);
        client.await_challenge(&challenge.host, &challenge.value).boxed().await;
        Ok(())
    }

    /// Removes the records of ended orders, including those of earlier leaders, until it is dropped.
    pub(super) async fn sweep_records(&self) {
        let clock = &self.core.clock;
        // By zone: how many attempts have failed since it last had no challenge, and when the next is due.
        let mut retries = BTreeMap::<String, (u32, Mono)>::new();
        loop {
            clock.sleep(INTERVAL).await;
            let stored = Vec::from_iter(self.core.node.view().list::<DnsChallenge>("").cloned());
            retries.retain(|zone, _| stored.iter().any(|challenge| challenge.zone == *zone));
            for challenge in stored {
                let (failures, due) = retries.get(&challenge.zone).copied().unwrap_or((0, clock.monotonic()));
                if due <= clock.monotonic()
                    && let Err(error) = self.sweep_record(&challenge).boxed().await
                {
                    warn!(host = challenge.host, %error, "cannot remove a DNS challenge; retrying");
                    let due = clock.monotonic().saturating_add(SWEEP_RETRIES.nominal(failures));
                    retries.insert(challenge.zone.clone(), (failures.saturating_add(1), due));
                }
            }
        }
    }

    async fn sweep_record(&self, challenge: &DnsChallenge) -> Result<(), Error> {
        let _turn = self.zone_locks.of(&challenge.zone).lock_owned().await;
        let view = self.core.node.view();
        let Some(zone) = view.get::<DnsZone>(&challenge.zone) else { return Ok(()) };
        if is_needed(&view, challenge) {
            return Ok(());
        }
        let client = keys::zones::open(zone, &keys::data_key(&self.core)?)?;
        client.remove_challenge(&challenge.host, &challenge.value).boxed().await?;
        self.propose(Action::RemoveChallenge(challenge.clone()).into()).await
    }
}
