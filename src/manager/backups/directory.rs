//! The backup files of one manager. A directory may be shared with other managers, clusters and files.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use quorate_base::{Timestamp, durable::sync_directory};

/// What follows the prefix in a file name, with 0 for any digit.
const PATTERN: &str = "0000-00-00T000000.000Z.backup";

#[derive(Clone)]
pub(super) struct Directory {
    path: PathBuf,
    prefix: String,
}

impl Directory {
    pub(super) fn new(path: &Path, cluster: &str, manager: &str) -> Self {
        Self { path: path.to_owned(), prefix: format!("quorate_{cluster}_{manager}_") }
    }

    /// When the newest backup was written, ignoring any that a wrong clock dated after `now`.
    pub(super) fn newest(&self, now: Timestamp) -> Option<Timestamp> {
        let written = |path: PathBuf| {
            let since = fs::metadata(path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
            Some(Timestamp::EPOCH.saturating_add(since))
        };
        self.list().ok()?.into_iter().filter_map(written).filter(|time| *time <= now).max()
    }

    /// Writes a file, and gives it its final name once it is durable and `verify` accepts it. Only then deletes the
    /// oldest backups beyond `keep`.
    pub(super) fn add(
        &self,
        now: Timestamp,
        keep: usize,
        write: impl FnOnce(File) -> io::Result<()>,
        verify: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let partial = self.path.join(format!("{}partial", self.prefix));
        let path = self.path.join(format!("{}{}.backup", self.prefix, now.to_string().replace(':', "")));
        // A crash may have left one behind.
        let _ = fs::remove_file(&partial);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
        let saved = file.try_clone().and_then(write).and_then(|()| {
            file.sync_all()?;
            verify(&partial)?;
            fs::rename(&partial, &path)
        });
        saved.inspect_err(|_| _ = fs::remove_file(&partial))?;
        sync_directory(&self.path)?;
        // Those with a later date were written before the clock was set back, and must not outlast the new ones.
        let mut all = self.list()?;
        all.sort_by_key(|other| *other <= path);
        for old in all.iter().rev().filter(|old| **old != path).skip(keep.saturating_sub(1)) {
            fs::remove_file(old)
                .map_err(|error| io::Error::other(format!("cannot delete {}: {error}", old.display())))?;
        }
        Ok(path)
    }

    /// This manager's backups, oldest first.
    fn list(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let time = name.to_str().and_then(|name| name.strip_prefix(&self.prefix));
            if time.is_some_and(|time| time.replace(|c: char| c.is_ascii_digit(), "0") == PATTERN) {
                paths.push(self.path.join(name));
            }
        }
        paths.sort();
        Ok(paths)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn add(directory: &Directory, millis: u64) -> PathBuf {
        directory.add(Timestamp::from_millis(millis), 2, |_| Ok(()), |_| Ok(())).unwrap()
    }

    #[test]
    fn retention_deletes_only_this_managers_oldest_backups() {
        let temp = tempfile::tempdir().unwrap();
        let directory = Directory::new(temp.path(), "a", "m1");
        let renamed = add(&directory, 0).with_extension("keep.backup");
        fs::write(&renamed, "").unwrap();
        let others = [("b", "m1"), ("a", "m10")].map(|(c, m)| add(&Directory::new(temp.path(), c, m), 0));
        let own = [1, 2, 3].map(|time| add(&directory, time));
        assert_eq!(directory.list().unwrap(), own[1..]);
        assert!(renamed.exists() && others.iter().all(|path| path.exists()));
        assert_eq!(fs::metadata(&own[2]).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_failed_write_or_verification_changes_nothing() {
        let temp = tempfile::tempdir().unwrap();
        let directory = Directory::new(temp.path(), "a", "m1");
        let before = [1, 2].map(|time| add(&directory, time));
        let now = Timestamp::from_millis(3);
        let failure = || Err(io::ErrorKind::StorageFull.into());
        assert!(directory.add(now, 1, |_| failure(), |_| Ok(())).is_err());
        assert!(directory.add(now, 1, |_| Ok(()), |_| failure()).is_err());
        assert_eq!(directory.list().unwrap(), before);
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_clock_that_went_back_neither_delays_nor_deletes_the_new_backup() {
        let temp = tempfile::tempdir().unwrap();
        let directory = Directory::new(temp.path(), "a", "m1");
        let [_, future, new] = [8, 9, 1].map(|time| add(&directory, time));
        assert_eq!(directory.list().unwrap(), [new.clone(), future]);
        let next = add(&directory, 2);
        assert_eq!(directory.list().unwrap(), [new, next]);
        assert_eq!(directory.newest(Timestamp::from_millis(1)), None);
        assert!(directory.newest(Timestamp::MAX).is_some());
    }
}
