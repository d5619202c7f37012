//! The one form in which a path is both matched and forwarded.

use std::borrow::Cow;

/// Decodes the escapes of unreserved characters, and removes empty and `.` segments. Other escapes, such as `%2F`, stay as
/// they are, and so does the `://` of a URL within the path.
pub(crate) fn normalize(path: &str) -> Cow<'_, str> {
    let is_normal = !(path.contains('%') || path.contains("//") || path.contains("/."));
    if is_normal || !path.starts_with('/') {
        return path.into();
    }
    let decoded = decode(path, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte));
    let mut normal = String::with_capacity(decoded.len());
    let mut segments = decoded.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let follows_scheme = segment.is_empty() && normal.ends_with(':');
        if !matches!(segment, "" | ".") {
            normal.push('/');
            normal.push_str(segment);
        } else if follows_scheme || segments.peek().is_none() {
            normal.push('/');
        }
    }
    normal.into()
}

/// How the most lenient backend reads a path: it decodes every escape, takes a backslash for a slash, and ignores the
/// parameters of a segment.
pub(crate) fn lenient(path: &str) -> Cow<'_, str> {
    if !path.contains(['%', '\\', ';']) && !path.contains("//") {
        return path.into();
    }
    let decoded = decode(path, |_| true);
    let names = decoded.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
    names.filter(|name| !matches!(*name, "" | ".")).flat_map(|name| ["/", name]).collect::<String>().into()
}

/// Whether a path is absolute and has no `..` segment, with which a backend could leave the route's prefix.
pub(crate) fn is_routable(path: &str) -> bool {
    let climbs = || decode(path, |_| true).split(['/', '\\', ';']).any(|segment| segment == "..");
    path.starts_with('/') && !((path.contains("..") || path.contains('%')) && climbs())
}

/// Whether `prefix`, which has no trailing slash, consists of the first segments of `path`.
pub(crate) fn has_prefix(path: &str, prefix: &str) -> bool {
    // Most routes have no prefix, and comparing with an unallocated string is slow with AVX-512.
    let rest = if prefix.is_empty() { Some(path) } else { path.strip_prefix(prefix) };
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Decodes the escapes of the bytes that are `wanted`.
fn decode(text: &str, wanted: impl Fn(u8) -> bool) -> String {
    let mut pieces = text.split('%');
    let mut decoded = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let digits = piece.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()).filter(|byte| wanted(*byte));
        decoded.push(byte.unwrap_or(b'%'));
        decoded.extend(piece.bytes().skip(if byte.is_some() { 2 } else { 0 }));
    }
    String::from_utf8_lossy(&decoded).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_spellings_become_one_and_the_rest_is_kept() {
        for (path, expected) in [
            ("//admin//", "/admin/"),
            ("/./admin/%2e", "/admin/"),
            ("/%61dmin", "/admin"),
            ("//", "/"),
            ("/a%2fb%2F%20%C3%A9é", "/a%2fb%2F%20%C3%A9é"),
            ("/%2561/100%/%+1", "/%2561/100%/%+1"),
            ("/.well-known/a..b", "/.well-known/a..b"),
            ("/resize/https://a.test//x", "/resize/https://a.test/x"),
        ] {
            assert_eq!(normalize(path), expected, "{path}");
        }
    }
}
