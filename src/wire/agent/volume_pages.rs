//! Splits a node's volume reports and orders by bytes.

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::generated::agent::{SyncVolumesRequest, SyncVolumesResponse, VolumeOrders};

/// The size at which a message is full.
const PAGE_BYTES: usize = 1 << 20;

/// Takes entries from the front while there is `room`. The last one may exceed it.
fn fill<T: Message>(entries: &mut Vec<T>, room: &mut usize) -> Vec<T> {
    let fitting = entries.iter().take_while(|entry| {
        let had_room = *room > 0;
        *room = room.saturating_sub(entry.encoded_len() + 4);
        had_room
    });
    let count = fitting.count();
    entries.drain(..count).collect()
}

/// The parts of a report. All but the last are `continued`.
#[must_use]
pub fn report_parts(mut report: SyncVolumesRequest) -> Vec<SyncVolumesRequest> {
    let mut deleted = std::mem::take(&mut report.deleted);
    let mut found = std::mem::take(&mut report.found);
    let mut volumes = std::mem::take(&mut report.volumes);
    let mut parts = Vec::new();
    loop {
        let mut room = PAGE_BYTES;
        let part = SyncVolumesRequest {
            deleted: fill(&mut deleted, &mut room),
            found: fill(&mut found, &mut room),
            volumes: fill(&mut volumes, &mut room),
            ..report.clone()
        };
        if deleted.is_empty() && found.is_empty() && volumes.is_empty() {
            parts.push(part);
            return parts;
        }
        parts.push(SyncVolumesRequest { continued: true, ..part });
    }
}

/// Identifies a node's orders. Never 0.
#[must_use]
pub fn orders_hash(orders: &VolumeOrders) -> u64 {
    xxh3_64(&orders.encode_to_vec()).max(1)
}

/// The page after the first `skip` orders. Deletions come first.
#[must_use]
pub fn orders_page(mut orders: VolumeOrders, skip: u64) -> SyncVolumesResponse {
    let orders_hash = orders_hash(&orders);
    let skip = usize::try_from(skip).unwrap_or(usize::MAX);
    let skipped = orders.delete.drain(..skip.min(orders.delete.len())).count();
    orders.keep.drain(..(skip - skipped).min(orders.keep.len()));
    let mut room = PAGE_BYTES;
    let page =
        VolumeOrders { delete: fill(&mut orders.delete, &mut room), keep: fill(&mut orders.keep, &mut room) };
    let more = !orders.delete.is_empty() || !orders.keep.is_empty();
    SyncVolumesResponse { orders: Some(page), orders_hash, more, recorded: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::agent::{NodeVolume, VolumeStatus};

    fn orders() -> VolumeOrders {
        let volume =
            |id: u32| NodeVolume { id: id.to_string(), stack: "x".repeat(25_000), ..Default::default() };
        let status = |id| VolumeStatus { volume: Some(volume(id)), ..Default::default() };
        VolumeOrders { delete: (0..50).map(volume).collect(), keep: (50..300).map(status).collect() }
    }

    #[test]
    fn pages_are_bounded_and_add_up_to_the_orders() {
        let mut all = VolumeOrders::default();
        loop {
            let page = orders_page(orders(), (all.delete.len() + all.keep.len()) as u64);
            assert!(page.encoded_len() < 2 * PAGE_BYTES);
            all.merge(page.orders.unwrap().encode_to_vec().as_slice()).unwrap();
            if !page.more {
                break;
            }
        }
        assert!(all == orders());
    }

    #[test]
    fn a_large_report_has_bounded_parts() {
        let parts = report_parts(SyncVolumesRequest { volumes: orders().keep, ..Default::default() });
        assert!(parts.iter().all(|part| part.encoded_len() < 2 * PAGE_BYTES));
        assert_eq!(parts.iter().position(|part| !part.continued), Some(parts.len() - 1));
        assert!(parts.into_iter().flat_map(|part| part.volumes).eq(orders().keep));
    }
}
