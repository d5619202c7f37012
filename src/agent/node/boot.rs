//! Notices that the machine has booted since the agent last ran.

use std::fs;
use std::path::Path;

use crate::task::lease::boot_id;
use crate::task::ledger::Ledger;

/// The file in the data directory with the boot ID of the agent's last start.
const FILE: &str = "boot";

/// After a boot, marks the tasks that were running as unknown until they are inspected. Otherwise they would be
/// reported as ready, and get traffic, for as long as their runtime takes to start.
pub(crate) fn distrust_earlier_runs(data_dir: &Path, ledger: &Ledger) {
    let path = data_dir.join(FILE);
    let previous = fs::read_to_string(&path).ok();
    if previous.as_deref() == Some(boot_id()) {
        return;
    }
    // An earlier release left no file, and its tasks may well be running.
    if previous.is_some() {
        ledger.change(|contents| {
            for status in contents.tasks.values_mut().map(|entry| &mut entry.record.status) {
                if status.is_running() {
                    status.unknown = true;
                    status.seq = status.seq.saturating_add(1);
                }
            }
        });
    }
    if let Err(error) = quorate_base::durable::replace(&path, boot_id().as_bytes()) {
        tracing::warn!(%error, "cannot store the boot ID");
    }
}
