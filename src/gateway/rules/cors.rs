//! Cross-origin resource sharing.

use bytes::Bytes;
use hyper::{
    HeaderMap, Method, Request, StatusCode,
    header::{
        ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
        ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
        ACCESS_CONTROL_REQUEST_METHOD, HeaderName, HeaderValue, ORIGIN, VARY,
    },
};
use quorate_base::parse_duration;
use quorate_proto::common;

use super::{Stop, Visit};
use crate::{body::Upload, refusal::local, rewrite::has_token};

pub(super) struct Cors {
    origins: Vec<HeaderValue>,
    /// The fixed headers of the response to a preflight request.
    preflight: HeaderMap,
    /// Those of any other response.
    actual: HeaderMap,
}

impl Cors {
    pub(super) fn new(rule: &common::Cors) -> Option<Self> {
        let credentials = if rule.credentials { "true" } else { "" };
        let max_age = parse_duration(&rule.max_age).map(|age| age.as_secs().to_string()).unwrap_or_default();
        Some(Self {
            origins: rule
                .origins
                .iter()
                .map(|origin| origin.as_bytes().try_into().ok())
                .collect::<Option<_>>()?,
            preflight: unless_empty([
                (ACCESS_CONTROL_ALLOW_CREDENTIALS, credentials.to_owned()),
                (ACCESS_CONTROL_ALLOW_METHODS, rule.methods.join(",")),
                (ACCESS_CONTROL_ALLOW_HEADERS, rule.headers.join(",")),
                (ACCESS_CONTROL_MAX_AGE, max_age),
            ])?,
            actual: unless_empty([
                (ACCESS_CONTROL_ALLOW_CREDENTIALS, credentials.to_owned()),
                (ACCESS_CONTROL_EXPOSE_HEADERS, rule.expose_headers.join(",")),
            ])?,
        })
    }

    pub(super) fn on_request(&self, visit: &mut Visit<'_>, request: &Request<Upload>) -> Result<(), Stop> {
        visit.origin = request.headers().get(ORIGIN).cloned();
        let is_preflight = request.method() == Method::OPTIONS
            && visit.origin.is_some()
            && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        if !is_preflight {
            return Ok(());
        }
        let mut response = local(StatusCode::OK, Bytes::new());
        *response.headers_mut() = self.preflight.clone();
        self.allow_origin(visit, response.headers_mut());
        Err(response.into())
    }

    pub(super) fn on_response(&self, visit: &Visit<'_>, headers: &mut HeaderMap) {
        headers.extend(self.actual.clone());
        self.allow_origin(visit, headers);
        if !has_token(headers, &VARY, "origin") {
            headers.append(VARY, HeaderValue::from_static("Origin"));
        }
    }

    fn allow_origin(&self, visit: &Visit<'_>, headers: &mut HeaderMap) {
        let allows = |origin: &&HeaderValue| *origin == "*" || Some(*origin) == visit.origin.as_ref();
        if let Some(origin) = self.origins.iter().find(allows) {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        }
    }
}

fn unless_empty(headers: impl IntoIterator<Item = (HeaderName, String)>) -> Option<HeaderMap> {
    let set = headers.into_iter().filter(|(_, value)| !value.is_empty());
    set.map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?))).collect()
}
