//! Namespace quotas. Jobs are charged for what they declare, so a write is admitted or refused as a whole.

mod admission;
mod charges;
mod grants;
mod holdings;

use quorate_model::{
    InvalidList, JobId, Name,
    caps::Cap,
    quota::{check_resource, display},
};

pub(crate) use self::admission::guard;
pub use self::holdings::Holdings;
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{QuotaCharge, QuotaOperation, QuotaRecord, QuotaSet, quota_operation::Action},
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[Kind::of::<QuotaRecord>(), Kind::of::<QuotaCharge>()];

/// The maximum number of quotas.
pub const MAX_QUOTAS: usize = 1000;
/// The maximum number of limits in one quota, apart from caps.
pub const MAX_LIMITS: usize = 32;

impl Resource for QuotaRecord {
    const KIND: u32 = 75;

    fn key(&self) -> String {
        self.namespace.clone()
    }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        QuotaOperation { action: Some(action) }.into()
    }
}

impl State {
    /// The quota of a namespace, with its usage.
    #[must_use]
    pub fn quota(&self, namespace: &str) -> Option<&QuotaRecord> {
        self.get(namespace)
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &QuotaOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Set(change)) => set(tx.state, change)?,
        Some(Action::Delete(namespace)) if tx.state.quota(namespace).is_none() => {
            return Err(Rejection::new(ErrorKind::NotFound, format!("namespace {namespace} has no quota")));
        }
        Some(Action::Delete(namespace)) => delete(tx.state, namespace),
        Some(Action::Grant(job)) => tx.state.update_grant(JobId(*job)),
        None => return Err(Rejection::new(ErrorKind::Invalid, "unknown quota operation")),
    }
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &QuotaOperation) -> String {
    match &operation.action {
        Some(Action::Set(change)) => format!("set the quota of namespace {}", change.namespace),
        Some(Action::Delete(namespace)) => format!("delete the quota of namespace {namespace}"),
        Some(Action::Grant(job)) => format!("update the nodes that job #{job} may use within its quota"),
        None => "unknown quota operation".to_owned(),
    }
}

/// Describes changed limits for the audit log.
#[must_use]
pub fn describe(limits: &quorate_model::quota::Amounts, remove: &[String]) -> String {
    let set = limits.iter().map(|(resource, limit)| format!("{resource}={}", display(resource, *limit)));
    let removed = remove.iter().map(|resource| format!("{resource}=unlimited"));
    set.chain(removed).take(MAX_LIMITS).collect::<Vec<_>>().join(" ")
}

/// Checks a change on its own, and returns its namespace.
///
/// # Errors
/// It is empty, too large or contradictory, or has an invalid name.
pub fn validate(change: &QuotaSet) -> Result<Name, Rejection> {
    check_size(change.limits.keys())?;
    check_size(change.remove.iter())?;
    let mut out = InvalidList::default();
    if change.limits.is_empty() && change.remove.is_empty() {
        out.push("limits", "set or remove at least one limit");
    }
    out.0.extend(change.limits.keys().filter_map(|resource| check_resource("limits", resource).err()));
    for resource in &change.remove {
        if let Err(invalid) = check_resource("remove", resource) {
            out.0.push(invalid);
        } else if change.limits.contains_key(resource) {
            out.push("remove", format!("{resource} is both set and removed"));
        }
    }
    out.into_result().map_err(Rejection::Invalid)?;
    Name::parse("namespace", &change.namespace).map_err(|invalid| Rejection::Invalid(invalid.into()))
}

fn check_size<'a>(keys: impl Iterator<Item = &'a String>) -> Result<(), Rejection> {
    let limits = keys.filter(|key| Cap::named(key).is_none()).count();
    if limits > MAX_LIMITS {
        let message = format!("too many limits: {limits}, and a quota has at most {MAX_LIMITS}");
        return Err(Rejection::new(ErrorKind::Invalid, message));
    }
    Ok(())
}

fn set(state: &mut State, change: &QuotaSet) -> Result<(), Rejection> {
    let namespace = validate(change)?;
    let old = state.quota(namespace.as_str()).cloned();
    let created = old.is_none();
    let mut quota = QuotaRecord { namespace: namespace.to_string(), ..old.unwrap_or_default() };
    quota.limits.extend(change.limits.clone());
    quota.limits.retain(|resource, _| !change.remove.contains(resource));
    check_size(quota.limits.keys())?;
    if quota.limits.is_empty() {
        delete(state, namespace.as_str());
        return Ok(());
    }
    if created && state.count::<QuotaRecord>() >= MAX_QUOTAS {
        let message = format!("the cluster has reached its limit of {MAX_QUOTAS} quotas: delete some");
        return Err(Rejection::new(ErrorKind::WrongState, message));
    }
    let existing = if created { state.quota_charges(&namespace) } else { Vec::new() };
    state.put_unwatched(quota);
    for charge in existing {
        state.put_charge(charge);
    }
    Ok(())
}

fn delete(state: &mut State, namespace: &str) {
    let keys: Vec<String> = state.list::<QuotaCharge>(&format!("{namespace}/")).map(Resource::key).collect();
    for key in keys {
        state.delete_unwatched::<QuotaCharge>(&key);
    }
    state.delete_unwatched::<QuotaRecord>(namespace);
}
