//! The manifests between two mirrors. Without them, every file is read again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_archive::mirror::Manifest;
use quorate_base::Mono;
use quorate_base::sync::lock;

/// Bounds how long a change goes unnoticed that no event announces, such as one by the kernel or through a new mount.
pub(super) const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// A standby copy goes on being updated while its replacement is made.
const MAX_STANDBY_COPIES: usize = 2;

/// What a manifest describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::volumes) enum Purpose {
    /// A volume, as its move has sent it.
    Move,
    /// A volume, as its standby copy has it.
    Standby,
    /// A volume, as its staging copy has it.
    Backup,
    /// The staging copy.
    Staging,
    /// A copy that this node receives.
    Copy,
    /// The data of a Compose project, as its takeover has copied it.
    Takeover,
}

/// The name that the engine has for the first volume of a mirror, and what the mirror is for.
pub(super) type Key = (String, Purpose);

/// What one mirror has left.
#[derive(Debug, Clone)]
pub(super) struct Kept {
    /// One for each tree.
    pub(super) manifests: Vec<Manifest>,
    pub(super) full_scan_at: Mono,
}

impl Kept {
    pub(super) fn digests(&self) -> Vec<u128> {
        self.manifests.iter().map(Manifest::digest).collect()
    }
}

/// Newest first, for each key.
#[derive(Debug, Clone, Default)]
pub(in crate::volumes) struct Manifests(Arc<Mutex<BTreeMap<Key, Vec<Kept>>>>);

impl Manifests {
    pub(in crate::volumes) fn forget(&self, volume: &str) {
        lock(&self.0).retain(|(name, _), _| name != volume);
    }

    pub(super) fn take(&self, key: &Key) -> Option<Kept> {
        lock(&self.0).remove(key)?.into_iter().next()
    }

    /// Leaves them in place, so that they outlast a mirror that fails.
    pub(super) fn all(&self, key: &Key) -> Vec<Kept> {
        lock(&self.0).get(key).cloned().unwrap_or_default()
    }

    /// `replaced` has the digests that the mirror has started from.
    pub(super) fn keep(&self, key: &Key, kept: Kept, replaced: &[u128], now: Mono) {
        let mut all = lock(&self.0);
        let abandoned =
            all.values_mut().flatten().filter(|one| now.since(one.full_scan_at) > 2 * FULL_SCAN_INTERVAL);
        abandoned.flat_map(|one| &mut one.manifests).for_each(Manifest::stop_tracking);
        let own = all.entry(key.clone()).or_default();
        // Two copies of an idle volume have the same digests.
        if let Some(position) = own.iter().position(|one| one.digests() == replaced) {
            own.remove(position);
        }
        own.insert(0, kept);
        own.truncate(if key.1 == Purpose::Standby { MAX_STANDBY_COPIES } else { 1 });
    }
}
