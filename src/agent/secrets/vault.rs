//! A directory of sealed files with a key of its own. Every function blocks on the disk.
//!
//! The key lies beside the files, because a node must boot unattended. Sealing detects damage and misplaced files, and
//! makes a file useless without the key. It does not protect against a reader of the whole directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quorate_base::durable;
use quorate_base::sync::lock;
use quorate_pki::keyring::{DataKey, KEY_FILE, Zeroizing};

#[derive(Debug)]
pub(super) struct Vault {
    dir: PathBuf,
    /// Keeps two writers from each creating a key, and a listing from showing a file that is being written.
    turn: Mutex<()>,
}

impl Vault {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, turn: Mutex::default() }
    }

    /// Stores a value that opens only under the same `context`. A failure leaves no outdated value behind.
    pub(super) fn save(&self, name: &str, context: &str, value: &[u8]) -> bool {
        let _turn = lock(&self.turn);
        let path = self.dir.join(name);
        let sealed = self.key().and_then(|key| key.seal(context, value).map_err(io::Error::other));
        let Err(error) = sealed.and_then(|sealed| durable::replace_private(&path, &sealed)) else {
            return true;
        };
        tracing::warn!(%error, path = %path.display(), "cannot keep a copy for a reboot without managers");
        remove(&path);
        false
    }

    /// The value, unless it is missing, unreadable or damaged. A damaged file is deleted.
    pub(super) fn load(&self, name: &str, context: &str) -> Option<Zeroizing<Vec<u8>>> {
        let _turn = lock(&self.turn);
        let path = self.dir.join(name);
        match fs::read(&path).and_then(|sealed| Ok(self.key()?.open(context, &sealed))) {
            Ok(Ok(value)) => return Some(value),
            Ok(Err(error)) => {
                tracing::warn!(%error, path = %path.display(), "discarding a damaged copy; a manager will replace it");
                remove(&path);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, path = %path.display(), "cannot read a kept copy"),
        }
        None
    }

    /// The names of all files but the key, including what an interrupted write has left.
    pub(super) fn names(&self) -> Vec<String> {
        let _turn = lock(&self.turn);
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name != KEY_FILE)
            .collect()
    }

    pub(super) fn remove(&self, name: &str) {
        let _turn = lock(&self.turn);
        remove(&self.dir.join(name));
    }

    /// Deletes everything. The key goes first, so that an interruption leaves nothing that opens.
    pub(super) fn destroy(self) {
        report_deletion(&self.dir, DataKey::erase(&self.dir).and_then(|()| fs::remove_dir_all(&self.dir)));
    }

    /// Replaces a key that is missing or damaged, but not one that is only unreadable for now.
    fn key(&self) -> io::Result<DataKey> {
        match DataKey::load(&self.dir) {
            Ok(Some(key)) => Ok(key),
            Err(error) if error.raw_os_error().is_some() => Err(error),
            Ok(None) | Err(_) => {
                let key = DataKey::generate().map_err(io::Error::other)?;
                key.store(&self.dir)?;
                durable::sync_parent(&self.dir)?;
                Ok(key)
            }
        }
    }
}

fn remove(path: &Path) {
    report_deletion(path, fs::remove_file(path).and_then(|()| durable::sync_parent(path)));
}

fn report_deletion(path: &Path, result: io::Result<()>) {
    if let Err(error) = result
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "cannot delete a kept copy");
    }
}
