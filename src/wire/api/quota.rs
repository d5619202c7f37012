//! The API form of quotas and usage.

use std::cmp::Reverse;

use quorate_model::{
    JobId, Name,
    caps::Cap,
    quota::{Amounts, add, amount},
};
use quorate_state::{State, pb::QuotaRecord};

use crate::generated::api as pb;

/// The maximum number of jobs in a usage breakdown.
const MAX_JOBS: usize = 100;

fn job_name(state: &State, id: u32) -> String {
    state.job(JobId(id)).map(|job| job.name.to_string()).unwrap_or_default()
}

/// A stored quota.
#[must_use]
pub fn quota(state: &State, record: &QuotaRecord) -> pb::Quota {
    let QuotaRecord { namespace, limits, mut used } = record.clone();
    if let Ok(name) = namespace.parse() {
        add(&mut used, &state.lingering(&name, |_| true));
    }
    let waiting = state.waiting_for_quota(&namespace);
    let waiting_nodes = waiting.map(|charge| (job_name(state, charge.job), charge.waiting_nodes)).collect();
    pb::Quota { namespace, limits, used, waiting_nodes }
}

/// The limits and usage of any namespace, and its largest jobs.
#[must_use]
pub fn namespace_usage(state: &State, namespace: &Name) -> (pb::Quota, Vec<pb::QuotaJobUsage>) {
    let mut charges = state.quota_charges(namespace);
    let total = state.quota(namespace.as_str()).map(|record| quota(state, record)).unwrap_or_else(|| {
        let mut used = Amounts::new();
        charges.iter().for_each(|charge| add(&mut used, &charge.amounts));
        pb::Quota { namespace: namespace.to_string(), used, ..Default::default() }
    });
    let share = |(resource, part): (&String, &u64)| {
        (u128::from(*part) << 32) / u128::from(amount(&total.used, resource).max(1))
    };
    charges.sort_by_cached_key(|charge| Reverse(charge.amounts.iter().map(share).max()));
    let jobs = charges.into_iter().take(MAX_JOBS);
    (
        total,
        jobs.map(|charge| pb::QuotaJobUsage { job: job_name(state, charge.job), used: charge.amounts })
            .collect(),
    )
}

/// The caps of a namespace that has set none.
#[must_use]
pub fn default_caps() -> Amounts {
    Cap::ALL.iter().map(|cap| (cap.name().to_owned(), cap.default_value())).collect()
}

/// The caps of any namespace, with their usage.
#[must_use]
pub fn namespace_caps(state: &State, namespace: &Name) -> pb::NamespaceCaps {
    let usage = state.cap_usage(namespace);
    let caps = Cap::ALL.iter().map(|cap| (cap.name().to_owned(), state.cap(namespace.as_str(), *cap)));
    let used = Cap::ALL.iter().filter(|cap| usage[**cap] > 0).map(|cap| (cap.name().to_owned(), usage[*cap]));
    pb::NamespaceCaps { namespace: namespace.to_string(), caps: caps.collect(), used: used.collect() }
}
