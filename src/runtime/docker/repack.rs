//! Reads the archives of `docker save`, whose layout differs between engines and image stores.
//!
//! Only content counts: no name in an archive is trusted or passed on. Everything here blocks.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use quorate_model::image::{MAX_BYTES, layers_named_in};
use quorate_pki::Checksum;

use super::layer::{self, Unpacked};
use super::uploaded::MAX_CONFIGURATION_BYTES;

/// Enough for every layer of an image in several platforms, with the files that describe each.
const MAX_FILES: usize = 4096;
/// Enough to tell a compressed layer and a JSON document from a plain layer.
const START_BYTES: u64 = 4;

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

fn may_be_configuration(start: &[u8], size: u64) -> bool {
    size <= MAX_CONFIGURATION_BYTES && start.trim_ascii_start().first().is_none_or(|byte| *byte == b'{')
}

/// Reads a file of an archive, and computes its digests.
struct Inspected<R> {
    content: R,
    checksum: Checksum,
    /// Set if it is compressed.
    unpacked: Option<Unpacked>,
    /// Its content, if that may be a configuration.
    kept: Option<Vec<u8>>,
}

impl<R: Read> Read for Inspected<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(buffer)?;
        let data = &buffer[..count];
        self.checksum.update(data);
        self.unpacked = self.unpacked.take().map(|unpacked| unpacked.update(data)).transpose()?;
        self.kept.iter_mut().for_each(|kept| kept.extend_from_slice(data));
        Ok(count)
    }
}

fn inspect(mut file: impl Read, size: u64) -> io::Result<Inspected<impl Read>> {
    let mut start = Vec::new();
    file.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    Ok(Inspected {
        checksum: Checksum::default(),
        unpacked: layer::is_compressed(&start).then(|| Unpacked::new(&start)).transpose()?,
        kept: may_be_configuration(&start, size).then(Vec::new),
        content: io::Cursor::new(start).chain(file),
    })
}

fn header(size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o644);
    header.set_size(size);
    header
}

/// Writes an archive that loads the image with this `configuration` as `name`, and nothing else.
///
/// The manifest comes last, so that the engine loads nothing unless the configuration and every layer were verified.
pub(super) fn repack(
    input: impl Read,
    output: impl Write,
    configuration: &str,
    name: &str,
) -> io::Result<()> {
    let mut archive = tar::Archive::new(input);
    let mut output = tar::Builder::new(output);
    let mut paths: BTreeMap<String, String> = BTreeMap::new();
    let mut layers = None;
    let mut total: u64 = 0;
    // Raw, because a long name would be read into memory whatever its size.
    for (index, file) in archive.entries()?.raw(true).enumerate() {
        let file = file?;
        let size = file.size();
        total = total.saturating_add(size);
        if index >= MAX_FILES || total > MAX_BYTES {
            return Err(invalid("it is larger than 32 GiB, or has too many files"));
        }
        if !file.header().entry_type().is_file() {
            continue;
        }
        let path = format!("blob-{index}");
        let mut file = inspect(file, size)?;
        output.append_data(&mut header(size), &path, &mut file)?;
        let digest = file.checksum.hex();
        if digest == configuration {
            layers = file.kept.as_deref().and_then(layers_named_in);
        }
        paths.insert(file.unpacked.map_or(digest, |unpacked| unpacked.hex()), path);
    }
    // A sender may report a failure after the end of the archive.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    let layers = layers.ok_or_else(|| invalid(format!("it lacks the configuration {configuration:.12}")))?;
    let path =
        |digest: &String| paths.get(digest).ok_or_else(|| invalid(format!("layer {digest:.12} is damaged")));
    let layers = layers.iter().map(path).collect::<io::Result<Vec<_>>>()?;
    let manifest =
        serde_json::json!([{"Config": paths.get(configuration), "Layers": layers, "RepoTags": [name]}]);
    let manifest = manifest.to_string();
    output.append_data(&mut header(manifest.len() as u64), "manifest.json", manifest.as_bytes())?;
    output.into_inner()?.flush()
}

/// The digest of the configuration that names these `layers`. It reads no further than that.
pub(super) fn find_configuration(
    input: impl Read,
    layers: &[String],
    architecture: &str,
) -> io::Result<String> {
    for file in tar::Archive::new(input).entries()? {
        let file = file?;
        let size = file.size();
        let mut file = inspect(file, size)?;
        if file.kept.is_none() {
            continue;
        }
        io::copy(&mut file, &mut io::sink())?;
        let content = file.kept.unwrap_or_default();
        let platform = quorate_model::image::platform_named_in(&content).unwrap_or_default();
        if platform.ends_with(architecture) && layers_named_in(&content).as_deref() == Some(layers) {
            return Ok(file.checksum.hex());
        }
    }
    Err(invalid("its archive has no configuration"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAYER: &[u8] = b"a layer";

    fn digest(data: &[u8]) -> String {
        let mut checksum = Checksum::default();
        checksum.update(data);
        checksum.hex()
    }

    fn configuration() -> Vec<u8> {
        let rootfs = serde_json::json!({"diff_ids": [format!("sha256:{}", digest(LAYER))]});
        serde_json::json!({"os": "linux", "architecture": "amd64", "rootfs": rootfs}).to_string().into_bytes()
    }

    fn saved(layer: &[u8], configuration: &[u8]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        let manifest = br#"[{"RepoTags": ["postgres:17"]}]"#;
        for (name, data) in
            [("manifest.json", &manifest[..]), ("a/layer.tar", layer), ("c.json", configuration)]
        {
            archive.append_data(&mut header(data.len() as u64), name, data).unwrap();
        }
        archive.into_inner().unwrap()
    }

    /// The result, and the manifest that was written.
    fn repacked(input: &[u8]) -> (Result<(), String>, Option<serde_json::Value>) {
        let mut output = Vec::new();
        let result = repack(input, &mut output, &digest(&configuration()), "copy:1");
        let mut archive = tar::Archive::new(output.as_slice());
        let mut files = archive.entries().unwrap().map_while(Result::ok);
        let manifest = files.find(|file| file.path_bytes().as_ref() == b"manifest.json");
        (
            result.map_err(|error| error.to_string()),
            manifest.map(|file| serde_json::from_reader(file).unwrap()),
        )
    }

    #[test]
    fn only_the_verified_image_gets_a_name() {
        let expected =
            serde_json::json!([{"Config": "blob-2", "Layers": ["blob-1"], "RepoTags": ["copy:1"]}]);
        for layer in [LAYER.to_vec(), zstd::encode_all(LAYER, 1).unwrap()] {
            assert_eq!(repacked(&saved(&layer, &configuration())), (Ok(()), Some(expected.clone())));
        }
    }

    #[test]
    fn other_content_gets_no_manifest() {
        let whole = saved(LAYER, &configuration());
        for (input, why) in [
            (saved(b"a leyer", &configuration()), "is damaged"),
            (saved(LAYER, br#"{"rootfs": {}}"#), "lacks the configuration"),
            (whole[..2048].to_vec(), "lacks the configuration"),
        ] {
            let (result, manifest) = repacked(&input);
            assert!(result.as_ref().is_err_and(|error| error.contains(why)), "{result:?}");
            assert_eq!(manifest, None);
        }
    }

    #[test]
    fn a_configuration_is_found_by_its_layers() {
        let archive = saved(LAYER, &configuration());
        let find = |layer: &[u8]| find_configuration(archive.as_slice(), &[digest(layer)], "amd64").ok();
        assert_eq!((find(LAYER), find(b"another")), (Some(digest(&configuration())), None));
    }
}
