//! Pure evaluation of disk and memory pressure.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_model::{NodeCondition, quantity};
use quorate_runtime::proc::{Memory, Space};

use crate::config::Pressure;

/// The free space that a task needs to start beside its data.
const ROOM_FOR_A_CONTAINER: u64 = 32 << 20;
/// Percentage points by which usage must recover before a condition clears.
const HYSTERESIS: u64 = 3;
/// Percentage points before disk pressure at which unused images are removed.
const COLLECTION_MARGIN: u64 = 10;

/// A monitored file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Disk {
    pub(super) path: PathBuf,
    pub(super) space: Space,
}

/// Disk and memory readings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Sample {
    pub(super) disks: Vec<Disk>,
    /// A directory whose file system has stopped accepting writes, and so has no room for anything.
    pub(super) failed_disk: Option<PathBuf>,
    pub(super) memory: Option<Memory>,
}

/// Returns the current conditions. An ongoing condition keeps its message, so that changing figures cause no
/// updates.
pub(super) fn evaluate(
    known: &BTreeMap<NodeCondition, String>,
    sample: &Sample,
    limits: &Pressure,
) -> BTreeMap<NodeCondition, String> {
    let found = [
        (NodeCondition::DiskPressure, disk(sample, limits, known.contains_key(&NodeCondition::DiskPressure))),
        (NodeCondition::DiskFull, full_disk(sample, limits, known.contains_key(&NodeCondition::DiskFull))),
        (
            NodeCondition::MemoryPressure,
            memory(sample, limits, known.contains_key(&NodeCondition::MemoryPressure)),
        ),
    ];
    let short = found.into_iter().filter_map(|(condition, text)| Some((condition, text?)));
    short.map(|(condition, text)| (condition, known.get(&condition).cloned().unwrap_or(text))).collect()
}

fn disk(sample: &Sample, limits: &Pressure, lasts: bool) -> Option<String> {
    if let Some(path) = &sample.failed_disk {
        return Some(format!("the disk of {} has become read-only", path.display()));
    }
    let ease = if lasts { HYSTERESIS } else { 0 };
    let max_used = u64::from(limits.disk_used_percent).saturating_sub(ease);
    let min_free = limits.disk_free_bytes.saturating_add(if lasts { limits.disk_free_bytes / 4 } else { 0 });
    let short = |disk: &&Disk| {
        let Space { used, available, .. } = disk.space;
        percent(used, used.saturating_add(available)) >= max_used || available < min_free
    };
    let Disk { path, space } = sample.disks.iter().find(short)?;
    Some(format!(
        "{} % of the disk of {} is used and {} is free (thresholds: {} % used, {} free)",
        percent(space.used, space.used.saturating_add(space.available)),
        path.display(),
        quantity::memory(space.available),
        limits.disk_used_percent,
        quantity::memory(limits.disk_free_bytes)
    ))
}

fn full_disk(sample: &Sample, limits: &Pressure, lasts: bool) -> Option<String> {
    let needed = ROOM_FOR_A_CONTAINER.min(limits.disk_free_bytes);
    let needed = needed + if lasts { needed / 4 } else { 0 };
    let full = sample.disks.iter().find(|disk| disk.space.available < needed).map(|disk| &disk.path);
    let path = sample.failed_disk.as_ref().or(full)?;
    Some(format!("no task can start until the disk of {} has room", path.display()))
}

/// Whether it is time to free space, so that the node keeps taking tasks.
pub(super) fn is_filling_up(space: Space, limits: &Pressure) -> bool {
    let Space { used, available, .. } = space;
    // A threshold of 100 turns the rule off.
    let margin = if limits.disk_used_percent < 100 { COLLECTION_MARGIN } else { 0 };
    let max_used = u64::from(limits.disk_used_percent).saturating_sub(margin);
    percent(used, used.saturating_add(available)) >= max_used
        || available < limits.disk_free_bytes.saturating_mul(2)
}

fn memory(sample: &Sample, limits: &Pressure, lasts: bool) -> Option<String> {
    let Memory { total, available } = sample.memory?;
    let min = u64::from(limits.memory_available_percent) + if lasts { HYSTERESIS } else { 0 };
    let left = percent(available, total);
    (left < min).then(|| {
        format!(
            "{left} % of the memory ({}) is available (threshold: {} %)",
            quantity::memory(available),
            limits.memory_available_percent
        )
    })
}

/// Returns 100 if `whole` is zero.
fn percent(part: u64, whole: u64) -> u64 {
    let share = u128::from(part).saturating_mul(100).checked_div(u128::from(whole)).unwrap_or(100);
    u64::try_from(share).unwrap_or(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn sample(used: u64, available: u64, memory: u64) -> Sample {
        let space =
            Space { used: used * GIB, available: available * GIB, capacity: (used + available) * GIB };
        Sample {
            disks: vec![Disk { path: "/data".into(), space }],
            failed_disk: None,
            memory: Some(Memory { total: 100 * GIB, available: memory * GIB }),
        }
    }

    fn words(conditions: &BTreeMap<NodeCondition, String>) -> Vec<&'static str> {
        conditions.keys().map(|condition| condition.as_str()).collect()
    }

    #[test]
    fn pressure_has_hysteresis() {
        let limits = Pressure::default();
        let mut known = BTreeMap::new();
        let table = [
            (sample(89, 11, 50), vec![]),
            (sample(90, 10, 50), vec!["disk-pressure"]),
            (sample(88, 12, 50), vec!["disk-pressure"]),
            (sample(86, 14, 50), vec![]),
            (sample(1, 1, 50), vec!["disk-pressure"]),
            (sample(2, 2, 50), vec!["disk-pressure"]),
            (sample(3, 3, 4), vec!["memory-pressure"]),
            (sample(3, 3, 7), vec!["memory-pressure"]),
            (sample(3, 3, 8), vec![]),
            (Sample::default(), vec![]),
        ];
        for (sample, expected) in table {
            known = evaluate(&known, &sample, &limits);
            assert_eq!(words(&known), expected, "{sample:?}");
        }
    }

    #[test]
    fn space_is_freed_before_pressure_starts() {
        let lenient = Pressure { disk_used_percent: 100, ..Pressure::default() };
        for (used, available, limits, expected) in [
            (79, 21, Pressure::default(), false),
            (80, 20, Pressure::default(), true),
            (1, 4, Pressure::default(), false),
            (1, 3, Pressure::default(), true),
            (95, 5, lenient, false),
        ] {
            let sample = sample(used, available, 50);
            assert_eq!(is_filling_up(sample.disks[0].space, &limits), expected, "{sample:?}");
            assert_eq!(evaluate(&BTreeMap::new(), &sample, &limits), BTreeMap::new());
        }
    }

    #[test]
    fn only_a_disk_without_room_is_full() {
        let is_full = |sample| {
            evaluate(&BTreeMap::new(), &sample, &Pressure::default()).contains_key(&NodeCondition::DiskFull)
        };
        assert!(!is_full(sample(99, 1, 50)));
        assert!(is_full(sample(100, 0, 50)));
        assert!(is_full(Sample { failed_disk: Some("/data".into()), ..sample(1, 99, 50) }));
    }

    #[test]
    fn the_message_is_stable_while_pressure_lasts() {
        let limits = Pressure::default();
        let first = evaluate(&BTreeMap::new(), &sample(95, 5, 50), &limits);
        let text = &first[&NodeCondition::DiskPressure];
        assert_eq!(
            text, "95 % of the disk of /data is used and 5GiB is free (thresholds: 90 % used, 2GiB free)",
            "figures and limits"
        );
        assert_eq!(evaluate(&first, &sample(97, 3, 50), &limits), first);
    }
}
