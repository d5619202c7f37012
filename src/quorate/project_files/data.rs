//! Looks at the directories of a project that may hold data instead of project files. Every function blocks.

use std::fs::{self, Metadata};
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_compose::is_placeholder;

use super::scan::exceeded_limit;

/// How many entries are looked at for a change, nearest to the top first. Whoever fills an inbox puts files there.
const MAX_WATCHED: usize = 10_000;

/// Visits the entries below `root`, nearest first, until `visit` breaks. Returns whether it did. What cannot be read is left out.
fn walk(
    root: &Path,
    skipped: &[PathBuf],
    mut visit: impl FnMut(&Path, &Metadata) -> ControlFlow<()>,
) -> bool {
    let mut pending = std::collections::VecDeque::from([root.to_owned()]);
    while let Some(directory) = pending.pop_front() {
        for child in fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = child.path();
            let Some(found) = child.metadata().ok().filter(|_| !skipped.contains(&path)) else { continue };
            if visit(&path, &found).is_break() {
                return true;
            }
            if found.is_dir() {
                pending.push_back(path);
            }
        }
    }
    false
}

fn break_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Whether a directory is past the limits for project files.
pub(crate) fn is_too_large(root: &Path, skipped: &[PathBuf]) -> bool {
    let mut bytes = 0_u64;
    let mut files = 0;
    let mut entries = 1;
    walk(root, skipped, |_, found| {
        entries += 1;
        files += usize::from(!found.is_dir());
        bytes = bytes.saturating_add(if found.is_file() { found.len() } else { 0 });
        break_if(exceeded_limit(bytes, files, entries).is_some())
    })
}

/// Whether a path has any file with content, other than a placeholder.
pub(crate) fn has_files(root: &Path) -> bool {
    let has_content =
        |path: &Path, found: &Metadata| !found.is_dir() && found.len() > 0 && !is_placeholder(path);
    fs::metadata(root).is_ok_and(|found| has_content(root, &found))
        || walk(root, &[], |path, found| break_if(has_content(path, found)))
}

/// When a file of a path last changed, in nanoseconds. `None` if it has none but placeholders.
fn last_change(root: &Path) -> Option<i128> {
    let time = |found: &Metadata| i128::from(found.ctime()) * 1_000_000_000 + i128::from(found.ctime_nsec());
    let mut last = fs::metadata(root).ok().filter(Metadata::is_file).as_ref().map(time);
    let mut seen = 0;
    walk(root, &[], |path, found| {
        seen += 1;
        if !found.is_dir() && !is_placeholder(path) {
            last = last.max(Some(time(found)));
        }
        break_if(seen == MAX_WATCHED)
    });
    last
}

/// Whether a path has files that are new or have changed since the last call. `cache` is the directory that remembers that.
pub(crate) fn take_news(root: &Path, cache: Option<&Path>) -> bool {
    let Some(last) = last_change(root) else { return false };
    let name = format!("{}.changed", super::digest(root.as_os_str().as_bytes()));
    let Some(file) = cache.map(|directory| directory.join(name)) else { return true };
    let known: Option<i128> = fs::read_to_string(&file).ok().and_then(|text| text.parse().ok());
    let is_new = known.is_none_or(|known| last > known);
    if is_new && let Err(error) = quorate_daemon_shared::user_files::write_private(&file, &last.to_string()) {
        tracing::debug!(%error, "cannot remember the last change of a directory");
    }
    is_new
}

#[cfg(test)]
mod tests {
    use quorate_model::files::MAX_BYTES;

    use super::*;

    #[test]
    fn a_directory_is_too_large_by_what_would_be_sent() {
        let root = tempfile::tempdir().unwrap();
        let film = root.path().join("film");
        let file = fs::File::create(&film).unwrap();
        file.set_len(MAX_BYTES).unwrap();
        assert!(!is_too_large(root.path(), &[]));
        file.set_len(MAX_BYTES + 1).unwrap();
        assert!(is_too_large(root.path(), &[]));
        assert!(!is_too_large(root.path(), &[film]));
    }

    #[test]
    fn placeholders_are_no_files_and_no_news() {
        let root = tempfile::tempdir().unwrap();
        let cache = tempfile::tempdir().unwrap();
        fs::write(root.path().join(".gitignore"), "*").unwrap();
        assert!(!has_files(root.path()) && !has_files(&root.path().join("missing")));
        assert!(!take_news(root.path(), Some(cache.path())));

        fs::write(root.path().join("scan.pdf"), "letter").unwrap();
        assert!(has_files(root.path()) && has_files(&root.path().join("scan.pdf")));
        assert!(take_news(root.path(), Some(cache.path())));
        assert!(!take_news(root.path(), Some(cache.path())), "a change is reported once");
    }
}
