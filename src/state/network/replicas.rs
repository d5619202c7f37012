//! The stable addresses of replicas. They come from the range of virtual addresses, and last as long as the job.

use quorate_model::{JobId, JobSpec, Slot};

use super::{claims, settings};
use crate::{
    State,
    pb::{NetworkClaim, ServiceRecord},
};

/// Later slots get no stable address, so that one job cannot use up the range.
const MAX_SLOTS: u32 = 256;

/// The address that a slot has, or would get. `None` if it is to use its tasks' own.
pub(super) fn address(state: &State, spec: &JobSpec, service: &ServiceRecord, slot: Slot) -> Option<u32> {
    if spec.replica_name().is_none() || service.vip == 0 || slot.0 >= MAX_SLOTS {
        return None;
    }
    let is_taken = |address| address == service.vip || claims::is_claimed(state, &claims::vip_key(address));
    let known = service.replica_addresses.get(&slot.0).copied();
    known.or_else(|| settings::vip_pool(state.network_settings()).find(state, 1, &is_taken))
}

/// Records the result of [`address`].
pub(super) fn keep(state: &mut State, job: JobId, slot: u32, address: u32) {
    let service = state.job(job).and_then(|job| state.service(job));
    let Some(mut service) = service.filter(|one| !one.replica_addresses.contains_key(&slot)).cloned() else {
        return;
    };
    service.replica_addresses.insert(slot, address);
    settings::vip_pool(state.network_settings()).advance(state, address);
    state.put_unwatched(NetworkClaim { key: claims::vip_key(address), job: job.0 });
    // The API does not show these addresses as part of the service, so watchers see no change.
    state.put_unwatched(service);
}

/// Carries the addresses over to a service's new record. The first slot gets its own at once, so that the job's name has the
/// same address before and after its first task is placed.
pub(super) fn carry_over(state: &State, spec: &JobSpec, old: &ServiceRecord, new: &mut ServiceRecord) {
    let pool = settings::vip_pool(state.network_settings());
    new.replica_addresses = old.replica_addresses.clone();
    new.replica_addresses.retain(|_, address| pool.contains(*address));
    if let Some(first) = address(state, spec, new, Slot(0)).filter(|_| !spec.kind.is_global()) {
        new.replica_addresses.insert(0, first);
    }
}
