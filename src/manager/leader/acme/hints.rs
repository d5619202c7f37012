//! Follows the authority's renewal hints (ARI, RFC 9773), by which it calls in certificates that it is about to revoke.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use futures::FutureExt as _;
use instant_acme::Account;
use quorate_base::{Timestamp, rand::Rng, time::Mono};
use quorate_state::{
    State,
    acme::awaits_renewal,
    pb::{AcmeAccount, AcmeCertificate, AcmeIssued, AcmeReschedule, AcmeSettings, acme_operation::Action},
};
use tracing::{debug, info};

use super::{Duty, Error, acme_names, https, protocol};
use crate::keys;

const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between two requests for one host, whatever the authority suggests.
const MIN_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum after a failed request, as to an authority that gives no hints.
const FAILURE_INTERVAL: Duration = Duration::from_hours(1);

impl Duty {
    /// Asks about each served certificate as often as the authority suggests, until it is dropped.
    pub(super) async fn follow_hints(&self, settings: &AcmeSettings) {
        // By host and not by certificate, so that a hint that always says "now" cannot cause a loop of orders.
        let mut next_request = BTreeMap::<String, Mono>::new();
        loop {
            self.core.clock.sleep(SCAN_INTERVAL).await;
            let now = self.core.clock.now();
            next_request.retain(|_, at| *at > self.core.clock.monotonic());
            let mut due = scheduled(&self.core.node.view(), now);
            due.retain(|stored| !next_request.contains_key(&stored.host));
            if due.is_empty() {
                continue;
            }
            let account = self.attempt(self.registered_account(settings).boxed()).await;
            for stored in due {
                let pause = match &account {
                    Ok(account) => self.follow_hint(account, &stored).boxed().await,
                    Err(failure) => failure.retry_after.max(FAILURE_INTERVAL),
                };
                next_request.insert(stored.host, self.core.clock.monotonic().saturating_add(pause));
            }
        }
    }

    async fn registered_account(&self, settings: &AcmeSettings) -> Result<Account, Error> {
        let stored = self.core.node.view().get::<AcmeAccount>("").cloned();
        let stored = stored.filter(|stored| stored.directory == settings.directory).ok_or("no account")?;
        let key = keys::data_key(&self.core)?;
        protocol::open(https::client(settings, &self.core.clock)?, &stored, &key).await
    }

    /// Returns how long to wait before asking again.
    async fn follow_hint(&self, account: &Account, stored: &AcmeCertificate) -> Duration {
        let host = stored.host.as_str();
        let Some(issued) = &stored.issued else { return MIN_INTERVAL };
        let (window, ask_again) = match self.attempt(protocol::renewal_window(account, issued).boxed()).await
        {
            Ok(hint) => hint,
            Err(failure) => {
                debug!(host, error = failure.message, "no renewal hint");
                return failure.retry_after.max(FAILURE_INTERVAL);
            }
        };
        if let Some(due_ms) = new_due_ms(stored.due_ms, issued, window, &mut Rng::from_entropy()) {
            let advice = AcmeReschedule { host: host.to_owned(), not_after_ms: issued.not_after_ms, due_ms };
            if self.submit(Action::Reschedule(advice)).await.is_err() {
                return MIN_INTERVAL;
            }
            info!(host, due = %Timestamp::from_millis(due_ms), "moved a renewal on the authority's advice");
        }
        ask_again.max(MIN_INTERVAL)
    }
}

/// The routed certificates whose renewal can be moved.
fn scheduled(view: &State, now: Timestamp) -> Vec<AcmeCertificate> {
    let stored = acme_names(view).into_keys().filter_map(|name| view.get::<AcmeCertificate>(&name));
    stored.filter(|one| awaits_renewal(one, now.as_millis())).cloned().collect()
}

/// A random time in `window`, unless `due_ms` is in it already. The last quarter of the validity is kept for retries.
fn new_due_ms(due_ms: u64, issued: &AcmeIssued, window: Range<u64>, rng: &mut Rng) -> Option<u64> {
    let latest = issued.not_after_ms - issued.not_after_ms.saturating_sub(issued.not_before_ms) / 4;
    let start = window.start.min(latest);
    let end = window.end.min(latest);
    let is_needed = !window.is_empty() && !(start..=end).contains(&due_ms);
    is_needed.then(|| rng.between(start, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_moves_into_the_window_but_not_near_the_expiry() {
        let issued = AcmeIssued { not_before_ms: 1_000, not_after_ms: 2_200, ..AcmeIssued::default() };
        let mut rng = Rng::seeded(1);
        let mut moved = |due_ms, window| new_due_ms(due_ms, &issued, window, &mut rng);
        assert_eq!(moved(1_800, 1_700..1_850), None);
        assert!(moved(1_800, 1_100..1_200).is_some_and(|due_ms| (1_100..=1_200).contains(&due_ms)));
        assert_eq!(moved(1_800, 2_100..9_000), Some(1_900));
        assert_eq!(moved(1_900, 2_100..9_000), None);
        assert_eq!(moved(1_800, Range { start: 1_200, end: 1_100 }), None);
    }
}
