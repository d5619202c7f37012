//! Describes a Compose project and its data, quickly enough for a request that waits.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use quorate_base::{Clock, Mono, Timestamp, durable::error_text};
use quorate_model::files::MAX_ENTRIES;
use quorate_runtime::docker::{SQLITE_SUFFIXES, parse_timestamp};
use quorate_runtime::{Fault, within};
use quorate_wire::common::{ComposeMount, ComposeProject, TakeoverStatus};

use super::key_of;
use crate::volumes::Volumes;
use crate::volumes::databases::MARKERS;
use crate::volumes::mounts::has_entries;

/// How long the files of all mounts are counted.
const BUDGET: Duration = Duration::from_millis(1500);
/// After this, the file system is taken to hang.
const TIMEOUT: Duration = Duration::from_millis(2500);
/// A mount is counted at least this far, so that a large one does not make its small neighbours seem large.
const MIN_COUNTED: usize = 500;
/// Databases that are a single file.
const DATABASE_SUFFIXES: [&str; 4] = [".db", ".rdb", ".sqlite", ".sqlite3"];

#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Measure {
    is_file: bool,
    has_content: bool,
    bytes: u64,
    is_partial: bool,
    has_database: bool,
    newest_change: Timestamp,
    problem: String,
}

impl Measure {
    fn add_file(&mut self, name: &str, found: &fs::Metadata) {
        self.bytes = self.bytes.saturating_add(found.len());
        self.has_database |= DATABASE_SUFFIXES.iter().chain(&SQLITE_SUFFIXES).any(|end| name.ends_with(end));
        self.note_time(found);
    }

    fn note_time(&mut self, found: &fs::Metadata) {
        let millis = found.mtime().saturating_mul(1000).saturating_add(found.mtime_nsec() / 1_000_000);
        self.newest_change = self.newest_change.max(Timestamp::from_millis(millis.try_into().unwrap_or(0)));
    }

    /// Counts the files below a directory, until `is_late` says so. Blocks.
    fn add_tree(&mut self, root: &Path, is_late: &dyn Fn() -> bool) -> io::Result<()> {
        let mut pending = vec![root.to_owned()];
        let mut counted = 0;
        while let Some(directory) = pending.pop() {
            let entries = match fs::read_dir(&directory) {
                // The project is running.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries?,
            };
            let mut names = BTreeSet::new();
            for entry in entries.flatten() {
                counted += 1;
                if counted > MAX_ENTRIES || (counted > MIN_COUNTED && is_late()) {
                    self.is_partial = true;
                    return Ok(());
                }
                let name = entry.file_name().to_string_lossy().into_owned();
                match entry.metadata() {
                    Ok(found) if found.is_dir() => pending.push(entry.path()),
                    Ok(found) => self.add_file(&name, &found),
                    Err(_) => {}
                }
                names.insert(name);
            }
            self.has_database |= MARKERS.iter().any(|all| all.iter().all(|one| names.contains(*one)));
        }
        Ok(())
    }

    fn of(path: &Path, is_late: &dyn Fn() -> bool) -> Self {
        let mut measure = Self::default();
        let counted = match fs::metadata(path) {
            Ok(found) if found.is_dir() => {
                measure.has_content = has_entries(path);
                measure.add_tree(path, is_late)
            }
            Ok(found) if found.is_file() => {
                measure.is_file = true;
                measure.has_content = true;
                measure.add_file(&path.to_string_lossy(), &found);
                Ok(())
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        };
        if let Err(error) = counted {
            measure.has_content = true;
            measure.problem = format!(
                "the agent cannot read it ({}): run the agent as root, on the machine of its engine",
                error_text(&error)
            );
        }
        measure
    }

    fn describe(&self, mount: &mut ComposeMount, started: Option<Timestamp>) {
        mount.single_file = self.is_file;
        mount.has_content = self.has_content;
        mount.size_bytes = self.bytes;
        mount.partly_counted = self.is_partial;
        mount.changing = self.has_database || started.is_some_and(|started| self.newest_change >= started);
        mount.problem.clone_from(&self.problem);
    }
}

async fn measure_all(clock: &Clock, paths: BTreeSet<String>) -> BTreeMap<String, Measure> {
    let began: Mono = clock.monotonic();
    let mut all = BTreeMap::new();
    let mut counting = Vec::new();
    for path in paths {
        let clock = clock.clone();
        let root = PathBuf::from(&path);
        let count = move || Measure::of(&root, &|| clock.monotonic().since(began) > BUDGET);
        counting.push((path, tokio::task::spawn_blocking(count)));
    }
    for (path, count) in counting {
        let left = TIMEOUT.saturating_sub(clock.monotonic().since(began));
        // Such a disk is more often slow than dead, and the copy finds out which.
        let unknown = Measure { has_content: true, is_partial: true, ..Measure::default() };
        all.insert(path, within(clock, left, count).await.and_then(Result::ok).unwrap_or(unknown));
    }
    all
}

impl Volumes {
    /// The project that a stack would replace, and the status of its takeover if that has begun.
    pub(in crate::volumes) async fn find_project(
        &self,
        namespace: &str,
        stack: &str,
    ) -> Result<(Option<ComposeProject>, Option<TakeoverStatus>), Fault> {
        if stack.is_empty() {
            return Ok((None, None));
        }
        let key = key_of(namespace, stack);
        let now = self.clock.now();
        let ended =
            self.takeovers.change(&key, |record| Ok(record.map(|record| record.end_trial(now)))).await;
        ended.map_err(|error| Fault::transient(error.message))?;
        let record = self.takeovers.get(&key);
        let found = self.ask(Box::pin(self.engine.compose_project(stack))).await?;
        let mut project = match (found, record) {
            (found, Some(record)) if record.has_replaced(&found.clone().unwrap_or_default()) => {
                return Ok((None, None));
            }
            // `docker compose down` removes the only sign of where the project's directories are.
            (found, Some(record)) if found.as_ref().is_none_or(|found| found.containers.is_empty()) => {
                let mut recorded = record.project;
                recorded.containers.iter_mut().for_each(|container| container.running = false);
                recorded
            }
            (Some(found), _) => found,
            (None, _) => return Ok((None, None)),
        };
        let paths = project.mounts().map(|mount| mount.path.clone()).filter(|path| !path.is_empty());
        let measures = measure_all(&self.clock, paths.collect()).await;
        let describe = |mount: &mut ComposeMount, started| {
            measures.get(&mount.path).into_iter().for_each(|measure| measure.describe(mount, started));
        };
        for container in &mut project.containers {
            let started = parse_timestamp(&container.started);
            container.mounts.iter_mut().for_each(|mount| describe(mount, started));
        }
        project.unmounted_volumes.iter_mut().for_each(|mount| describe(mount, None));
        Ok((Some(project), self.takeover_status(namespace, stack)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(files: &[&str], started: Timestamp) -> ComposeMount {
        let root = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| root.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "12345").unwrap();
        }
        let mut mount = ComposeMount::default();
        Measure::of(root.path(), &|| false).describe(&mut mount, Some(started));
        mount
    }

    #[test]
    fn a_database_or_a_write_since_the_start_shows_data() {
        let later = Clock::system().now().saturating_add(Duration::from_secs(60));
        let settings = described(&["nginx.conf", "sites/shop.conf"], later);
        assert!(settings.has_content && !settings.changing && !settings.partly_counted);
        assert_eq!(settings.size_bytes, 10);
        assert!(described(&["nginx.conf"], Timestamp::EPOCH).changing);
        assert!(described(&["17/main/PG_VERSION"], later).changing);
        assert!(described(&["dump.rdb"], later).changing);
        assert!(!described(&[], Timestamp::EPOCH).has_content);
    }

    #[test]
    fn counting_ends_when_the_time_is_up() {
        let root = tempfile::tempdir().unwrap();
        (0..=MIN_COUNTED).for_each(|number| fs::write(root.path().join(number.to_string()), "").unwrap());
        assert!(Measure::of(root.path(), &|| true).is_partial);
        assert!(!Measure::of(root.path(), &|| false).is_partial);
    }
}
