//! Remembers a few of a volume's files, which later show whether its data is still there. Every function blocks.
//!
//! Emptiness alone would not do, because an application may create fresh files right after a wipe.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use quorate_archive::{RESERVED_NAME, Root, mirror};
use quorate_base::Timestamp;

const MAX_FILES: usize = 16;
/// The files are chosen among this many entries, nearest to the top first.
const MAX_VISITED: usize = 256;
/// An application with so few files may replace all of them at once, by renaming new ones over them.
const MAX_REWRITTEN: usize = 2;
/// An application creates less than this when it starts afresh.
const MIN_REPLACEMENT_BYTES: u64 = 1 << 20;
/// These come and go with a process.
const TRANSIENT_EXTENSIONS: [&str; 2] = ["lock", "pid"];
/// A file of a spool counts once it is this old.
const SPOOL_AGE: Duration = Duration::from_secs(3600);

/// What a volume had at the last look. This is a file format.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Witness {
    /// Unset until the data has been seen.
    #[prost(message, optional, tag = "1")]
    top: Option<Inode>,
    #[prost(message, repeated, tag = "2")]
    files: Vec<SeenFile>,
    /// Whether a user has accepted that its application empties it.
    #[prost(bool, tag = "3")]
    is_spool: bool,
    /// Whether a user has ever accepted a loss.
    #[prost(bool, tag = "4")]
    was_accepted: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Inode {
    #[prost(uint64, tag = "1")]
    number: u64,
    /// Numbers are reused at once. 0 if the file system does not record it.
    #[prost(uint64, tag = "2")]
    born_ns: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SeenFile {
    /// Empty if the volume is this file.
    #[prost(bytes, tag = "1")]
    path: Vec<u8>,
    #[prost(message, required, tag = "2")]
    inode: Inode,
    /// Rounded down to a power of two, so that a growing file rarely changes the record.
    #[prost(uint64, tag = "3")]
    size: u64,
}

/// The result of a look at a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// The data is there, or nothing can be said about it.
    Present,
    Missing,
    /// None of the remembered files is left.
    Gone {
        /// Whether the directory is another one.
        is_replaced: bool,
        /// Whether another file has the name of one.
        has_namesake: bool,
        is_empty: bool,
    },
}

/// What has become of a volume's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Intact,
    Emptied,
    Lost,
}

impl Finding {
    /// `was_used` says whether a task has run on the volume since the last look.
    pub(super) fn verdict(self, before: Verdict, was_used: bool) -> Verdict {
        let (is_replaced, has_namesake, is_empty) = match self {
            Self::Present => return Verdict::Intact,
            Self::Missing => return Verdict::Lost,
            Self::Gone { is_replaced, has_namesake, is_empty } => (is_replaced, has_namesake, is_empty),
        };
        let is_restored_by_hand = has_namesake && !was_used;
        match before {
            // The application may have created the namesakes.
            Verdict::Emptied if !is_replaced => Verdict::Emptied,
            _ if is_restored_by_hand => Verdict::Intact,
            Verdict::Lost => Verdict::Lost,
            _ if is_replaced && !has_namesake => Verdict::Lost,
            _ if is_empty && !was_used => Verdict::Lost,
            _ => Verdict::Emptied,
        }
    }
}

impl Inode {
    fn of(found: &Metadata) -> Self {
        let born = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self { number: found.ino(), born_ns: born.map_or(0, |born| born.as_nanos() as u64) }
    }
}

impl SeenFile {
    fn new(path: &Path, found: &Metadata) -> Self {
        let size = found.len().checked_ilog2().map_or(0, |exponent| 1 << exponent);
        Self { path: path.as_os_str().as_bytes().to_vec(), inode: Inode::of(found), size }
    }

    fn relative_path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }

    /// Whether it was in a directory below the top that is still there, which a wipe would have removed.
    fn has_same_subdirectory(&self, data: &Path) -> bool {
        let directory = self.relative_path().parent().filter(|parent| !parent.is_empty());
        let found = directory.and_then(|directory| fs::symlink_metadata(data.join(directory)).ok());
        found.is_some_and(|found| (1..=self.inode.born_ns).contains(&Inode::of(&found).born_ns))
    }

    /// The file that has its name now, unless that has lost all its content.
    fn namesake(&self, data: &Path) -> Option<Self> {
        let path = if self.path.is_empty() { data.to_owned() } else { data.join(self.relative_path()) };
        let found = fs::symlink_metadata(path).ok().filter(Metadata::is_file)?;
        (found.len() > 0 || self.size == 0).then(|| Self::new(self.relative_path(), &found))
    }
}

impl Witness {
    /// Makes whatever the volume has at the next look its data.
    pub(super) fn forget(&mut self) {
        *self = Self { top: None, files: Vec::new(), ..*self };
    }

    /// Notes that the data was meant to go. If a task has deleted it, or if this recurs, files that come and go no longer count.
    pub(super) fn accept(&mut self, was_emptied: bool) {
        self.is_spool |= was_emptied || self.was_accepted;
        self.was_accepted = true;
    }

    pub(super) fn is_spool(&self) -> bool {
        self.is_spool
    }

    /// Whether the look that has led to it and to `finding` has seen another directory than `earlier` has, or only other files.
    pub(super) fn shows_other_data(&self, earlier: &Self, finding: Finding) -> bool {
        let has_other_top = self.top.zip(earlier.top).is_some_and(|(now, then)| now != then);
        has_other_top || matches!(finding, Finding::Gone { .. })
    }

    pub(super) fn may_have_data(&self) -> bool {
        !self.files.is_empty() || (self.is_spool && self.top.is_some())
    }

    /// Returns the finding, and the witness for the next look if the data is intact.
    pub(super) fn look(&self, data: &Path, before: Verdict, now: Timestamp) -> (Finding, Self) {
        let top = match fs::metadata(data) {
            Ok(top) => top,
            Err(error) => {
                let is_absent = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
                let is_missing = is_absent && self.top.is_some();
                return (if is_missing { Finding::Missing } else { Finding::Present }, self.clone());
            }
        };
        let namesakes: Vec<Option<SeenFile>> = self.files.iter().map(|file| file.namesake(data)).collect();
        let pairs = || self.files.iter().zip(&namesakes).filter_map(|(old, new)| Some((old, new.as_ref()?)));
        let is_same_top = self.top == Some(Inode::of(&top));
        let unchanged = pairs().filter(|(old, new)| old == new).count();
        if is_same_top && unchanged == MAX_FILES {
            return (Finding::Present, self.clone());
        }
        let Some(present) = sample(data, &top) else { return (Finding::Present, self.clone()) };

        let is_intact = before == Verdict::Intact;
        let is_successor = |(old, new): (&SeenFile, &SeenFile)| {
            let may_be_rewritten = || self.files.len() <= MAX_REWRITTEN || old.has_same_subdirectory(data);
            let is_similar = top.is_file() || new.size >= old.size / 2;
            new.inode == old.inode || (is_intact && is_similar && may_be_rewritten())
        };
        let is_renamed = |old: &SeenFile| {
            old.inode.born_ns > 0 && present.iter().any(|new| new.inode == old.inode && new.size > 0)
        };
        let has_survivor = pairs().any(is_successor) || self.files.iter().any(is_renamed);
        let bytes = |files: &[SeenFile]| files.iter().fold(0_u64, |sum, file| sum.saturating_add(file.size));
        // As when a new dump has taken the place of the last.
        let is_superseded =
            is_intact && is_same_top && bytes(&present) >= MIN_REPLACEMENT_BYTES.max(bytes(&self.files) / 2);
        let finding = if has_survivor || is_superseded || self.files.is_empty() {
            Finding::Present
        } else {
            Finding::Gone {
                is_replaced: top.is_dir() && !is_same_top,
                has_namesake: pairs().next().is_some(),
                is_empty: present.iter().all(|file| file.size == 0),
            }
        };
        (finding, Self { top: Some(Inode::of(&top)), files: self.choose(present, now), ..*self })
    }

    /// The files that are most likely to stay.
    fn choose(&self, mut files: Vec<SeenFile>, now: Timestamp) -> Vec<SeenFile> {
        if self.is_spool {
            let limit_ns = now.saturating_sub(SPOOL_AGE).as_millis().saturating_mul(1_000_000);
            files.retain(|file| (1..limit_ns).contains(&file.inode.born_ns));
        }
        // A lock file would be there again after a wipe.
        if files.iter().any(|file| file.size > 0) {
            files.retain(|file| file.size > 0);
        }
        files.sort_by(|one, other| (one.inode.born_ns, &one.path).cmp(&(other.inode.born_ns, &other.path)));
        files.truncate(MAX_FILES);
        files
    }

    /// Writes one of the files to disk if all are new. Otherwise a power cut could look like a loss.
    pub(super) fn secure(&self, data: &Path, earlier: &Self) {
        let is_known = |file: &SeenFile| earlier.files.iter().any(|old| old.inode == file.inode);
        let Some(file) = self.files.iter().min_by_key(|file| file.size) else { return };
        if self.files.iter().any(is_known) {
            return;
        }
        let (directory, path) = match data.parent().zip(data.file_name()) {
            Some((directory, name)) if file.path.is_empty() => (directory, Path::new(name)),
            _ => (data, file.relative_path()),
        };
        if let Ok(root) = Root::open(directory) {
            let _deleted_meanwhile = mirror::sync_file(&root, path);
        }
    }
}

/// Some regular files of a tree. `None` if it cannot be read.
fn sample(data: &Path, top: &Metadata) -> Option<Vec<SeenFile>> {
    if !top.is_dir() {
        return top.is_file().then(|| vec![SeenFile::new(Path::new(""), top)]);
    }
    fs::read_dir(data).ok()?;
    let mut files = Vec::new();
    let mut directories = VecDeque::from([PathBuf::new()]);
    let mut budget = MAX_VISITED;
    while let Some(directory) = directories.pop_front().filter(|_| budget > 0) {
        for entry in fs::read_dir(data.join(&directory)).into_iter().flatten().flatten().take(budget) {
            budget -= 1;
            let path = directory.join(entry.file_name());
            let is_transient =
                path.extension().is_some_and(|end| TRANSIENT_EXTENSIONS.iter().any(|one| end == *one));
            match entry.metadata() {
                Ok(found) if found.is_file() && !is_transient => files.push(SeenFile::new(&path, &found)),
                Ok(found) if found.is_dir() && entry.file_name() != RESERVED_NAME => {
                    directories.push_back(path)
                }
                _ => {}
            }
        }
    }
    Some(files)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use quorate_base::Clock;

    use super::Verdict::{Emptied, Intact, Lost};
    use super::*;

    const DATABASE: &str = "mkdir -p data/base; for f in base/1 base/2 version; do seq 99 >data/$f; done";
    const DUMP: &str = "mkdir data; seq 99 >data/dump; : >data/lock";
    const JOURNAL: &str = "mkdir -p data/aof; for f in 1 2 list; do seq 99 >data/aof/$f; done";
    const FILE: &str = "seq 99 >data";

    fn run(directory: &Path, script: &str) {
        // The link keeps the inodes of deleted files from being reused within one tick of the clock.
        let script = format!("if [ -e data ]; then cp -al data $(mktemp -u -p .); fi; {script}");
        assert!(Command::new("sh").args(["-ec", &script]).current_dir(directory).status().unwrap().success());
    }

    fn witness_of(data: &Path, earlier: &Witness) -> Witness {
        earlier.look(data, Intact, Clock::system().now()).1
    }

    fn verdict(witness: &Witness, data: &Path, before: Verdict, was_used: bool) -> Verdict {
        witness.look(data, before, Clock::system().now()).0.verdict(before, was_used)
    }

    #[test]
    fn a_change_is_judged_by_what_survives_and_by_whether_a_task_ran() {
        for (start, change, when_used, when_idle) in [
            (DATABASE, "rm data/version; echo more >>data/base/1", Intact, Intact),
            (DATABASE, "rm -r data", Lost, Lost),
            (DATABASE, "mv data old; mkdir data", Lost, Lost),
            (DATABASE, "mv data old; mkdir data; echo x >data/other", Lost, Lost),
            (DATABASE, "rm -r data/*", Emptied, Lost),
            (DATABASE, "find data -type f -delete", Emptied, Lost),
            (DATABASE, "rm -r data/*; echo fresh >data/log", Emptied, Emptied),
            (DATABASE, "rm -r data/*; seq 99 >data/version", Emptied, Intact),
            (DATABASE, "mv data old; cp -a old data", Emptied, Intact),
            (DUMP, "seq 90 >data/new; mv data/new data/dump", Intact, Intact),
            (DUMP, "rm data/*; : >data/lock", Emptied, Lost),
            (DUMP, "rm data/*; echo 1 >data/dump", Emptied, Intact),
            (DUMP, "rm data/*; seq 400000 >data/next", Intact, Intact),
            (JOURNAL, "cd data/aof; rm 1 2; echo 1 >3; seq 99 >new; mv new list", Intact, Intact),
            ("mkdir data; echo 1 >data/app.pid", "rm data/*", Intact, Intact),
            (FILE, "echo 1 >new; mv new data", Intact, Intact),
            (FILE, ": >data", Emptied, Lost),
            (FILE, "rm data; mkdir data", Lost, Lost),
            ("mkdir data", "mv data old; mkdir data", Intact, Intact),
            (":", ":", Intact, Intact),
        ] {
            let node = tempfile::tempdir().unwrap();
            let data = node.path().join("data");
            run(node.path(), start);
            let witness = witness_of(&data, &Witness::default());
            run(node.path(), change);
            let verdicts = [true, false].map(|was_used| verdict(&witness, &data, Intact, was_used));
            assert_eq!(verdicts, [when_used, when_idle], "{start}; {change}");
        }
    }

    #[test]
    fn other_files_under_the_same_names_are_other_data() {
        for (change, expected) in [
            ("rm data/version; echo more >>data/base/1; seq 9 >data/new", false),
            ("rm -r data/*; seq 99 >data/version", true),
            ("mv data old; cp -a old data", true),
        ] {
            let node = tempfile::tempdir().unwrap();
            let data = node.path().join("data");
            run(node.path(), DATABASE);
            let earlier = witness_of(&data, &Witness::default());
            run(node.path(), change);
            let (finding, next) = earlier.look(&data, Intact, Clock::system().now());
            assert_eq!(next.shows_other_data(&earlier, finding), expected, "{change}");
        }
    }

    #[test]
    fn only_the_return_of_the_files_ends_a_loss() {
        let node = tempfile::tempdir().unwrap();
        let data = node.path().join("data");
        run(node.path(), DUMP);
        let witness = witness_of(&data, &Witness::default());

        run(node.path(), "mv data/dump .");
        assert_eq!(verdict(&witness, &data, Emptied, false), Emptied, "its task may restart");
        run(node.path(), "echo x >data/other");
        assert_eq!(verdict(&witness, &data, Lost, false), Lost);
        run(node.path(), "seq 99 >data/dump");
        assert_eq!(verdict(&witness, &data, Emptied, false), Emptied);
        run(node.path(), "mv dump data");
        for before in [Emptied, Lost] {
            assert_eq!(verdict(&witness, &data, before, true), Intact);
        }
    }

    #[test]
    fn the_young_files_of_an_accepted_spool_do_not_count() {
        let node = tempfile::tempdir().unwrap();
        let data = node.path().join("data");
        run(node.path(), DUMP);
        let mut spool = Witness::default();
        spool.accept(true);
        let witness = witness_of(&data, &spool);
        run(node.path(), "rm data/*");
        assert_eq!(verdict(&witness, &data, Intact, false), Intact);
    }
}
