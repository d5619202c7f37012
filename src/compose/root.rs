//! Decides whether a path stays inside a directory, without looking at anything outside it.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

/// As in Linux.
const MAX_LINKS: usize = 40;

/// Whether following `path` never leaves `root`. Neither the path nor the targets of its links need to exist.
pub(crate) fn contains(root: &Path, path: &Path) -> bool {
    path.is_absolute() && follow(root, root, path, &mut 0).is_some()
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
