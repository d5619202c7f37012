//! Decodes the bytes of a text file.

/// Decodes UTF-8 or UTF-16, drops the byte order mark and turns each lone CR into LF.
///
/// CRLF is left to the parsers, because it can be part of a multi-line TOML string.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err("UTF-32 is not supported; save the file as UTF-8".to_owned())
        }
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }?;
    let parts = text.trim_start_matches('\u{feff}').split("\r\n");
    Ok(parts.map(|part| part.replace('\r', "\n")).collect::<Vec<_>>().join("\r\n"))
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let at = error.valid_up_to();
        let line = bytes[..at].split(|byte| *byte == b'\n').count();
        let byte = bytes.get(at).copied().unwrap_or_default();
        format!("invalid UTF-8: byte {at} (line {line}) is 0x{byte:02x}; save the file as UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    text.ok().filter(|_| rest.is_empty()).ok_or_else(|| "invalid UTF-16; save the file as UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lone_carriage_returns_change() {
        assert_eq!(decode(b"\xef\xbb\xbfa\rb\r\nc\r").unwrap(), "a\nb\r\nc\n");
    }

    #[test]
    fn undecodable_bytes_name_the_encoding() {
        assert_eq!(
            decode(b"a: 1\nb: \xff\n").unwrap_err(),
            "invalid UTF-8: byte 8 (line 2) is 0xff; save the file as UTF-8"
        );
        for (bytes, start) in [
            (&b"\xff\xfea"[..], "invalid UTF-16"),
            (b"\xff\xfe\x00\xd8", "invalid UTF-16"),
            (b"\xff\xfe\0\0", "UTF-32"),
        ] {
            assert!(decode(bytes).unwrap_err().starts_with(start), "{bytes:?}");
        }
    }
}
