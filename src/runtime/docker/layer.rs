//! Checks that an uploaded image has the layers that its configuration names.
//!
//! An engine does not read a layer that it already has. Without this check, naming another image's layers would be enough
//! to get them.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;
use quorate_pki::Checksum;

const GZIP: [u8; 2] = [0x1f, 0x8b];
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Whether a layer that begins with `start` is compressed.
pub(super) fn is_compressed(start: &[u8]) -> bool {
    start.starts_with(&GZIP) || start.starts_with(&ZSTD)
}

#[derive(Clone, Default)]
struct Hasher(Arc<Mutex<Checksum>>);

impl Write for Hasher {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        lock(&self.0).update(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Computes the digest of a compressed layer's content.
pub(super) struct Unpacked {
    decoder: Box<dyn Write + Send>,
    hasher: Hasher,
}

impl Unpacked {
    /// For a layer that begins with `start`.
    pub(super) fn new(start: &[u8]) -> io::Result<Self> {
        let hasher = Hasher::default();
        let decoder: Box<dyn Write + Send> = if start.starts_with(&GZIP) {
            Box::new(flate2::write::MultiGzDecoder::new(hasher.clone()))
        } else {
            Box::new(zstd::stream::write::Decoder::new(hasher.clone())?)
        };
        Ok(Self { decoder, hasher })
    }

    /// Adds the next piece. This can compute for long.
    pub(super) fn update(mut self, data: &[u8]) -> io::Result<Self> {
        self.decoder.write_all(data)?;
        self.decoder.flush()?;
        Ok(self)
    }

    /// The digest of the content so far.
    pub(super) fn hex(&self) -> String {
        lock(&self.hasher.0).hex()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compressed_layer_has_the_digest_of_its_content() {
        let content = b"layer".repeat(50_000);
        let mut expected = Checksum::default();
        expected.update(&content);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&content).unwrap();
        for blob in [gzip.finish().unwrap(), zstd::encode_all(content.as_slice(), 1).unwrap()] {
            let unpacked = blob.chunks(20).try_fold(Unpacked::new(&blob).unwrap(), Unpacked::update);
            assert_eq!(unpacked.unwrap().hex(), expected.hex());
        }
        assert!(Unpacked::new(b"junk").unwrap().update(b"junk, not a layer").is_err());
    }
}
