//! A manager's `[backup]` table.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_jobfile::document::fields;
use quorate_manager::backups::Schedule;

use super::layers::{Layers, number};

const DEFAULT_EVERY: Duration = Duration::from_secs(3_600);
const DEFAULT_KEEP: usize = 48;

/// The schedule, if a directory is set.
pub(super) fn read(layers: &mut Layers, data_dir: Option<&Path>) -> Option<Schedule> {
    let dir = layers.get("backup.dir", fields::text).map(PathBuf::from);
    let every = layers.get("backup.every", |node| match fields::duration(node)? {
        every if every < Duration::from_secs(1) => Err("must be at least 1s".to_owned()),
        every => Ok(every),
    });
    let keep = layers.get("backup.keep", |node| number(node, 1, 10_000));
    let Some(dir) = dir else {
        if let Some(key) = every.map(|_| "backup.every").or(keep.map(|_| "backup.keep")) {
            layers.refuse(key, "has no effect without a directory: set backup.dir");
        }
        return None;
    };
    if !dir.is_absolute() {
        layers.refuse("backup.dir", "must be an absolute path, such as /var/backups/quorate");
    } else if data_dir.is_some_and(|data| dir.starts_with(data)) {
        layers.refuse("backup.dir", "would be deleted with the data directory: choose a path outside it");
    }
    let keep = keep.and_then(|keep| usize::try_from(keep).ok());
    Some(Schedule { dir, every: every.unwrap_or(DEFAULT_EVERY), keep: keep.unwrap_or(DEFAULT_KEEP) })
}
