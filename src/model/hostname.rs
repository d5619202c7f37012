//! The host names of tasks whose job sets none (ADR 0078). Data may be filed under them, so no format here may change.

use crate::{JobSpec, Name, Slot, TaskId, task::cut};

/// The longest job name that leaves room for any slot in a DNS label.
const MAX_STEM: usize = 51;
/// The length of a hyphen and a checksum.
const CHECKSUM_LENGTH: usize = 9;

/// The name of the replica in `slot`, unless it has inherited another. The `r` keeps it apart from a job named `JOB-1`.
#[must_use]
pub fn of_replica(job: &Name, slot: Slot) -> String {
    let number = u64::from(slot.0) + 1;
    let job = job.as_str();
    if job.len() <= MAX_STEM {
        return format!("{job}-r{number}");
    }
    let checksum = crc32fast::hash(job.as_bytes());
    format!("{}-{checksum:08x}-r{number}", cut(job, MAX_STEM - CHECKSUM_LENGTH))
}

/// The name that an agent gives a task in an overlay network, if it receives none.
#[must_use]
pub fn of_task(job: &Name, task: TaskId) -> String {
    format!("{}-{task}", cut(job.as_str(), 41))
}

impl JobSpec {
    /// Whether the cluster names its replicas. A run of a batch succeeds no other, and a task that shares the node's
    /// network or UTS namespace has the node's name.
    #[must_use]
    pub fn needs_replica_hostnames(&self) -> bool {
        let is_unnamed = self.main_container().is_some_and(|main| {
            let shares_uts = main.options.engine.as_ref().is_some_and(|engine| !engine.uts.is_empty());
            main.options.hostname.is_empty() && !shares_uts
        });
        let is_run = self.kind.is_batch() || self.task_options.one_off.is_some();
        is_unnamed && !is_run && !self.shares_node_network()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_fit_a_dns_label_and_stay_distinct() {
        let name = |job: &str, slot| of_replica(&job.parse().unwrap(), Slot(slot));
        assert_eq!(name("shop-mq", 0), "shop-mq-r1");
        let longest_whole = "a".repeat(MAX_STEM);
        assert_eq!(name(&longest_whole, u32::MAX), format!("{longest_whole}-r4294967296"));
        let [one, other] = ["b", "c"].map(|last| name(&format!("{longest_whole}{last}"), u32::MAX));
        assert_eq!((one.len(), name(&longest_whole, u32::MAX).len()), (63, 63));
        assert_ne!(one, other);
    }
}
