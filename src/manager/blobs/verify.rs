//! Checks that the name of an upload follows from its content, so that nobody can register a name that another user's
//! build or directory will get. Everything here blocks.

use std::{
    fs::File,
    io::{self, BufRead as _, Read},
    path::Path,
};

use quorate_model::{
    files::{self, FileListing, packed_bytes},
    image::{MAX_BYTES, layers_named_in},
};
use quorate_pki::Checksum;
use quorate_wire::common::ImageBlob;

/// A shorter tag could be matched by trying.
const MIN_TAG_DIGITS: usize = 16;
const MAX_CONFIGURATION_BYTES: u64 = 2 << 20;
const GZIP: [u8; 2] = [0x1f, 0x8b];

fn sha256(mut content: impl Read) -> io::Result<String> {
    let mut checksum = Checksum::default();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match content.read(&mut buffer)? {
            0 => return Ok(checksum.hex()),
            length => checksum.update(&buffer[..length]),
        }
    }
}

/// The containerd image store exports layers as their registry sent them.
fn decompress(layer: File) -> io::Result<Box<dyn Read>> {
    let mut layer = io::BufReader::new(layer);
    if layer.fill_buf()?.starts_with(&GZIP) {
        return Ok(Box::new(flate2::bufread::MultiGzDecoder::new(layer)));
    }
    Ok(Box::new(zstd::Decoder::with_buffer(layer)?))
}

/// Checks an image whose verified blobs are in `directory`: the tag begins the digest of its configuration, which names
/// exactly these layers.
pub(crate) fn image(directory: &Path, tag: &str, blobs: &[ImageBlob]) -> Result<(), String> {
    let (configuration, layers) = blobs.split_first().ok_or("the image has no configuration")?;
    if tag.len() < MIN_TAG_DIGITS || !configuration.digest.starts_with(tag) {
        let expected = &configuration.digest;
        return Err(format!(
            "the tag must be the start of the configuration's digest: use {expected:.MIN_TAG_DIGITS$}"
        ));
    }
    let open = |blob: &ImageBlob| File::open(directory.join(&blob.digest));
    let mut content = Vec::new();
    let read =
        open(configuration).and_then(|file| file.take(MAX_CONFIGURATION_BYTES).read_to_end(&mut content));
    read.map_err(|error| format!("cannot read the first blob: {error}"))?;
    let named = layers_named_in(&content).ok_or("the first blob is no image configuration")?;
    if named.len() != layers.len() {
        return Err(format!("the configuration names {} layers, not {}", named.len(), layers.len()));
    }
    // The unpacked layers share one limit, which bounds the work.
    let mut left = MAX_BYTES;
    for (layer, expected) in layers.iter().zip(&named) {
        let mut unpacked = || {
            let mut content = decompress(open(layer)?)?.take(left);
            let digest = sha256(&mut content);
            left = content.limit();
            digest
        };
        if layer.digest != *expected && !unpacked().is_ok_and(|digest| digest == *expected) {
            return Err(format!(
                "blob {:.12} is not the layer that the configuration names, plain or compressed",
                layer.digest
            ));
        }
    }
    Ok(())
}

/// Checks project files: the tag follows from the entries, and the packs hold the files that the entries describe.
pub(crate) fn project_files(directory: &Path, tag: &str, listing: &FileListing) -> Result<(), String> {
    let entries = listing.packs.iter().flat_map(|pack| &pack.entries);
    let expected = files::tag(entries, listing.adds_only, |bytes| sha256(bytes).unwrap_or_default());
    if tag != expected {
        return Err(format!("the tag must follow from the files: use {expected}"));
    }
    for (pack, blob) in listing.packs.iter().filter_map(|pack| Some((pack, pack.blob.as_ref()?))) {
        // A blob's own digest was verified when it arrived.
        if matches!(&pack.entries[..], [only] if only.digest == blob.digest) {
            continue;
        }
        let unreadable = |error: io::Error| format!("cannot read blob {:.12}: {error}", blob.digest);
        let mut content = io::BufReader::new(File::open(directory.join(&blob.digest)).map_err(unreadable)?);
        for entry in pack.entries.iter().filter(|entry| packed_bytes(entry) > 0) {
            if sha256(content.by_ref().take(entry.size_bytes)).map_err(unreadable)? != entry.digest {
                return Err(format!(
                    "blob {:.12} does not hold the files that its listing describes",
                    blob.digest
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use quorate_model::files::{FileEntry, FileKind, FilePack};

    use super::*;

    fn store(directory: &Path, content: &[u8]) -> ImageBlob {
        let digest = sha256(content).unwrap();
        std::fs::write(directory.join(&digest), content).unwrap();
        ImageBlob { digest, size_bytes: content.len() as u64 }
    }

    #[test]
    fn an_image_needs_its_own_id_as_its_tag_and_the_layers_that_it_names() {
        let root = tempfile::tempdir().unwrap();
        let layer = store(root.path(), b"layer");
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(b"layer").unwrap();
        let gzipped = store(root.path(), &gzip.finish().unwrap());
        let junk = store(root.path(), b"junk");
        let text = format!(r#"{{"os": "linux", "rootfs": {{"diff_ids": ["sha256:{}"]}}}}"#, layer.digest);
        let configuration = store(root.path(), text.as_bytes());
        let check = |tag: &str, layers: &[&ImageBlob]| {
            let blobs: Vec<_> = [&configuration].iter().chain(layers).map(|blob| (*blob).clone()).collect();
            image(root.path(), tag, &blobs)
        };
        let tag = &configuration.digest[..16];
        assert_eq!([check(tag, &[&layer]), check(tag, &[&gzipped])], [Ok(()), Ok(())]);
        let zstd = store(root.path(), &zstd::encode_all(&b"layer"[..], 1).unwrap());
        assert_eq!(check(tag, &[&zstd]), Ok(()));
        assert!(check(tag, &[&junk]).unwrap_err().contains("not the layer"));
        assert!(check(tag, &[&layer, &junk]).unwrap_err().contains("names 1 layers"));
        for other in [&tag[..2], &junk.digest[..16]] {
            assert!(check(other, &[&layer]).unwrap_err().ends_with(tag));
        }
    }

    #[test]
    fn project_files_need_the_tag_and_the_contents_of_their_entries() {
        let root = tempfile::tempdir().unwrap();
        let entries = ["a", "b"].map(|text| FileEntry {
            path: text.into(),
            kind: FileKind::File.into(),
            size_bytes: 1,
            digest: sha256(text.as_bytes()).unwrap(),
            ..Default::default()
        });
        let tag = files::tag(&entries, false, |bytes| sha256(bytes).unwrap());
        let check = |tag: &str, content: &[u8]| {
            let packs = vec![FilePack { blob: Some(store(root.path(), content)), entries: entries.to_vec() }];
            project_files(root.path(), tag, &FileListing { packs, ..FileListing::default() })
        };
        assert_eq!(check(&tag, b"ab"), Ok(()));
        assert!(check(&tag, b"ax").unwrap_err().contains("does not hold"));
        assert!(check("0a", b"ab").unwrap_err().ends_with(&tag));
    }
}
