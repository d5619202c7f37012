//! Remembers the digests of a directory's files, so that an unchanged one is not read again.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// What is known about a file's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Known {
    pub(super) digest: String,
    pub(super) is_secret: bool,
    /// Whether it has ciphertext of SOPS.
    pub(super) is_encrypted: bool,
}

/// Changes whenever the file does. No program can set the change time back.
pub(super) fn stamp(file: &Metadata) -> String {
    format!("{}:{}:{}:{}.{}", file.dev(), file.ino(), file.len(), file.ctime(), file.ctime_nsec())
}

/// The files of one directory, by their stamps.
#[derive(Debug, Default)]
pub(super) struct Cache {
    file: Option<PathBuf>,
    stored: BTreeMap<String, Known>,
    seen: BTreeMap<String, Known>,
}

impl Cache {
    /// The cache for `root` in `directory`. One that is missing or damaged only costs time.
    pub(super) fn open(directory: Option<&Path>, root: &Path) -> Self {
        let file = directory.map(|directory| directory.join(super::digest(root.as_os_str().as_bytes())));
        let text = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        let parse = |line: &str| {
            let (stamp, rest) = line.split_once(' ')?;
            let (digest, rest) = rest.split_once(' ')?;
            let (is_secret, is_encrypted) = rest.split_once(' ')?;
            let known = Known {
                digest: digest.to_owned(),
                is_secret: is_secret.parse().ok()?,
                is_encrypted: is_encrypted.parse().ok()?,
            };
            Some((stamp.to_owned(), known))
        };
        Self { file, stored: text.lines().filter_map(parse).collect(), seen: BTreeMap::new() }
    }

    pub(super) fn get(&self, stamp: &str) -> Option<&Known> {
        self.stored.get(stamp)
    }

    pub(super) fn insert(&mut self, stamp: String, known: Known) {
        self.seen.insert(stamp, known);
    }

    /// Replaces the stored cache with what was inserted.
    pub(super) fn save(self) {
        let Some(file) = self.file.filter(|_| self.seen != self.stored) else { return };
        let mut text = String::new();
        for (stamp, Known { digest, is_secret, is_encrypted }) in self.seen {
            let _infallible = writeln!(text, "{stamp} {digest} {is_secret} {is_encrypted}");
        }
        if let Err(error) = quorate_daemon_shared::user_files::write_private(&file, &text) {
            tracing::debug!(%error, "cannot save the digests of project files");
        }
    }
}
