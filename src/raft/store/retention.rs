//! Snapshot and purge policy.
//!
//! openraft snapshots by entry count, but an entry can be a few bytes or a mebibyte, so this module also
//! counts bytes.
//!
//! It counts state changes too, because they determine replay time. Under load it snapshots when the changes
//! equal the number of objects, so that both cost about the same. When quiet, a fraction of that suffices.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::Fatal;
use quorate_model::RaftId;
use quorate_storage::{LogStore, SnapshotStore};

use crate::config::staggered;
use crate::core::Core;
use crate::error::FatalError;
use crate::membership::roster::Roster;
use crate::status::Metrics;
use crate::types::TypeConfig;

/// Poll interval. A simulated manager lives for only seconds.
const INTERVAL: Duration = Duration::from_millis(if cfg!(quorate_sim) { 20 } else { 1000 });
/// Samples of the log position per `limit` bytes.
const SAMPLES: u64 = 32;

/// Entries that a lagging member needs are kept up to this multiple of `limit`.
const CATCH_UP_FACTOR: u64 = 2;

/// With fewer changes per poll, the cluster is quiet.
const QUIET_CHANGES: u64 = 2_000;
/// When quiet, snapshot after one change per this many objects.
const QUIET_DIVISOR: u64 = 8;

/// Log indexes, and bytes written since startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Extent {
    last: u64,
    written: u64,
    snapshot: u64,
    purged: u64,
    /// On the leader: the index that every reachable member has or is getting by snapshot. Purging beyond it
    /// would send a slow member one snapshot after another.
    replicated: Option<u64>,
}

/// What a restart would have to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Work {
    /// Objects in the state.
    pub(crate) objects: u64,
    /// Changes since the newest snapshot.
    pub(crate) unsaved: u64,
}

/// Triggers snapshots by replay cost.
#[derive(Debug)]
struct ReplayCost {
    /// Minimum changes between snapshots.
    least: u64,
    /// Unsaved changes at the last poll.
    unsaved: u64,
}

impl ReplayCost {
    fn evaluate(&mut self, now: Work) -> bool {
        let new = now.unsaved.saturating_sub(std::mem::replace(&mut self.unsaved, now.unsaved));
        let worth = if new < QUIET_CHANGES { now.objects / QUIET_DIVISOR } else { now.objects };
        now.unsaved >= worth.max(self.least)
    }
}

/// Actions to take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Steps {
    /// Build a snapshot.
    build: bool,
    /// Purge up to this index.
    purge: Option<u64>,
}

#[derive(Debug)]
struct Retention {
    /// Log bytes that trigger a snapshot.
    limit: u64,
    /// Entries kept behind a snapshot, subject to the byte limit.
    keep: u64,
    /// Pairs of last index and bytes written, oldest first.
    samples: VecDeque<(u64, u64)>,
}

impl Retention {
    /// Starts tracking a log that ends at `last`.
    fn new(limit: u64, keep: u64, last: u64) -> Self {
        Self { limit, keep, samples: VecDeque::from([(last, 0)]) }
    }

    /// `snapshot_bytes`, the newest snapshot's size, raises the threshold so that snapshots write no more
    /// than the log.
    fn evaluate(&mut self, now: Extent, snapshot_bytes: u64) -> Steps {
        if self.samples.back().is_none_or(|(_, written)| now.written - written >= self.limit / SAMPLES) {
            self.samples.push_back((now.last, now.written));
        }
        // Keep one sample at or below the purged index.
        while self.samples.get(1).is_some_and(|(index, _)| *index <= now.purged) {
            self.samples.pop_front();
        }
        let since = |index: u64| {
            let before = self.samples.iter().take_while(|(last, _)| *last <= index).last();
            now.written - before.or(self.samples.front()).map_or(now.written, |(_, written)| *written)
        };
        let build = since(now.snapshot) >= self.limit.max(snapshot_bytes);
        let old = self
            .samples
            .iter()
            .take_while(|(last, written)| *last <= now.snapshot && now.written - written >= self.limit / 4);
        let upto = old.last().map_or(0, |(last, _)| *last).max(now.snapshot.saturating_sub(self.keep));
        let retained = now.replicated.filter(|replicated| {
            *replicated >= now.purged && since(*replicated) <= self.limit * CATCH_UP_FACTOR
        });
        let upto = upto.min(retained.unwrap_or(upto));
        Steps { build, purge: Some(upto).filter(|upto| *upto > now.purged) }
    }
}

/// Applies the policy periodically.
pub(crate) async fn watch(
    core: Arc<Core>,
    log: LogStore,
    snapshots: SnapshotStore,
) -> Result<(), FatalError> {
    let limit = core.config.log_bytes;
    let keep = core.config.keep_logs;
    let mut retention = Retention::new(limit, keep, core.metrics().last_log_index.unwrap_or(0));
    let mut replay_cost =
        ReplayCost { least: staggered(core.config.snapshot_changes, RaftId(core.id)), unsaved: 0 };
    loop {
        core.tick(INTERVAL).await;
        let metrics = core.metrics();
        let index = |id: &Option<crate::types::LogId>| id.as_ref().map_or(0, |id| id.index);
        let now = Extent {
            last: metrics.last_log_index.unwrap_or(0),
            written: log.stats().bytes,
            snapshot: index(&metrics.snapshot),
            purged: index(&metrics.purged),
            replicated: replicated(&core, &metrics),
        };
        let trigger = core.raft.trigger();
        let steps = retention.evaluate(now, snapshots.newest().map_or(0, |snapshot| snapshot.file_len()));
        if let Some(upto) = steps.purge {
            trigger.purge_log(upto).await.or_else(ignore_shutdown)?;
        }
        if replay_cost.evaluate(core.published.work()) || steps.build {
            // Has no effect while a snapshot is being built.
            trigger.snapshot().await.or_else(ignore_shutdown)?;
        }
    }
}

fn ignore_shutdown(error: Fatal<TypeConfig>) -> Result<(), FatalError> {
    match error {
        Fatal::Stopped => Ok(()),
        error => Err(FatalError::Core(error.to_string())),
    }
}

/// The lowest index that reachable members have or are getting by snapshot.
fn replicated(core: &Core, metrics: &Metrics) -> Option<u64> {
    let snapshots = core.peers.snapshots();
    let last = metrics.last_log_index.unwrap_or(0);
    let members = Roster::new(metrics, core.silence()).members;
    let others = members.iter().filter(|(id, member)| **id != core.id && member.answers);
    others
        .filter_map(|(id, member)| snapshots.get(id).copied().or(Some(last - member.behind?.min(last))))
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 3200;

    #[test]
    fn a_snapshot_is_built_for_bytes_and_what_it_covers_goes_but_for_the_newest() {
        let mut retention = Retention::new(LIMIT, u64::MAX, 0);
        let mut now = Extent::default();
        let mut built = 0;
        // Each entry has a hundred bytes.
        for last in 1..=100 {
            now = Extent { last, written: last * 100, ..now };
            let step = retention.evaluate(now, 0);
            now.purged = step.purge.unwrap_or(now.purged);
            if step.build {
                now.snapshot = last;
                built += 1;
            }
            assert!(now.written - now.purged * 100 <= 2 * LIMIT, "{now:?}");
        }
        assert!(built >= 3, "{built}");
        assert!(now.last - now.purged >= LIMIT / 400, "followers that lag a little find what they need");
        assert!(retention.samples.len() as u64 <= 2 * SAMPLES + 2);
    }

    #[test]
    fn a_snapshot_is_built_when_a_restart_would_have_as_much_to_do_again_as_to_load() {
        let mut replay_cost = ReplayCost { least: 50_000, unsaved: 0 };
        let cases = [
            // (objects, changes since the snapshot, whether one is built)
            (1_000, 49_999, false),
            (1_000, 50_000, true),
            // Many come, and the state is large.
            (1_000_000, 200_000, false),
            (1_000_000, 990_000, false),
            (1_000_000, 1_000_000, true),
            // A new snapshot, and a calm time after many changes.
            (1_000_000, 10_000, false),
            (1_000_000, 120_000, false),
            (1_000_000, 121_000, false),
            (1_000_000, 124_999, false),
            (1_000_000, 125_000, true),
            (1_000_000, 200_000, false),
            (1_000_000, 200_000, true),
        ];
        for (objects, unsaved, built) in cases {
            assert_eq!(
                replay_cost.evaluate(Work { objects, unsaved }),
                built,
                "{unsaved} changes of {objects} objects"
            );
        }
    }

    #[test]
    fn small_entries_stay_behind_a_snapshot_by_their_number() {
        let mut retention = Retention::new(LIMIT, 10, 0);
        let at = |snapshot, purged| Extent { last: 20, written: 20, snapshot, purged, replicated: None };
        assert_eq!(retention.evaluate(at(8, 0), 0), Steps::default());
        assert_eq!(retention.evaluate(at(18, 0), 0).purge, Some(8));
        assert_eq!(retention.evaluate(at(18, 8), 0), Steps::default());
    }

    #[test]
    fn entries_are_kept_for_a_lagging_member_up_to_a_limit() {
        let at =
            |last, replicated| Extent { last, written: last * 100, snapshot: last, purged: 20, replicated };
        for (last, replicated, purged) in [
            (40, Some(30), Some(30)),
            (40, None, Some(40)),
            // It will get a snapshot all the same.
            (40, Some(10), Some(40)),
            // The others must not wait for one that never arrives.
            (20 + 3 * LIMIT / 100, Some(21), Some(20 + 3 * LIMIT / 100)),
        ] {
            let mut retention = Retention::new(LIMIT, 0, 0);
            for index in 0..last {
                let _ = retention.evaluate(Extent { snapshot: 0, purged: 0, ..at(index, None) }, 0);
            }
            assert_eq!(retention.evaluate(at(last, replicated), 0).purge, purged, "{last} {replicated:?}");
        }
    }

    #[test]
    fn what_a_snapshot_covers_goes_though_the_next_one_is_due_at_each_look() {
        let mut retention = Retention::new(LIMIT, u64::MAX, 0);
        let at =
            |last, snapshot| Extent { last, written: last * LIMIT, snapshot, purged: 0, replicated: None };
        assert_eq!(retention.evaluate(at(10, 0), 0), Steps { build: true, purge: None });
        assert_eq!(retention.evaluate(at(20, 10), 0), Steps { build: true, purge: Some(10) });
    }

    #[test]
    fn a_snapshot_larger_than_the_limit_has_to_be_worth_its_bytes() {
        let mut retention = Retention::new(LIMIT, u64::MAX, 0);
        let at = |written| Extent { last: written / 100, written, snapshot: 0, purged: 0, replicated: None };
        for (written, build) in [(0, false), (LIMIT, false), (2 * LIMIT, true)] {
            assert_eq!(retention.evaluate(at(written), 2 * LIMIT).build, build, "{written}");
        }
    }
}
