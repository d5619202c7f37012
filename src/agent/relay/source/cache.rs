//! Keeps the objects that were fetched, so that the next fetch transfers only what is new.
//!
//! A run works in a repository of its own, which starts with hard links to the packs of a [`Snapshot`]. Only a complete fetch
//! becomes the next snapshot, and no sandbox mounts one. The index is in memory, so a restarted agent starts afresh.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::fmt::{self, Write as _};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use prost::Message as _;
use quorate_base::sync::lock;
use quorate_base::tasks::compute;
use quorate_base::time::{Clock, Mono};
use quorate_pki::Checksum;
use quorate_wire::agent::GitRemote;
use tokio::sync::{MutexGuard, OnceCell};

use super::run_dir::RunDir;
use super::switch::Switch;

/// Of all repositories together.
const MAX_BYTES: u64 = 1 << 30;
/// Since a repository's first fetch, which bounds how long access that was revoked still shows.
const MAX_AGE: Duration = Duration::from_hours(14 * 24);
/// A pack has up to three files.
const MAX_FILES: usize = 600;
/// A repository starts again at this multiple of its first fetch, plus [`GROWTH_BYTES`].
const GROWTH_FACTOR: u64 = 3;
const GROWTH_BYTES: u64 = 32 << 20;
/// Each of them is named in every fetch.
const MAX_COMMITS: usize = 32;
const PACKS: &str = "objects/pack";

/// The repositories of a node.
pub(super) struct Cache {
    parent: PathBuf,
    repositories: Mutex<BTreeMap<String, Arc<Cached>>>,
}

impl fmt::Debug for Cache {
    /// Its keys would help to guess a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cache")
    }
}

/// What the sources of one namespace have fetched from one URL with the same credentials.
pub(super) struct Cached {
    parent: PathBuf,
    snapshot: Mutex<Option<Arc<Snapshot>>>,
    used: Mutex<Mono>,
    fetching: tokio::sync::Mutex<()>,
    failures: AtomicU64,
    /// Whether a range of commits is a force-push.
    verdicts: Mutex<VecDeque<(String, Arc<OnceCell<bool>>)>>,
}

/// Packs that have all files of some commits. It never changes.
pub(super) struct Snapshot {
    dir: RunDir,
    /// The checksum of each file.
    files: BTreeMap<OsString, u32>,
    /// The oldest first.
    commits: Vec<String>,
    bytes: u64,
    first_bytes: u64,
    first_time: Mono,
}

impl Cache {
    pub(super) fn new(parent: PathBuf) -> Self {
        Self { parent, repositories: Mutex::default() }
    }

    /// `commit` only shows the repository's hash function.
    pub(super) fn of(&self, namespace: &str, remote: &GitRemote, commit: &str) -> Arc<Cached> {
        let mut key = Checksum::default();
        key.update(&GitRemote { git_ref: String::new(), ..remote.clone() }.encode_length_delimited_to_vec());
        key.update(format!("{} {namespace}", commit.len()).as_bytes());
        let new = || Cached {
            parent: self.parent.clone(),
            snapshot: Mutex::default(),
            used: Mutex::new(now()),
            fetching: tokio::sync::Mutex::default(),
            failures: AtomicU64::default(),
            verdicts: Mutex::default(),
        };
        let cached = Arc::clone(lock(&self.repositories).entry(key.hex()).or_insert_with(|| new().into()));
        *lock(&cached.used) = now();
        cached
    }

    /// Drops what is too old, and the repositories that were used longest ago until the rest fits.
    pub(super) fn trim(&self) {
        self.trim_to(MAX_BYTES, now());
    }

    fn trim_to(&self, mut room: u64, now: Mono) {
        let mut repositories = lock(&self.repositories);
        let mut by_use: Vec<&Arc<Cached>> = repositories.values().collect();
        by_use.sort_by_cached_key(|cached| std::cmp::Reverse(*lock(&cached.used)));
        for cached in by_use {
            let mut snapshot = lock(&cached.snapshot);
            snapshot.take_if(|one| one.bytes > room || now.since(one.first_time) > MAX_AGE);
            room -= snapshot.as_ref().map_or(0, |one| one.bytes);
        }
        repositories.retain(|_, cached| Arc::strong_count(cached) > 1 || cached.current().is_some());
    }
}

impl Cached {
    fn current(&self) -> Option<Arc<Snapshot>> {
        lock(&self.snapshot).clone()
    }

    fn has(&self, commit: &str) -> bool {
        self.current().is_some_and(|snapshot| snapshot.has(commit))
    }

    /// Waits for other runs that may be fetching the commit. Whoever holds the result is the only one that fetches.
    pub(super) async fn turn(&self, commit: &str) -> Option<MutexGuard<'_, ()>> {
        if self.has(commit) {
            return None;
        }
        let failures = self.failures.load(Ordering::Relaxed);
        let turn = self.fetching.lock().await;
        // Otherwise the runs would wait for a silent forge one after another.
        let has_failed_meanwhile = self.failures.load(Ordering::Relaxed) != failures;
        (!has_failed_meanwhile && !self.has(commit)).then_some(turn)
    }

    pub(super) fn note_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    /// Gives a new repository what helps it to get `commit`, and returns that.
    pub(super) async fn seed(&self, repository: PathBuf, commit: &str) -> Option<Arc<Snapshot>> {
        let snapshot = self.current().filter(|snapshot| snapshot.has(commit) || !snapshot.is_overgrown())?;
        let linked = Arc::clone(&snapshot);
        if let Err(error) = compute(move || linked.link_into(&repository)).await.ok()? {
            tracing::warn!(%error, "cannot use the cache of a repository, so it is fetched again");
            lock(&self.snapshot).take_if(|current| Arc::ptr_eq(current, &snapshot));
            return None;
        }
        Some(snapshot)
    }

    /// Keeps the packs of a repository that has started with `seed`, and now has `commit` too.
    pub(super) async fn keep(&self, repository: PathBuf, seed: Option<Arc<Snapshot>>, commit: &str) {
        let parent = self.parent.clone();
        let commit = commit.to_owned();
        let now = now();
        let taken = compute(move || Snapshot::take(&parent, &repository, seed.as_deref(), commit, now)).await;
        match taken.map_err(io::Error::other).flatten() {
            Ok(snapshot) => *lock(&self.snapshot) = Some(Arc::new(snapshot)),
            Err(error) => tracing::warn!(%error, "cannot cache a repository"),
        }
    }

    /// Shared by the runs that ask whether `commit` descends from `previous`.
    pub(super) fn verdict(&self, commit: &str, previous: &str) -> Arc<OnceCell<bool>> {
        let range = format!("{previous}..{commit}");
        let mut verdicts = lock(&self.verdicts);
        if let Some((_, verdict)) = verdicts.iter().find(|(known, _)| *known == range) {
            return Arc::clone(verdict);
        }
        let verdict = Arc::default();
        verdicts.push_front((range, Arc::clone(&verdict)));
        verdicts.truncate(MAX_COMMITS);
        verdict
    }
}

impl Snapshot {
    pub(super) fn has(&self, commit: &str) -> bool {
        self.commits.iter().any(|known| known == commit)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether most of it is history, so that a whole fetch is worth its cost.
    fn is_overgrown(&self) -> bool {
        self.files.len() > MAX_FILES || self.bytes > GROWTH_FACTOR * self.first_bytes + GROWTH_BYTES
    }

    fn take(
        parent: &Path,
        repository: &Path,
        seed: Option<&Self>,
        commit: String,
        now: Mono,
    ) -> io::Result<Self> {
        let dir = RunDir::create(parent, Switch::default())?;
        let mut files = BTreeMap::new();
        let mut bytes = 0;
        for (name, size) in pack_files(repository)? {
            let kept = dir.path().join(&name);
            fs::hard_link(repository.join(PACKS).join(&name), &kept)?;
            let known = seed.and_then(|seed| seed.files.get(&name).copied());
            files.insert(name, known.map_or_else(|| checksum(&kept), Ok)?);
            bytes += size;
        }
        let mut commits = seed.map(|seed| seed.commits.clone()).unwrap_or_default();
        commits.push(commit);
        commits.drain(..commits.len().saturating_sub(MAX_COMMITS));
        let (first_bytes, first_time) = seed.map_or((bytes, now), |seed| (seed.first_bytes, seed.first_time));
        Ok(Self { dir, files, commits, bytes, first_bytes, first_time })
    }

    fn link_into(&self, repository: &Path) -> io::Result<()> {
        // Git would blame the commit for a damaged pack.
        for (name, expected) in &self.files {
            if checksum(&self.dir.path().join(name))? != *expected {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a pack is damaged"));
            }
        }
        for name in self.files.keys() {
            fs::hard_link(self.dir.path().join(name), repository.join(PACKS).join(name))?;
        }
        let mut refs = String::new();
        for commit in &self.commits {
            let _infallible = writeln!(refs, "{commit} refs/cached/{commit}");
        }
        write_public(&repository.join("shallow"), &(self.commits.join("\n") + "\n"))?;
        write_public(&repository.join("packed-refs"), &refs)
    }
}

fn now() -> Mono {
    Clock::system().monotonic()
}

/// The name and size of each file of a repository's packs. A sandbox has written there, so no link is followed.
pub(super) fn pack_files(repository: &Path) -> io::Result<Vec<(OsString, u64)>> {
    let packs = repository.join(PACKS);
    if packs.canonicalize()? != packs {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(packs)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_file() && entry.file_name().as_encoded_bytes().starts_with(b"pack-") {
            files.push((entry.file_name(), metadata.len()));
        }
    }
    Ok(files)
}

/// The sandbox's user must read it, whatever the agent's umask is.
fn write_public(path: &Path, text: &str) -> io::Result<()> {
    fs::write(path, text)?;
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o644))
}

fn checksum(path: &Path) -> io::Result<u32> {
    let mut file = BufReader::with_capacity(256 << 10, File::open(path)?);
    let mut hasher = crc32fast::Hasher::new();
    while !file.fill_buf()?.is_empty() {
        hasher.update(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_cache_is_bounded_in_size_and_age() {
        let dir = tempfile::tempdir().unwrap();
        let repository = dir.path().canonicalize().unwrap().join("repository");
        fs::create_dir_all(repository.join(PACKS)).unwrap();
        fs::write(repository.join(PACKS).join("pack-1.pack"), [0; 100]).unwrap();
        let cache = Cache::new(dir.path().to_owned());
        let of = |namespace: &str| cache.of(namespace, &GitRemote::default(), "a");
        for namespace in ["older", "newer"] {
            of(namespace).keep(repository.clone(), None, "a").await;
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        cache.trim_to(150, now());
        assert!(!of("older").has("a") && of("newer").has("a"));
        cache.trim_to(150, now().saturating_add(MAX_AGE));
        assert!(lock(&cache.repositories).is_empty());
    }
}
