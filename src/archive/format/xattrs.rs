//! Extended attributes as pax records.

use super::pax::Records;
use super::{acl, number};
use crate::entry::{ACCESS_ACL, DEFAULT_ACL, Xattrs};

const PREFIX: &[u8] = b"SCHILY.xattr.";
/// bsdtar writes each attribute a second time under this prefix.
const BSD_PREFIX: &[u8] = b"LIBARCHIVE.xattr.";
const ACL_PREFIX: &[u8] = b"SCHILY.acl.";

pub(super) fn is_attribute(key: &[u8]) -> bool {
    [PREFIX, BSD_PREFIX, ACL_PREFIX].iter().any(|prefix| key.starts_with(prefix))
}

pub(super) fn encode(xattrs: &Xattrs, records: &mut Records) {
    for (name, value) in xattrs {
        let mut key = PREFIX.to_vec();
        for &byte in name {
            match byte {
                b'%' => key.extend(b"%25"),
                b'=' => key.extend(b"%3D"),
                _ => key.push(byte),
            }
        }
        records.set(key, value.as_slice());
    }
}

/// Returns the attributes, and the keys of those that could not be decoded.
pub(super) fn decode(records: &Records) -> (Xattrs, Vec<Vec<u8>>) {
    let has = |prefix: &[u8], name: &[u8]| records.contains(&[prefix, name].concat());
    let mut xattrs = Xattrs::new();
    let mut unsupported = Vec::new();
    for (key, value) in records.iter().filter(|(key, _)| is_attribute(key)) {
        if let Some(name) = key.strip_prefix(PREFIX) {
            xattrs.insert(unescape(name, has(BSD_PREFIX, name)), value.to_vec());
            continue;
        }
        let acl_name = match key.strip_prefix(ACL_PREFIX) {
            Some(_) if value.is_empty() => continue,
            Some(b"access") => Some(ACCESS_ACL),
            Some(b"default") => Some(DEFAULT_ACL),
            _ => None,
        };
        let is_duplicate = acl_name.or(key.strip_prefix(BSD_PREFIX)).is_some_and(|name| has(PREFIX, name));
        if is_duplicate {
            continue;
        }
        if let Some((name, binary)) = acl_name.zip(acl::from_text(value)) {
            xattrs.insert(name.to_vec(), binary);
        } else {
            unsupported.push(key.to_vec());
        }
    }
    (xattrs, unsupported)
}

/// GNU tar escapes only `%` and `=`, while bsdtar may escape any byte.
fn unescape(mut escaped: &[u8], from_bsdtar: bool) -> Vec<u8> {
    let mut name = Vec::new();
    while let Some((&first, rest)) = escaped.split_first() {
        let decoded = rest
            .get(..2)
            .filter(|&code| first == b'%' && (from_bsdtar || matches!(code, b"25" | b"3D")))
            .and_then(|code| number::digits(code, 16));
        name.push(decoded.map_or(first, |byte| byte as u8));
        escaped = if decoded.is_some() { &rest[2..] } else { rest };
    }
    name
}
