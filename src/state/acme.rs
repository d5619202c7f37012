//! The ACME account and the gateway's certificates. Keys arrive sealed; the leader talks to the directory.

mod names;
#[cfg(test)]
mod tests;

pub(crate) use self::names::keep_wildcards;
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{
        AcmeAccount, AcmeCertificate, AcmeIssued, AcmeOperation, AcmeProgress, AcmeReschedule, AcmeSettings,
        acme_operation::Action, acme_progress::Step,
    },
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<AcmeSettings>(), Kind::of::<AcmeAccount>(), Kind::of::<AcmeCertificate>()];

/// The delay after a first failed order. It triples, so that a host fails at most five times an hour.
const FIRST_RETRY_MS: u64 = 60_000;
const MAX_RETRY_MS: u64 = 6 * 3_600_000;
/// The minimum time between successful orders, whatever validity the authority grants.
const MIN_RENEWAL_MS: u64 = 10_000;

impl Resource for AcmeSettings {
    const KIND: u32 = 60;

    fn key(&self) -> String {
        String::new()
    }
}

impl Resource for AcmeAccount {
    const KIND: u32 = 61;

    fn key(&self) -> String {
        String::new()
    }
}

impl Resource for AcmeCertificate {
    const KIND: u32 = 62;

    fn key(&self) -> String {
        self.host.clone()
    }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        AcmeOperation { action: Some(action) }.into()
    }
}

/// Whether the next order of a host is a regular renewal that is still ahead. Only that one follows the authority's
/// advice, which must neither delay an order that a user asked for nor shorten a back-off.
#[must_use]
pub const fn awaits_renewal(stored: &AcmeCertificate, now_ms: u64) -> bool {
    stored.failures == 0 && stored.due_ms > now_ms
}

/// When the last third of a certificate's validity begins.
pub(crate) const fn renewal_time(issued: &AcmeIssued) -> u64 {
    issued.not_after_ms - issued.not_after_ms.saturating_sub(issued.not_before_ms) / 3
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &AcmeOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Configure(settings)) => configure(tx, settings),
        Some(Action::Register(account)) => {
            check_directory(tx.state, &account.directory)?;
            check_key(tx.state, &account.key_id)?;
            tx.put(account.clone());
        }
        Some(Action::Progress(progress)) => record(tx, progress)?,
        Some(Action::Forget(host)) => {
            tx.delete::<AcmeCertificate>(host);
        }
        Some(Action::Renew(host)) => {
            let due = AcmeCertificate { due_ms: 0, ..certificate(tx.state, host) };
            tx.put(due);
        }
        Some(Action::Reschedule(advice)) => reschedule(tx, advice),
        None => return Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
    Ok(Receipt::Done)
}

/// Failed orders are retried with the new settings. Another directory also replaces the issued certificates, which
/// are served until then.
fn configure(tx: &mut Transaction<'_>, settings: &AcmeSettings) {
    if tx.state.get("") == Some(settings) {
        return;
    }
    let off = settings.directory.is_empty();
    let moved =
        !off && tx.state.get::<AcmeAccount>("").is_some_and(|old| old.directory != settings.directory);
    for old in tx.state.list::<AcmeCertificate>("").cloned().collect::<Vec<_>>() {
        let due_ms = if moved || old.failures > 0 { 0 } else { old.due_ms };
        tx.put(AcmeCertificate { due_ms, failures: 0, error: String::new(), challenge: None, ..old });
    }
    if off {
        tx.delete::<AcmeSettings>("");
    } else {
        tx.put(settings.clone());
    }
}

/// Makes the failed orders in a DNS zone due, since its new settings may be what they lacked.
pub(crate) fn retry_within(tx: &mut Transaction<'_>, zone: &str) {
    let before = tx.state.clone();
    let failed = before.list::<AcmeCertificate>("").filter(|one| one.failures > 0);
    for old in failed.filter(|one| crate::dns::is_within(&one.host, zone)) {
        tx.put(AcmeCertificate { due_ms: 0, ..old.clone() });
    }
}

fn record(tx: &mut Transaction<'_>, progress: &AcmeProgress) -> Result<(), Rejection> {
    check_directory(tx.state, &progress.directory)?;
    let now = tx.state.now().as_millis();
    let mut stored = AcmeCertificate { challenge: None, ..certificate(tx.state, &progress.host) };
    match &progress.step {
        Some(Step::Challenge(challenge)) => stored.challenge = Some(challenge.clone()),
        Some(Step::Issued(issued)) => {
            check_key(tx.state, &issued.key_id)?;
            stored.due_ms = renewal_time(issued).max(now.saturating_add(MIN_RENEWAL_MS));
            stored.issued = Some(issued.clone());
            stored.failures = 0;
            stored.error = String::new();
        }
        Some(Step::Failed(error)) => {
            let delay = FIRST_RETRY_MS.saturating_mul(3_u64.saturating_pow(stored.failures));
            stored.due_ms = now.saturating_add(delay.min(MAX_RETRY_MS).max(progress.retry_after_ms));
            stored.failures = stored.failures.saturating_add(1);
            stored.error = error.clone();
        }
        None => return Err(Rejection::new(ErrorKind::Invalid, "the order has no step")),
    }
    tx.put(stored);
    Ok(())
}

fn reschedule(tx: &mut Transaction<'_>, advice: &AcmeReschedule) {
    let now = tx.state.now().as_millis();
    let stored = certificate(tx.state, &advice.host);
    let is_same = stored.issued.as_ref().is_some_and(|issued| issued.not_after_ms == advice.not_after_ms);
    if is_same && awaits_renewal(&stored, now) {
        let due_ms = advice.due_ms.max(now.saturating_add(MIN_RENEWAL_MS));
        tx.put(AcmeCertificate { due_ms, ..stored });
    }
}

fn certificate(state: &State, host: &str) -> AcmeCertificate {
    let new = || AcmeCertificate { host: host.to_owned(), ..AcmeCertificate::default() };
    state.get(host).cloned().unwrap_or_else(new)
}

fn check_directory(state: &State, directory: &str) -> Result<(), Rejection> {
    let current = state.get::<AcmeSettings>("").filter(|settings| settings.directory == directory);
    current.map(|_| ()).ok_or_else(|| Rejection::new(ErrorKind::Conflict, "the ACME directory has changed"))
}

pub(crate) fn check_key(state: &State, key_id: &str) -> Result<(), Rejection> {
    let current = state.keyring().filter(|keyring| keyring.key_id == key_id);
    current.map(|_| ()).ok_or_else(|| Rejection::new(ErrorKind::Conflict, "the data key has changed"))
}

/// One line for log listings.
pub(crate) fn summary(operation: &AcmeOperation) -> String {
    match &operation.action {
        Some(Action::Configure(_)) => "configure ACME".to_owned(),
        Some(Action::Register(_)) => "register an ACME account".to_owned(),
        Some(Action::Progress(progress)) => format!("update the certificate of {}", progress.host),
        Some(Action::Forget(host)) => format!("delete the certificate of {host}"),
        Some(Action::Renew(host)) => format!("renew the certificate of {host}"),
        Some(Action::Reschedule(advice)) => format!("reschedule the renewal of {}", advice.host),
        None => String::new(),
    }
}
