//! The cookie that keeps a client on one backend.

use hyper::{
    HeaderMap,
    header::{COOKIE, HeaderValue},
};
use quorate_base::parse_duration;
use quorate_proto::common::StickyCookie;
use ring::digest::{SHA256, digest};

use crate::Backend;

const VALUE_BYTES: usize = 8;

/// Every gateway derives the same value, so a client may change nodes.
pub(crate) fn value_for(backend: Backend) -> String {
    let hash = digest(&SHA256, format!("{}/{}", backend.node, backend.address).as_bytes());
    hash.as_ref().iter().take(VALUE_BYTES).map(|byte| format!("{byte:02x}")).collect()
}

/// The value that a request sends.
pub(crate) fn sent(settings: &StickyCookie, headers: &HeaderMap) -> Option<String> {
    // Other cookies need not be text.
    let mut cookies =
        headers.get_all(COOKIE).iter().flat_map(|all| all.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| {
        cookie.trim_ascii().strip_prefix(settings.cookie.as_bytes())?.strip_prefix(b"=")
    })?;
    String::from_utf8(value.to_vec()).ok()
}

/// The `Set-Cookie` header.
pub(crate) fn header(settings: &StickyCookie, value: &str) -> Option<HeaderValue> {
    let mut text = format!("{}={value}; Path=/", settings.cookie);
    let seconds = parse_duration(&settings.max_age).map_or(0, |age| age.as_secs());
    if seconds > 0 {
        text += &format!("; Max-Age={seconds}");
    }
    let attributes = [
        (settings.http_only, "; HttpOnly"),
        (settings.secure, "; Secure"),
        (settings.same_site == "lax", "; SameSite=Lax"),
        (settings.same_site == "strict", "; SameSite=Strict"),
        (settings.same_site == "none", "; SameSite=None"),
    ];
    text.extend(attributes.into_iter().filter(|(is_set, _)| *is_set).map(|(_, attribute)| attribute));
    text.into_bytes().try_into().ok()
}
