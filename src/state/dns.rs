//! DNS zones, and what the cluster has published in them. Credentials arrive sealed; the leader talks to the provider.

mod hosts;
mod targets;
#[cfg(test)]
mod tests;

pub use self::{
    hosts::{DnsStatus, RoutedHost, is_left_alone, is_within, manages},
    targets::{DnsTargets, DnsWait, PUBLIC_ADDRESS_LABEL, parse_addresses},
};
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State, acme,
    apply::Transaction,
    pb::{DnsChallenge, DnsHost, DnsOperation, DnsWithdrawal, DnsZone, DnsZoneChange, dns_operation::Action},
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<DnsZone>(), Kind::of::<DnsHost>(), Kind::of::<DnsWithdrawal>(), Kind::of::<DnsChallenge>()];

const MAX_ZONES: usize = 256;

impl Resource for DnsZone {
    const KIND: u32 = 140;

    fn key(&self) -> String {
        self.name.clone()
    }
}

impl Resource for DnsHost {
    const KIND: u32 = 141;

    fn key(&self) -> String {
        self.host.clone()
    }
}

impl Resource for DnsWithdrawal {
    const KIND: u32 = 142;

    fn key(&self) -> String {
        self.address.clone()
    }
}

impl Resource for DnsChallenge {
    const KIND: u32 = 143;

    fn key(&self) -> String {
        format!("{}/{}/{}", self.zone, self.host, self.value)
    }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        DnsOperation { action: Some(action) }.into()
    }
}

/// The zone of exactly this name.
///
/// # Errors
/// There is none.
pub fn find<'a>(state: &'a State, name: &str) -> Result<&'a DnsZone, Rejection> {
    state.get(name).ok_or_else(|| {
        Rejection::new(
            ErrorKind::NotFound,
            format!("there is no DNS zone {name}: see quorate gateway dns ls"),
        )
    })
}

/// When a zone was last set, or 0 if it does not exist.
#[must_use]
pub fn zone_revision(state: &State, name: &str) -> u64 {
    state.stored(DnsZone::KIND, name).map_or(0, |stored| stored.changed.0)
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &DnsOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::SetZone(change)) => set_zone(tx, change)?,
        Some(Action::DeleteZone(name)) => delete_zone(tx, name)?,
        Some(Action::Report(host)) => report(tx, host)?,
        Some(Action::Forget(host)) => {
            tx.delete::<DnsHost>(host);
        }
        Some(Action::AddChallenge(challenge)) => {
            find(tx.state, &challenge.zone)?;
            tx.put(challenge.clone());
        }
        Some(Action::RemoveChallenge(challenge)) => {
            tx.delete::<DnsChallenge>(&challenge.key());
        }
        None => return Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
    Ok(Receipt::Done)
}

fn set_zone(tx: &mut Transaction<'_>, change: &DnsZoneChange) -> Result<(), Rejection> {
    let zone =
        change.zone.as_ref().ok_or_else(|| Rejection::new(ErrorKind::Invalid, "the zone is missing"))?;
    acme::check_key(tx.state, &zone.key_id)?;
    if zone_revision(tx.state, &zone.name) != change.expected_revision {
        return Err(Rejection::new(ErrorKind::Conflict, "the zone changed during the request: try again"));
    }
    let is_new = change.expected_revision == 0;
    if is_new && tx.state.count::<DnsZone>() >= MAX_ZONES {
        let message = format!("a cluster can have at most {MAX_ZONES} DNS zones: remove one");
        return Err(Rejection::new(ErrorKind::QuotaExceeded, message));
    }
    let before = tx.state.clone();
    let epoch = match before.get::<DnsZone>(&zone.name) {
        Some(old) if change.keep_paused => old.epoch,
        _ => before.epoch().0,
    };
    tx.put(DnsZone { epoch, ..zone.clone() });
    for host in &change.take_over {
        let old = tx.state.get::<DnsHost>(host).cloned().unwrap_or_default();
        tx.put(DnsHost { host: host.clone(), zone: zone.name.clone(), take_over: true, ..old });
    }
    acme::keep_wildcards(tx, &before);
    acme::retry_within(tx, &zone.name);
    Ok(())
}

fn delete_zone(tx: &mut Transaction<'_>, name: &str) -> Result<(), Rejection> {
    let before = tx.state.clone();
    find(&before, name)?;
    for host in before.list::<DnsHost>("").filter(|host| host.zone == name) {
        tx.delete::<DnsHost>(&host.host);
    }
    for challenge in before.list::<DnsChallenge>("").filter(|challenge| challenge.zone == name) {
        tx.delete::<DnsChallenge>(&challenge.key());
    }
    tx.delete::<DnsZone>(name);
    acme::keep_wildcards(tx, &before);
    Ok(())
}

fn report(tx: &mut Transaction<'_>, new: &DnsHost) -> Result<(), Rejection> {
    let before = tx.state.clone();
    find(&before, &new.zone)?;
    let now_ms = before.now().as_millis();
    for expired in before.list::<DnsWithdrawal>("").filter(|one| one.cached_until_ms <= now_ms) {
        tx.delete::<DnsWithdrawal>(&expired.address);
    }
    let old = before.get::<DnsHost>(&new.host).cloned().unwrap_or_default();
    let expiry_ms = now_ms.saturating_add(u64::from(old.ttl_seconds) * 1_000);
    for address in old.addresses.iter().filter(|address| !new.addresses.contains(address)) {
        let earlier_ms = before.get::<DnsWithdrawal>(address).map_or(0, |one| one.cached_until_ms);
        tx.put(DnsWithdrawal { address: address.clone(), cached_until_ms: expiry_ms.max(earlier_ms) });
    }
    let is_published = new.error.is_empty() && !new.addresses.is_empty();
    tx.put(DnsHost { take_over: old.take_over && !is_published, ..new.clone() });
    Ok(())
}

/// One line for log listings.
pub(crate) fn summary(operation: &DnsOperation) -> String {
    match &operation.action {
        Some(Action::SetZone(change)) => {
            format!("set DNS zone {}", change.zone.as_ref().map_or("", |zone| zone.name.as_str()))
        }
        Some(Action::DeleteZone(name)) => format!("delete DNS zone {name}"),
        Some(Action::Report(host)) => format!("update the DNS records of {}", host.host),
        Some(Action::Forget(host)) => format!("forget the DNS records of {host}"),
        Some(Action::AddChallenge(challenge)) => format!("add a DNS challenge for {}", challenge.host),
        Some(Action::RemoveChallenge(challenge)) => format!("remove a DNS challenge for {}", challenge.host),
        None => String::new(),
    }
}
