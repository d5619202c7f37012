//! Searches bytes for a marker, also where it is encoded or compressed.

use std::io::Read as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
const GZIP: &[u8] = &[0x1f, 0x8b, 0x08];

/// Whether `bytes`, or any zstd or gzip stream inside them, has `marker` as text, hex, base64 or a printed byte list.
/// The marker must be ASCII, and long enough not to occur by chance.
pub fn contains(bytes: &[u8], marker: &str) -> bool {
    let decimal: Vec<String> = marker.bytes().map(|byte| byte.to_string()).collect();
    let mut forms = vec![marker.to_owned(), hex::encode(marker), decimal.join(","), decimal.join(", ")];
    // Base64 depends on where the marker starts within a group of three bytes.
    for rest in (0..3).filter_map(|skip| marker.as_bytes().get(skip..)) {
        forms.push(BASE64_STANDARD.encode(&rest[..rest.len() / 3 * 3]));
    }
    search(bytes, &forms)
}

fn search(bytes: &[u8], forms: &[String]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let mut starts = (0..bytes.len()).filter(|&at| bytes[at] == ZSTD[0] || bytes[at] == GZIP[0]);
    forms.iter().any(|form| text.contains(form.as_str()))
        || starts.any(|at| decompress(&bytes[at..]).is_some_and(|inner| search(&inner, forms)))
}

/// What a stream at the start of `bytes` yields, up to its end or the first error.
fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut inner = Vec::new();
    let _partial = if bytes.starts_with(ZSTD) {
        zstd::Decoder::new(bytes).ok()?.single_frame().read_to_end(&mut inner)
    } else if bytes.starts_with(GZIP) {
        flate2::read::GzDecoder::new(bytes).read_to_end(&mut inner)
    } else {
        return None;
    };
    Some(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARKER: &str = "marker-0123456789abcdef";

    #[test]
    fn an_encoded_marker_is_found() {
        for before in ["", "a", "ab"] {
            assert!(contains(BASE64_STANDARD.encode(format!("{before}{MARKER}!")).as_bytes(), MARKER));
        }
        assert!(contains(format!("{:?}", MARKER.as_bytes()).as_bytes(), MARKER));
        assert!(!contains(b"marker-0123", MARKER));
    }

    #[test]
    fn a_marker_is_found_in_nested_streams_between_other_data() {
        // A repetitive marker, so that no compressor stores it literally.
        let marker = MARKER.repeat(20);
        let inner = zstd::encode_all(marker.as_bytes(), 3).unwrap();
        let inner = [b"header".as_slice(), &inner, &[0; 500]].concat();
        let mut outer = b"header".to_vec();
        flate2::read::GzEncoder::new(inner.as_slice(), flate2::Compression::best())
            .read_to_end(&mut outer)
            .unwrap();
        assert!(outer.len() < marker.len() && contains(&outer, &marker));
        assert!(!contains(&outer, "another-0123456789"));
    }
}
