//! Finds the blobs in the output of `docker save`, in both the classic and the OCI layout.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use quorate_model::image::{CHUNK_BYTES, is_digest};
use quorate_pki::Checksum;
use quorate_wire::common::ImageBlob;
use serde::Deserialize;

const MANIFEST: &str = "manifest.json";

/// A saved image.
pub(super) struct Archive {
    file: File,
    /// The configuration and the layers, each with its position in the file.
    pub(super) blobs: Vec<(u64, ImageBlob)>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    config: PathBuf,
    layers: Option<Vec<PathBuf>>,
}

fn no_manifest() -> io::Error {
    io::Error::other("the archive has no manifest")
}

/// The digest of the image's configuration, after which both layouts name its file.
pub(super) fn configuration_digest(export: impl io::Read) -> io::Result<String> {
    for entry in tar::Archive::new(export).entries()? {
        let entry = entry?;
        if entry.path()? == Path::new(MANIFEST) {
            let manifests: Vec<Manifest> = serde_json::from_reader(io::BufReader::new(entry))?;
            let name = manifests.first().and_then(|manifest| manifest.config.file_stem()?.to_str());
            return name.filter(|name| is_digest(name)).map(str::to_owned).ok_or_else(no_manifest);
        }
    }
    Err(no_manifest())
}

impl Archive {
    /// Indexes and hashes the file.
    pub(super) fn open(mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let mut files = BTreeMap::new();
        let mut links = BTreeMap::new();
        let mut manifests = Vec::<Manifest>::new();
        for entry in tar::Archive::new(&file).entries_with_seek()? {
            let entry = entry?;
            let path = entry.path()?.into_owned();
            if path == Path::new(MANIFEST) {
                manifests = serde_json::from_reader(io::BufReader::new(entry))?;
            } else if let Some(target) = entry.link_name()? {
                // A repeated layer is a link such as `../OTHER/layer.tar`.
                links.insert(
                    path,
                    PathBuf::from_iter(target.components().skip_while(|part| *part == Component::ParentDir)),
                );
            } else {
                files.insert(path, (entry.raw_file_position(), entry.size()));
            }
        }
        let manifest = manifests.into_iter().next().ok_or_else(no_manifest)?;
        let mut archive = Self { file, blobs: Vec::new() };
        for path in std::iter::once(manifest.config).chain(manifest.layers.unwrap_or_default()) {
            let missing = || io::Error::other(format!("the archive lacks {}", path.display()));
            let (start, size_bytes) = *files.get(links.get(&path).unwrap_or(&path)).ok_or_else(missing)?;
            let mut checksum = Checksum::default();
            for offset in (0..size_bytes).step_by(CHUNK_BYTES) {
                checksum.update(&archive.chunk(start + offset, size_bytes - offset)?);
            }
            archive.blobs.push((start, ImageBlob { digest: checksum.hex(), size_bytes }));
        }
        Ok(archive)
    }

    /// Reads up to one chunk of the `left` bytes at `position`.
    pub(super) fn chunk(&self, position: u64, left: u64) -> io::Result<Vec<u8>> {
        let mut data = vec![0; usize::try_from(left).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES)];
        self.file.read_exact_at(&mut data, position)?;
        Ok(data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_layouts_name_the_configuration_by_its_digest() {
        let digest = "0a".repeat(32);
        for path in [format!("{digest}.json"), format!("blobs/sha256/{digest}")] {
            let manifest = format!(r#"[{{"Config": "{path}"}}]"#);
            let mut tar = tar::Builder::new(Vec::new());
            let mut header = tar::Header::new_gnu();
            header.set_size(manifest.len() as u64);
            tar.append_data(&mut header, MANIFEST, manifest.as_bytes()).unwrap();
            assert_eq!(configuration_digest(tar.into_inner().unwrap().as_slice()).unwrap(), digest);
        }
        assert!(configuration_digest(io::empty()).is_err());
    }

    #[test]
    fn blobs_follow_the_manifest_through_links() {
        let manifest =
            r#"[{"Config": "c.json", "RepoTags": ["nginx:1"], "Layers": ["a/layer.tar", "b/layer.tar"]}]"#;
        let (mut tar, mut header) =
            (tar::Builder::new(tempfile::tempfile().unwrap()), tar::Header::new_gnu());
        for (path, text) in [("b/layer.tar", "abc"), ("manifest.json", manifest), ("c.json", "{}")] {
            header.set_size(text.len() as u64);
            tar.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        tar.append_link(&mut header, "a/layer.tar", "../b/layer.tar").unwrap();
        let archive = Archive::open(tar.into_inner().unwrap()).unwrap();
        let digests: Vec<_> = archive.blobs.iter().map(|(_, blob)| &blob.digest[..8]).collect();
        assert_eq!(digests, ["44136fa3", "ba7816bf", "ba7816bf"]);
        assert_eq!(archive.chunk(archive.blobs[1].0, 3).unwrap(), b"abc");
        assert!(Archive::open(tempfile::tempfile().unwrap()).is_err());
    }
}
