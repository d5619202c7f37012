//! Keeps a node's certificate, roots and role current by long-polling the managers.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_base::{Backoff, Clock, Rng, Timestamp, sync::lock};
use quorate_proto::ca as pb;
use tracing::{debug, info, warn};

use crate::{
    Certificate, ManagerAddresses, PkiError, Role, Tls, directory,
    enroll::{client, leader_client},
    tls::KeyedCertificate,
    verify::Roots,
};

/// How long a manager holds a renewal request while nothing changes.
pub const RENEWAL_POLL: Duration = Duration::from_secs(10);
/// How much longer the response may take.
const MARGIN: Duration = Duration::from_secs(5);
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_secs(2));
/// The pause after a working connection fails, so that new handshakes do not compete with an election.
const AFTER_LOSS: Duration = Duration::from_millis(200);
/// Consecutive failures between warnings.
const WARN_EVERY: u32 = 60;
/// How often the operator's API certificate is read again.
const RELOAD: Duration = Duration::from_secs(10);

/// A node's place in its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The role in its certificate.
    pub role: Role,
    /// Whether the cluster refuses its key.
    pub removed: bool,
    /// The last known managers.
    pub managers: Vec<ManagerAddresses>,
}

impl Tls {
    /// Renews the certificate at half its lifetime, and follows changes of role and root. `seeds` are managers' agent
    /// ports, in addition to those learned from the cluster.
    pub async fn renew(self, seeds: Vec<String>) -> Infallible {
        tokio::select! {
            never = Box::pin(self.follow(&seeds)) => never,
            never = self.reload_api_certificate() => never,
        }
    }

    async fn follow(&self, seeds: &[String]) -> Infallible {
        let mut rng = Rng::from_entropy();
        let mut turn = usize::from(rng.bytes::<1>()[0]);
        let mut delays = RETRY.delays(rng);
        let mut local = self.shared.local.subscribe();
        let mut revision = self.certificate().and_then(|own| own.revision).unwrap_or(0);
        let mut next = None;
        let mut redirected_by: Option<String> = None;
        loop {
            local.mark_unchanged();
            let all = self.addresses(seeds);
            turn += 1;
            let address =
                next.take().or_else(|| all.get(turn % all.len().max(1)).cloned()).unwrap_or_default();
            let follower = redirected_by.take();
            let mut settled = false;
            let result = tokio::select! {
                result = self.poll(&address, follower.as_deref(), &mut revision, || settled = true) => result,
                _ = local.changed() => Ok(None),
            };
            if settled {
                delays.reset();
                if matches!(result, Err(PkiError::Unavailable(_))) {
                    tokio::time::sleep(AFTER_LOSS).await;
                }
            }
            match result {
                Ok(target) => {
                    next = target;
                    let is_redirect = next.as_ref().is_some_and(|next| *next != address);
                    redirected_by = is_redirect.then_some(address);
                }
                Err(PkiError::Refused(reason)) => {
                    if self
                        .shared
                        .membership
                        .send_if_modified(|now| !std::mem::replace(&mut now.removed, true))
                    {
                        warn!(reason, "the cluster refuses this node's certificate");
                    }
                }
                Err(error) if (delays.attempts() + 1).is_multiple_of(WARN_EVERY) => {
                    warn!(%error, address, "cannot reach the certificate authority; retrying");
                }
                Err(error) => debug!(%error, address, "cannot reach the certificate authority"),
            }
            tokio::time::sleep(delays.next_delay()).await;
        }
    }

    /// Polls over one connection. Returns the address to connect to next, if it matters.
    async fn poll(
        &self,
        address: &str,
        redirected_by: Option<&str>,
        revision: &mut u64,
        mut settled: impl FnMut(),
    ) -> Result<Option<String>, PkiError> {
        let mut client = match redirected_by {
            Some(follower) => leader_client(self, address, follower)?,
            None => client(self, address)?,
        };
        let mut wait = false;
        loop {
            let own =
                self.certificate().ok_or_else(|| PkiError::invalid("there is no certificate to renew"))?;
            let mut names = self.shared.local.borrow().names.clone();
            names.extend(self.shared.local.borrow().floating.iter().cloned());
            let lacks_names = own.role() == Some(Role::Manager) && !names.is_subset(&own.names);
            let reissue = lacks_names || is_due(&own, Clock::system().now());
            let request = pb::RenewRequest {
                reissue,
                names: Vec::from_iter(names),
                roots: self.roots(),
                revision: *revision,
                wait,
            };
            let limit = if wait { RENEWAL_POLL + MARGIN } else { MARGIN };
            let response = tokio::time::timeout(limit, client.renew(request)).await;
            let response = response.map_err(|_| PkiError::Unavailable("timed out".to_owned()))??.into_inner();
            // A manager without a leader, such as this node's own, may not know of the removal.
            if response.stale && self.shared.membership.borrow().removed {
                return Ok(None);
            }
            if let Some(mut enrollment) = response.enrollment {
                if response.stale {
                    let known = self.shared.membership.borrow().managers.clone();
                    enrollment.managers = with_new_managers(known, enrollment.managers);
                }
                *revision = enrollment.revision;
                let reissued = !enrollment.certificate.is_empty();
                self.install(enrollment).await?;
                if reissued {
                    // Presenting the new certificate confirms the renewal.
                    return Ok(Some(address.to_owned()));
                }
            }
            if response.stale || !response.redirect.is_empty() {
                return Ok(Some(response.redirect).filter(|leader| !leader.is_empty()));
            }
            settled();
            wait = true;
        }
    }

    /// Starts using an enrollment, even if it cannot be saved: a full disk must not let the certificate expire.
    async fn install(&self, enrollment: pb::Enrollment) -> Result<(), PkiError> {
        let (Some(mut own), Some(dir)) = (self.material().own, self.dir().map(ToOwned::to_owned)) else {
            return Err(PkiError::invalid("only a node's certificate can be renewed"));
        };
        let roots = Roots::parse(&enrollment.roots)?;
        let renewed = !enrollment.certificate.is_empty();
        if renewed {
            own = Arc::new(KeyedCertificate::new(&enrollment.certificate, own.keyed.key.clone())?);
        }
        let role = own.certificate.role().unwrap_or(Role::Agent);
        let membership = Membership { role, removed: false, managers: enrollment.managers.clone() };
        let saved = tokio::task::spawn_blocking(move || {
            directory::remove_bootstrap(&dir)?;
            if renewed {
                directory::write(&dir, directory::CERTIFICATE, &enrollment.certificate)?;
            }
            directory::write(&dir, directory::ROOTS, &enrollment.roots)?;
            directory::write_managers(&dir, &enrollment.managers)
        });
        if let Ok(Err(error)) = saved.await {
            warn!(%error, "cannot save the node's certificates");
        }
        if renewed {
            info!(%role, expires = %own.certificate.not_after, "renewed the node certificate");
        }
        {
            let mut material = lock(&self.shared.material);
            material.own = Some(own);
            material.roots = Some(roots);
        }
        self.shared.membership.send_if_modified(|now| std::mem::replace(now, membership) != *now);
        Ok(())
    }

    /// The agent ports of all known managers.
    pub(crate) fn addresses(&self, seeds: &[String]) -> Vec<String> {
        let mut all = seeds.to_vec();
        all.extend(self.shared.membership.borrow().managers.iter().map(|manager| manager.agents.clone()));
        all.extend(self.shared.local.borrow().address.clone());
        all.extend(self.shared.local.borrow().leader.clone());
        all.sort();
        all.dedup();
        all
    }

    async fn reload_api_certificate(&self) -> Infallible {
        loop {
            tokio::time::sleep(RELOAD).await;
            let (Some(api), tls) = (self.material().api, self.clone()) else { continue };
            let loaded = tokio::task::spawn_blocking(move || tls.set_api_certificate(&api.1, &api.2));
            if let Ok(Err(error)) = loaded.await {
                warn!(%error, "cannot reload the API certificate; keeping the previous one");
            }
        }
    }
}

/// What a node learns from the list of a manager without a leader.
///
/// Managers that have all moved list their old addresses until they have a leader again, so known ones keep theirs. A manager that
/// was just removed, though, may be the only one left to name its successors.
fn with_new_managers(
    mut known: Vec<ManagerAddresses>,
    mut listed: Vec<ManagerAddresses>,
) -> Vec<ManagerAddresses> {
    listed.retain(|manager| known.iter().all(|other| other.name != manager.name));
    known.append(&mut listed);
    known
}

/// Whether half its lifetime has passed, or it was issued by a clock that was ahead.
fn is_due(certificate: &Certificate, now: Timestamp) -> bool {
    let issued = certificate.issued_at();
    now < certificate.not_before || now.since(issued) >= certificate.not_after.since(issued) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_without_a_leader_adds_managers_and_changes_no_address() {
        let at = |name: &str, agents: &str| ManagerAddresses {
            name: name.to_owned(),
            agents: agents.to_owned(),
            ..ManagerAddresses::default()
        };
        let known = vec![at("m1", "moved:7421"), at("m2", "b:7421")];
        let merged = with_new_managers(known.clone(), vec![at("m1", "a:7421"), at("m3", "c:7421")]);
        assert_eq!(merged, [known, vec![at("m3", "c:7421")]].concat());
    }
}
