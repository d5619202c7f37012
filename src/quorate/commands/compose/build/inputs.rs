//! Identifies what a build reads, whichever checkout it is in. Every function blocks.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_compose::Build;
use quorate_pki::Checksum;

use crate::commands::compose::watch::patterns::Filter;

/// The digest of a build's settings and files. Like Docker's cache, it ignores times, secrets and newer base images.
pub(in crate::commands::compose) fn digest(build: &Build) -> io::Result<String> {
    let mut checksum = Checksum::default();
    for one in build.bases.iter().chain([build]) {
        let settings =
            (&one.args, &one.target, &one.labels, &one.platform, &one.extra_hosts, &one.dockerfile_inline);
        add(&mut checksum, &serde_json::to_vec(&settings)?);
        let context = Path::new(&one.context);
        let dockerfile = context.join(one.dockerfile.as_deref().unwrap_or("Dockerfile"));
        if one.dockerfile_inline.is_none() {
            add_file(&mut checksum, &dockerfile)?;
        }
        let filter = Filter::of_context(context, &dockerfile).map_err(io::Error::other)?;
        add_tree(&mut checksum, context, filter.as_ref())?;
        for (name, other) in &one.additional_contexts {
            add(&mut checksum, name.as_bytes());
            if Path::new(other).is_absolute() {
                add_tree(&mut checksum, Path::new(other), None)?;
            } else {
                add(&mut checksum, other.as_bytes());
            }
        }
    }
    Ok(checksum.hex())
}

fn add(checksum: &mut Checksum, field: &[u8]) {
    checksum.update(&(field.len() as u64).to_le_bytes());
    checksum.update(field);
}

fn add_file(checksum: &mut Checksum, path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    checksum.update(&file.metadata()?.len().to_le_bytes());
    let mut reader = BufReader::new(file);
    while !reader.fill_buf()?.is_empty() {
        checksum.update(reader.buffer());
        reader.consume(reader.buffer().len());
    }
    Ok(())
}

fn add_tree(checksum: &mut Checksum, root: &Path, filter: Option<&Filter>) -> io::Result<()> {
    let mut pending = vec![root.to_owned()];
    while let Some(directory) = pending.pop() {
        let entries = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
        let mut paths = entries.collect::<io::Result<Vec<PathBuf>>>()?;
        paths.sort();
        for path in paths {
            let metadata = fs::symlink_metadata(&path)?;
            if filter.is_none_or(|filter| filter.covers(&path)) {
                add(checksum, path.strip_prefix(root).unwrap_or(&path).as_os_str().as_bytes());
                add(checksum, &metadata.mode().to_le_bytes());
                if metadata.is_symlink() {
                    add(checksum, fs::read_link(&path)?.as_os_str().as_bytes());
                } else if metadata.is_file() {
                    add_file(checksum, &path)?;
                }
            }
            if metadata.is_dir() {
                pending.push(path);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_compose::Options;

    use super::*;

    /// The digest in a new checkout, in which one file has this text.
    fn with(name: &str, text: &str) -> String {
        let checkout = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("compose.yaml", "name: shop\nservices: {web: {build: .}}"),
            (".dockerignore", "*.md\ncompose.yaml\nDockerfile"),
            ("Dockerfile", "FROM scratch"),
            ("main.c", "one"),
            (name, text),
        ] {
            fs::write(checkout.path().join(name), text).unwrap();
        }
        let options = Options { working_directory: checkout.path().to_owned(), ..Options::default() };
        digest(&quorate_compose::load(&options).unwrap().builds[0]).unwrap()
    }

    #[test]
    fn only_what_the_build_reads_changes_the_digest() {
        let first = with("main.c", "one");
        assert_eq!(with("README.md", "ignored"), first);
        assert_eq!(with("compose.yaml", "name: shop\nservices: {web: {build: ., command: x}}"), first);
        assert_ne!(
            with("compose.yaml", "name: shop\nservices: {web: {build: {context: ., args: [A=1]}}}"),
            first
        );
        assert_ne!(with("main.c", "two"), first);
        assert_ne!(with("empty.c", ""), first);
        assert_ne!(with("Dockerfile", "FROM base"), first);
    }
}
