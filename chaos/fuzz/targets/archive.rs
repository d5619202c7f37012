//! The output of `docker save`.

#![no_main]

// Included by path, because the executable's crate is too large to instrument.
#[expect(dead_code, reason = "the target only opens whole archives")]
#[path = "../../../src/quorate/images/archive.rs"]
mod archive;

use std::io::Write as _;

use archive::Archive;
use libfuzzer_sys::fuzz_target;
use quorate_fuzz::{scratch, within_memory};
use quorate_pki::Checksum;

const MAX_MEMORY: usize = 4 << 20;
const BLOCK: usize = 512;

fuzz_target!(|data: &[u8]| {
    let data = with_checksums(data);
    let mut file = tempfile::tempfile_in(scratch()).unwrap();
    file.write_all(&data).unwrap();
    let Ok(archive) = within_memory(MAX_MEMORY, || Archive::open(file)) else { return };
    assert!(!archive.blobs.is_empty(), "the image has no configuration");
    for (start, blob) in &archive.blobs {
        let content = data.get(*start as usize..).and_then(|rest| rest.get(..blob.size_bytes as usize));
        let content = content.expect("a blob lies outside the file");
        let mut checksum = Checksum::default();
        checksum.update(content);
        assert_eq!(checksum.hex(), blob.digest);
        assert_eq!(archive.chunk(*start, blob.size_bytes).unwrap(), content);
    }
});

/// Corrects the checksum of each header, without which no mutation of one would be read.
fn with_checksums(data: &[u8]) -> Vec<u8> {
    let mut data = data.to_vec();
    for block in data.as_chunks_mut::<BLOCK>().0 {
        let mut header = tar::Header::from_byte_slice(block).clone();
        if header.as_ustar().is_some() || header.as_gnu().is_some() {
            header.set_cksum();
            *block = *header.as_bytes();
        }
    }
    data
}
