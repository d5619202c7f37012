//! Asks another job whether a request may pass. Only a 2xx response lets it.

use std::{future::poll_fn, pin::Pin, time::Duration};

use hyper::{
    HeaderMap, Request, StatusCode, Uri, Version,
    body::{Body as _, Incoming},
    header::{CONTENT_LENGTH, COOKIE, HOST, HeaderName, HeaderValue, SET_COOKIE},
    http,
};
use quorate_base::parse_duration;
use quorate_proto::{
    common,
    route::{AuthTarget, is_reserved_header},
};
use regex_lite::Regex;

use super::{Stop, Visit, headers};
use crate::{
    balancer::Attempts,
    body::{Source, Upload},
    forward::Recipient,
    matcher::pattern,
    refusal::{MALFORMED, Refusal, TIMED_OUT},
    rewrite::{self, FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PROTO, REAL_IP},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the unused body of an approval may take, to keep its connection usable.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(50);
const UNAVAILABLE: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "the route's authentication service is unavailable");
const TOO_SLOW: Refusal =
    Refusal(StatusCode::GATEWAY_TIMEOUT, "the route's authentication service did not respond in time");
/// Services take these as the gateway's description of the request, so no client or proxy may supply them.
const DESCRIPTIONS: [&str; 8] = [
    "x-auth-request-redirect",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-uri",
    "x-original-method",
    "x-original-uri",
    "x-original-url",
];

pub(super) struct ForwardAuth {
    url: String,
    host: HeaderValue,
    target: Uri,
    request_headers: Vec<HeaderName>,
    response_headers: Vec<HeaderName>,
    response_pattern: Option<Regex>,
    /// Each with its `=`.
    cookie_prefixes: Vec<String>,
    timeout: Duration,
}

impl ForwardAuth {
    pub(super) fn new(rule: &common::ForwardAuth) -> Option<Self> {
        let target = AuthTarget::parse(&rule.url)?;
        let names = |names: &[String]| names.iter().map(|name| name.parse().ok()).collect::<Option<Vec<_>>>();
        let timeout = parse_duration(&rule.timeout).ok().filter(|timeout| !timeout.is_zero());
        Some(Self {
            url: rule.url.clone(),
            host: target.authority.try_into().ok()?,
            target: target.path.parse().ok()?,
            request_headers: names(&rule.request_headers)?,
            response_headers: names(&rule.response_headers)?,
            response_pattern: match rule.response_headers_match.as_str() {
                "" => None,
                text => Some(pattern(text).case_insensitive(true).build().ok()?),
            },
            cookie_prefixes: rule.response_cookies.iter().map(|name| format!("{name}=")).collect(),
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT),
        })
    }

    pub(super) async fn check(
        &self,
        visit: &mut Visit<'_>,
        request: &mut Request<Upload>,
    ) -> Result<(), Stop> {
        let question = self.question(visit, request).map_err(|_| MALFORMED)?;
        let recipient = Recipient::Authenticator { url: &self.url };
        let lease = visit
            .matched
            .lease(recipient, |backends| backends.lease(&Attempts::default()))
            .ok_or(UNAVAILABLE)?;
        let sent = visit.matched.send(recipient, lease, question, Some(self.timeout)).await;
        let (mut verdict, lease) =
            sent.map_err(|refusal| if refusal == TIMED_OUT { TOO_SLOW } else { UNAVAILABLE })?;
        if verdict.status().is_informational() {
            return Err(UNAVAILABLE.into());
        }
        rewrite::remove_hop_headers(verdict.headers_mut(), |_| false);
        if !verdict.status().is_success() {
            *verdict.version_mut() = Version::HTTP_11;
            return Err(verdict.map(|body| Source::Forwarded { body, _lease: lease }).into());
        }
        self.copy_identity(verdict.headers(), request.headers_mut());
        let cookies = verdict.headers().get_all(SET_COOKIE).iter();
        visit.cookies.extend(cookies.filter(|cookie| self.is_passed_on(cookie)).cloned());
        let _unfinished = tokio::time::timeout(DISCARD_TIMEOUT, discard(verdict.into_body())).await;
        Ok(())
    }

    fn question(&self, visit: &Visit<'_>, request: &Request<Upload>) -> Result<Request<Upload>, http::Error> {
        let mut headers = request.headers().clone();
        let is_wanted = |name: &HeaderName| {
            let is_always_sent = name == FORWARDED_PROTO || name == REAL_IP;
            is_always_sent || self.request_headers.is_empty() || self.request_headers.contains(name)
        };
        headers::remove_aliases(&mut headers, |name| DESCRIPTIONS.contains(&name));
        headers::remove_where(&mut headers, |name| {
            name == CONTENT_LENGTH || DESCRIPTIONS.contains(&name.as_str()) || !is_wanted(name)
        });
        rewrite::join(&mut headers, &COOKIE, b"; ")?;
        let target = request.uri().path_and_query().map_or("/", |all| all.as_str());
        headers.insert(HOST, self.host.clone());
        headers.insert(&FORWARDED_HOST, visit.authority.clone());
        headers.insert("x-forwarded-method", request.method().as_str().try_into()?);
        headers.insert("x-forwarded-uri", HeaderValue::from_bytes(target.as_bytes())?);
        if let Some(address) = visit.address {
            headers.insert(&FORWARDED_FOR, address.to_string().try_into()?);
        }
        let mut question = Request::new(Upload::default());
        *question.uri_mut() = self.target.clone();
        *question.headers_mut() = headers;
        Ok(question)
    }

    /// The client's own values go even if the service sends none.
    fn copy_identity(&self, verdict: &HeaderMap, request: &mut HeaderMap) {
        let is_copied = |name: &str| {
            let is_selected = self.response_headers.iter().any(|listed| listed == name)
                || self.response_pattern.as_ref().is_some_and(|pattern| pattern.is_match(name));
            is_selected && name != "host" && !is_reserved_header(name)
        };
        headers::remove_aliases(request, is_copied);
        headers::remove_where(request, |name| is_copied(name.as_str()));
        for (name, value) in verdict.iter().filter(|(name, _)| is_copied(name.as_str())) {
            request.append(name, value.clone());
        }
    }

    fn is_passed_on(&self, cookie: &HeaderValue) -> bool {
        self.cookie_prefixes.iter().any(|prefix| cookie.as_bytes().starts_with(prefix.as_bytes()))
    }
}

async fn discard(mut body: Incoming) {
    while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {}
}
