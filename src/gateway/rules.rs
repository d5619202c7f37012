//! The rules of a route. They see a request in order, and its response in reverse order.
//!
//! A rule that responds by itself ends the request, and only the rules before it see that response.

mod basic_auth;
mod cors;
mod forward_auth;
mod headers;
mod location;
mod rate_limit;

use std::{fmt, net::IpAddr};

use bytes::Bytes;
use hyper::{
    Request, Response, StatusCode,
    body::Body as _,
    header::{HeaderValue, SET_COOKIE},
};
use ipnet::IpNet;
use quorate_base::Mono;
use quorate_proto::{common::RouteRule, route::parse_address_range};
use tracing::warn;

use self::{
    basic_auth::BasicAuth,
    cors::Cors,
    forward_auth::ForwardAuth,
    headers::Edits,
    location::{PathChange, Redirect},
    rate_limit::RateLimit,
};
use crate::{
    Route,
    body::{Source, Upload},
    compress,
    forward::Matched,
    refusal::{Refusal, TOO_LARGE, local},
    rewrite::{REAL_IP, parse_address},
};

const NOT_ALLOWED: Refusal = Refusal(StatusCode::FORBIDDEN, "this address is not allowed");
const UNUSABLE: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "the route has a rule that this gateway cannot apply");

/// The response with which a rule ends a request.
type Stop = Box<Response<Source>>;

/// A gRPC client derives its status from the HTTP status, so it needs no other form.
impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.to_text())
    }
}

pub(crate) struct Rules(Vec<Rule>);

enum Rule {
    Allow(Vec<IpNet>),
    BasicAuth(BasicAuth),
    ForwardAuth(ForwardAuth),
    RequestHeaders(Edits),
    ResponseHeaders(Edits),
    Cors(Cors),
    Redirect(Redirect),
    Path(PathChange),
    RateLimit(Box<RateLimit>),
    MaxBody(u64),
    Compress,
    Respond(StatusCode),
    /// Malformed, or of a later release. It may be a protection, so it lets nothing pass.
    Unusable,
}

/// What the rules know of one request.
pub(crate) struct Visit<'a> {
    matched: &'a Matched<'a>,
    /// As the client sent it.
    authority: &'a HeaderValue,
    is_https: bool,
    /// `None` if a trusted proxy gave something else than an address.
    address: Option<IpAddr>,
    /// Set by basic authentication.
    pub(crate) user: Option<String>,
    /// How many rules have let the request pass.
    passed: usize,
    origin: Option<HeaderValue>,
    accepts_gzip: bool,
    /// Those of authenticators, for the client.
    cookies: Vec<HeaderValue>,
}

impl<'a> Visit<'a> {
    pub(crate) fn new(matched: &'a Matched<'a>, authority: &'a HeaderValue, is_https: bool) -> Self {
        Self {
            matched,
            authority,
            is_https,
            address: Some(matched.client.ip),
            user: None,
            passed: 0,
            origin: None,
            accepts_gzip: false,
            cookies: Vec::new(),
        }
    }
}

impl Rules {
    pub(crate) fn compile(route: &Route) -> Self {
        let compile = |(index, rule): (usize, &RouteRule)| {
            Rule::compile(rule, route).unwrap_or_else(|| {
                warn!(
                    host = route.host,
                    path = route.path,
                    index,
                    "a route's rule is unusable, so it refuses requests"
                );
                Rule::Unusable
            })
        };
        Self(route.rules.iter().enumerate().map(compile).collect())
    }

    /// Takes a sanitized request.
    pub(crate) async fn on_request(
        &self,
        visit: &mut Visit<'_>,
        request: &mut Request<Upload>,
    ) -> Result<(), Stop> {
        if visit.matched.client.trusted {
            visit.address = request.headers().get(&REAL_IP).and_then(|user| parse_address(user.as_bytes()));
        }
        for rule in &self.0 {
            match rule {
                Rule::Allow(ranges) => {
                    let is_listed = |address: &IpAddr| ranges.iter().any(|range| range.contains(address));
                    visit.address.filter(is_listed).ok_or(NOT_ALLOWED)?;
                }
                // These are boxed, so that the future of every other request stays small.
                Rule::BasicAuth(auth) => Box::pin(auth.check(visit, request.headers_mut())).await?,
                Rule::ForwardAuth(auth) => Box::pin(auth.check(visit, request)).await?,
                Rule::RequestHeaders(edits) => edits.apply_to_request(request.headers_mut()),
                Rule::ResponseHeaders(_) => {}
                Rule::Cors(cors) => cors.on_request(visit, request)?,
                Rule::Redirect(redirect) => redirect.apply(visit, request)?,
                Rule::Path(change) => change.apply(request)?,
                Rule::RateLimit(limit) => limit.check(visit, request.headers())?,
                Rule::MaxBody(bytes) if request.body().size_hint().lower() > *bytes => {
                    return Err(TOO_LARGE.into());
                }
                Rule::MaxBody(bytes) => request.body_mut().limit(*bytes),
                Rule::Compress => visit.accepts_gzip = compress::is_accepted(request.headers()),
                Rule::Respond(status) => return Err(local(*status, Bytes::new()).into()),
                Rule::Unusable => return Err(UNUSABLE.into()),
            }
            visit.passed += 1;
        }
        Ok(())
    }

    pub(crate) fn on_response(&self, visit: &mut Visit<'_>, response: &mut Response<Source>) {
        for cookie in visit.cookies.drain(..) {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        for rule in self.0.iter().take(visit.passed).rev() {
            match rule {
                Rule::ResponseHeaders(edits) => edits.apply_to_response(response.headers_mut()),
                Rule::Cors(cors) => cors.on_response(visit, response.headers_mut()),
                Rule::Compress if visit.accepts_gzip => {
                    let Matched { client, entry, .. } = visit.matched;
                    compress::apply(response, &client.shared.compressors, &entry.route.namespace);
                }
                _ => {}
            }
        }
    }

    /// Forgets the clients that have not used their rate limits lately.
    pub(crate) fn sweep(&self, now: Mono) {
        for rule in &self.0 {
            if let Rule::RateLimit(limit) = rule {
                limit.sweep(now);
            }
        }
    }
}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rules", self.0.len())
    }
}

impl Rule {
    fn compile(rule: &RouteRule, route: &Route) -> Option<Self> {
        let [kind] = rule.kinds().collect::<Vec<_>>()[..] else { return None };
        let range = |text: &String| {
            let (address, length) = parse_address_range(text)?;
            IpNet::new(address, length).ok()
        };
        Some(match kind {
            "allow" => Self::Allow(rule.allow.iter().map(range).collect::<Option<_>>()?),
            "basicAuth" => Self::BasicAuth(BasicAuth::new(rule.basic_auth.as_ref()?, &route.namespace)?),
            "forwardAuth" => Self::ForwardAuth(ForwardAuth::new(rule.forward_auth.as_ref()?)?),
            "requestHeaders" => Self::RequestHeaders(Edits::new(&rule.request_headers)?),
            "responseHeaders" => Self::ResponseHeaders(Edits::new(&rule.response_headers)?),
            "cors" => Self::Cors(Cors::new(rule.cors.as_ref()?)?),
            "redirect" => Self::Redirect(Redirect::new(rule.redirect.as_ref()?)?),
            "rewrite" => Self::Path(PathChange::rewrite(rule.rewrite.as_ref()?)?),
            "stripPrefix" => Self::Path(PathChange::Strip(rule.strip_prefix.clone())),
            "addPrefix" => Self::Path(PathChange::Add(rule.add_prefix.trim_end_matches('/').to_owned())),
            "rateLimit" => Self::RateLimit(Box::new(RateLimit::new(rule.rate_limit.as_ref()?)?)),
            "maxBody" => Self::MaxBody(rule.max_body),
            "compress" => Self::Compress,
            "respond" => Self::Respond(StatusCode::from_u16(rule.respond.try_into().ok()?).ok()?),
            _ => return None,
        })
    }
}
