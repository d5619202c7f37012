//! Decides whether a path stays inside a directory, without looking at anything outside it.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// As in Linux.
const MAX_LINKS: usize = 40;

/// The paths inside a root directory that were looked for, whether or not they exist. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct AccessLog(Arc<Mutex<BTreeSet<PathBuf>>>);

impl AccessLog {
    /// Records and returns where `path` leads, unless following it leaves `root`.
    #[allow(clippy::must_use_candidate, reason = "recording is enough for some callers")]
    pub fn follow(&self, root: &Path, path: &Path) -> Option<PathBuf> {
        let reached = resolve(root, path)?;
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(reached.clone());
        Some(reached)
    }

    /// Whether `path`, or one below it, was looked for.
    #[must_use]
    pub fn has_within(&self, path: &Path) -> bool {
        let paths = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        paths.range(path.to_owned()..).next().is_some_and(|next| next.starts_with(path))
    }
}

/// Where `path` leads, unless following it leaves `root`. Neither the path nor the targets of its links need to exist.
pub(crate) fn resolve(root: &Path, path: &Path) -> Option<PathBuf> {
    path.is_absolute().then(|| follow(root, root, path, &mut 0))?
}

/// Where `path` leads from the directory `from`.
fn follow(root: &Path, from: &Path, path: &Path, links: &mut usize) -> Option<PathBuf> {
    let (from, path) = if path.is_absolute() { (root, path.strip_prefix(root).ok()?) } else { (from, path) };
    let mut reached = from.to_owned();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if reached != root => _ = reached.pop(),
            Component::Normal(name) => match reached.join(name).read_link().map_err(|error| error.kind()) {
                Ok(target) if *links < MAX_LINKS => {
                    *links += 1;
                    reached = follow(root, &reached, &target, links)?;
                }
                Err(ErrorKind::InvalidInput | ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                    reached.push(name)
                }
                // After any other error, such as a path that is too long, it may be a link.
                _ => return None,
            },
            _ => return None,
        }
    }
    Some(reached)
}
