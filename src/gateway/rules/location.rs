//! Redirects, and changes of the path.

use std::borrow::Cow;

use bytes::Bytes;
use hyper::{
    Method, Request, StatusCode,
    header::{HeaderName, HeaderValue, LOCATION},
};
use quorate_proto::common;
use regex_lite::Regex;

use super::{Stop, Visit};
use crate::{
    body::Upload,
    matcher::{MAX_SUBJECT_BYTES, pattern},
    path,
    refusal::{BAD_PATH, MALFORMED, Refusal, TOO_LONG, local},
    rewrite::{FORWARDED_PREFIX, set_path},
};

/// With [`MAX_SUBJECT_BYTES`], it bounds the time that a request spends in a regular expression.
const MAX_REPLACEMENTS: usize = 8;

static REPLACED_PATH: HeaderName = HeaderName::from_static("x-replaced-path");

/// Replaces what a pattern matches, or without one the whole text.
pub(super) struct Replacement {
    pattern: Option<Regex>,
    to: String,
}

impl Replacement {
    fn new(text: &str, to: &str) -> Option<Self> {
        let pattern = (!text.is_empty()).then(|| pattern(text).build()).transpose().ok()?;
        Some(Self { pattern, to: to.to_owned() })
    }

    /// `None` if the pattern does not match.
    fn apply(&self, subject: &str) -> Result<Option<String>, Refusal> {
        let Some(pattern) = &self.pattern else { return Ok(Some(self.to.clone())) };
        if subject.len() > MAX_SUBJECT_BYTES {
            return Err(TOO_LONG);
        }
        Ok(match pattern.replacen(subject, MAX_REPLACEMENTS, self.to.as_str()) {
            Cow::Owned(replaced) => Some(replaced),
            Cow::Borrowed(_) => None,
        })
    }
}

pub(super) struct Redirect {
    replacement: Replacement,
    permanent: bool,
}

impl Redirect {
    pub(super) fn new(rule: &common::Redirect) -> Option<Self> {
        Some(Self { replacement: Replacement::new(&rule.r#match, &rule.to)?, permanent: rule.permanent })
    }

    pub(super) fn apply(&self, visit: &Visit<'_>, request: &Request<Upload>) -> Result<(), Stop> {
        let scheme = if visit.is_https { "https" } else { "http" };
        let authority = visit.authority.to_str().map_err(|_| MALFORMED)?.to_ascii_lowercase();
        let url = format!(
            "{scheme}://{authority}{}",
            request.uri().path_and_query().map_or("/", |all| all.as_str())
        );
        // A pattern that also matches its own result would redirect forever.
        let is_progress = |location: &String| self.replacement.pattern.is_none() || *location != url;
        let Some(location) = self.replacement.apply(&url)?.filter(is_progress) else { return Ok(()) };
        // Clients may turn another method into GET after 301 and 302.
        let status = match (self.permanent, request.method() == Method::GET) {
            (true, true) => StatusCode::MOVED_PERMANENTLY,
            (true, false) => StatusCode::PERMANENT_REDIRECT,
            (false, true) => StatusCode::FOUND,
            (false, false) => StatusCode::TEMPORARY_REDIRECT,
        };
        let mut response = local(status, Bytes::new());
        response.headers_mut().insert(LOCATION, location.into_bytes().try_into().map_err(|_| MALFORMED)?);
        Err(response.into())
    }
}

pub(super) enum PathChange {
    Rewrite(Replacement),
    Strip(Vec<String>),
    Add(String),
}

impl PathChange {
    pub(super) fn rewrite(rule: &common::Rewrite) -> Option<Self> {
        Replacement::new(&rule.r#match, &rule.to).map(Self::Rewrite)
    }

    pub(super) fn apply(&self, request: &mut Request<Upload>) -> Result<(), Refusal> {
        let uri = request.uri().clone();
        let old = uri.path();
        let mut set_header = |name: &HeaderName, text: &str| {
            let value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| MALFORMED)?;
            request.headers_mut().insert(name, value);
            Ok::<_, Refusal>(())
        };
        let mut new = match self {
            Self::Rewrite(replacement) => {
                let Some(new) = replacement.apply(old)? else { return Ok(()) };
                set_header(&REPLACED_PATH, old)?;
                new
            }
            Self::Strip(prefixes) => {
                let stripped =
                    prefixes.iter().find_map(|prefix| Some((prefix, old.strip_prefix(prefix.as_str())?)));
                let Some((prefix, rest)) = stripped else { return Ok(()) };
                set_header(&FORWARDED_PREFIX, prefix)?;
                rest.to_owned()
            }
            Self::Add(prefix) => format!("{prefix}{old}"),
        };
        if !new.starts_with('/') {
            new.insert(0, '/');
        }
        // Removing `/app` from `/app../secret` makes a segment that the request did not have.
        if !path::is_routable(&new) {
            return Err(BAD_PATH);
        }
        set_path(request, new).map_err(|_| MALFORMED)
    }
}
