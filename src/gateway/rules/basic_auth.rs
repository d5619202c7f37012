//! HTTP basic authentication (RFC 7617).

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::{
    HeaderMap, StatusCode,
    header::{AUTHORIZATION, HeaderName, HeaderValue, WWW_AUTHENTICATE},
};
use quorate_proto::common;

use super::{Stop, Visit, headers};
use crate::{
    client::origin,
    passwords::{Busy, file_key},
    refusal::{MALFORMED, Refusal},
};

/// The time of some hashes grows with the length of the password.
const MAX_HEADER_BYTES: usize = 1024;
const UNAUTHORIZED: Refusal =
    Refusal(StatusCode::UNAUTHORIZED, "a valid user name and password are required");
const NO_USERS: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "this gateway does not have the route's list of users");
const BUSY: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "too many passwords are waiting to be checked");

pub(super) struct BasicAuth {
    file: String,
    challenge: HeaderValue,
    user_header: Option<HeaderName>,
    remove_header: bool,
}

impl BasicAuth {
    pub(super) fn new(rule: &common::BasicAuth, namespace: &str) -> Option<Self> {
        let realm = if rule.realm.is_empty() { "restricted" } else { &rule.realm };
        Some(Self {
            file: file_key(namespace, &rule.secret),
            challenge: format!("Basic realm=\"{realm}\"").into_bytes().try_into().ok()?,
            user_header: match rule.user_header.as_str() {
                "" => None,
                name => Some(headers::settable(name)?),
            },
            remove_header: rule.remove_header,
        })
    }

    pub(super) async fn check(&self, visit: &mut Visit<'_>, headers: &mut HeaderMap) -> Result<(), Stop> {
        let passwords = &visit.matched.client.shared.passwords;
        let file = passwords.file(&self.file).ok_or(NO_USERS)?;
        let (name, password) = credentials(headers).ok_or_else(|| self.ask())?;
        let asker = (visit.address.map(origin), &visit.matched.entry.route.namespace);
        if !passwords.check(file, (&name, &password), asker).await.map_err(|Busy| BUSY)? {
            return Err(self.ask());
        }
        if self.remove_header {
            headers.remove(AUTHORIZATION);
        }
        if let Some(header) = &self.user_header {
            headers::remove_aliases(headers, |alias| header == alias);
            headers.insert(header, HeaderValue::from_bytes(name.as_bytes()).map_err(|_| MALFORMED)?);
        }
        visit.user = Some(name);
        Ok(())
    }

    fn ask(&self) -> Stop {
        let mut response = Stop::from(UNAUTHORIZED);
        response.headers_mut().insert(WWW_AUTHENTICATE, self.challenge.clone());
        response
    }
}

/// A second header is refused, since the backend might believe that one.
fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let mut all = headers.get_all(AUTHORIZATION).iter();
    let header = all.next().filter(|header| header.len() <= MAX_HEADER_BYTES && all.next().is_none())?;
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let mut parts = decoded.splitn(2, |byte| *byte == b':');
    let name = String::from_utf8(parts.next()?.to_vec()).ok()?;
    Some((name, parts.next()?.to_vec()))
}
