//! The resources that namespace quotas limit.

use std::collections::BTreeMap;

use crate::{Invalid, JobSpec, caps::Cap, quantity};

/// Amounts by resource.
pub type Amounts = BTreeMap<String, u64>;

/// Reserved millicores.
pub const CPU: &str = "cpu";
/// Reserved bytes of memory.
pub const MEMORY: &str = "memory";
/// Concurrent tasks.
pub const TASKS: &str = "tasks";
/// Active jobs.
pub const JOBS: &str = "jobs";
/// Followed by the name of a counted device.
pub const DEVICE_PREFIX: &str = "device/";

/// The amount of a resource; 0 if it is missing.
#[must_use]
pub fn amount(amounts: &Amounts, resource: &str) -> u64 {
    amounts.get(resource).copied().unwrap_or(0)
}

/// Adds `more` to `total`, saturating.
pub fn add(total: &mut Amounts, more: &Amounts) {
    for (resource, more) in more {
        let sum = total.entry(resource.clone()).or_default();
        *sum = sum.saturating_add(*more);
    }
}

/// What an active job with this many tasks counts, without zeros.
#[must_use]
pub fn demand(spec: &JobSpec, tasks: u64) -> Amounts {
    let reserve = spec.reserve();
    let fixed = [(CPU, reserve.cpu_millis), (MEMORY, reserve.memory_bytes), (TASKS, 1)];
    let mut amounts = Amounts::from(fixed.map(|(resource, each)| (resource.to_owned(), each)));
    for (name, count) in spec.devices() {
        *amounts.entry(format!("{DEVICE_PREFIX}{name}")).or_default() += u64::from(count);
    }
    amounts.values_mut().for_each(|each| *each = each.saturating_mul(tasks));
    amounts.retain(|_, total| *total > 0);
    amounts.insert(JOBS.to_owned(), 1);
    amounts
}

/// Formats an amount in its resource's unit.
#[must_use]
pub fn display(resource: &str, amount: u64) -> String {
    match resource {
        CPU => quantity::cpu(amount),
        MEMORY if amount > 0 => quantity::memory(amount),
        _ => Cap::named(resource).map_or_else(|| amount.to_string(), |cap| cap.display(amount)),
    }
}

/// Checks the name of a resource.
///
/// # Errors
/// [`Invalid`] at `path` if a quota cannot limit it.
pub fn check_resource(path: &str, resource: &str) -> Result<(), Invalid> {
    match resource.strip_prefix(DEVICE_PREFIX) {
        Some(device) => crate::Name::parse(path, device).map(drop),
        None if [CPU, MEMORY, TASKS, JOBS].contains(&resource) || Cap::named(resource).is_some() => Ok(()),
        None => {
            let shown = crate::task::cut(resource, 64);
            Err(Invalid::new(
                path,
                format!(
                    "unknown resource {shown:?}: use cpu, memory, tasks, jobs, device/NAME or a cap that quorate quota ls shows"
                ),
            ))
        }
    }
}
