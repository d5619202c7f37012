//! Validation of the rules of a route.

use std::collections::BTreeMap;

use quorate_proto::{
    common::{BasicAuth, Cors, ForwardAuth, RateLimit, Route, RouteRule, StickyCookie},
    route::{AuthTarget, MAX_PATTERN_BYTES, is_reserved_header},
};

use crate::{
    InvalidList,
    options::{check::check_field, format, set_fields},
    task::cut,
};

/// The maximum number of rules of one route.
pub const MAX_RULES: usize = 32;
/// The maximum length of a URL, path, replacement or name.
const MAX_TEXT_BYTES: usize = 1024;
const MAX_HEADER_VALUE_BYTES: usize = 8 << 10;

/// Why a job with this rule would be refused, if it would.
#[must_use]
pub fn rule_problem(rule: &RouteRule) -> Option<String> {
    let mut out = InvalidList::default();
    set_fields("", rule).iter().for_each(|set| check_field(set, false, &mut out));
    Checker { prefix: String::new(), out: &mut out }.rule(rule);
    out.0.first().map(ToString::to_string)
}

/// The same for a sticky cookie.
#[must_use]
pub fn sticky_problem(sticky: &StickyCookie) -> Option<String> {
    let mut out = InvalidList::default();
    set_fields("", sticky).iter().for_each(|set| check_field(set, false, &mut out));
    Checker { prefix: String::new(), out: &mut out }.token("cookie", &sticky.cookie);
    out.0.first().map(ToString::to_string)
}

/// Whether a Traefik label holds password hashes, or a header that may be a credential.
#[must_use]
pub fn is_confidential_label(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let holds_users = [".users", ".auth.basic"].iter().any(|end| key.ends_with(end));
    key.starts_with("traefik.") && (holds_users || key.contains(".customrequestheaders"))
}

/// Checks what the definitions of the fields cannot express.
pub(super) fn check(path: &str, route: &Route, out: &mut InvalidList) {
    if route.rules.len() > MAX_RULES {
        let reason = format!("too many entries: {}, at most {MAX_RULES}", route.rules.len());
        return out.push(format!("{path}.rules"), reason);
    }
    for (index, rule) in route.rules.iter().enumerate() {
        Checker { prefix: format!("{path}.rules[{index}]"), out }.rule(rule);
    }
    if let Some(sticky) = &route.sticky {
        Checker { prefix: path.to_owned(), out }.token("sticky.cookie", &sticky.cookie);
    }
}

struct Checker<'a> {
    prefix: String,
    out: &'a mut InvalidList,
}

impl Checker<'_> {
    fn require(&mut self, holds: bool, field: &str, reason: impl FnOnce() -> String) {
        if !holds {
            self.out.push(format!("{}.{field}", self.prefix).trim_matches('.'), reason());
        }
    }

    fn rule(&mut self, rule: &RouteRule) {
        let kinds: Vec<_> = rule.kinds().collect();
        self.require(!kinds.is_empty(), "", || "the rule is empty: give it a value, or remove it".to_owned());
        self.require(kinds.len() <= 1, "", || {
            format!(
                "a rule has one key, because their order matters: list {} separately",
                kinds.join(" and ")
            )
        });
        self.headers("requestHeaders", &rule.request_headers);
        self.headers("responseHeaders", &rule.response_headers);
        rule.basic_auth.iter().for_each(|auth| self.basic_auth(auth));
        rule.forward_auth.iter().for_each(|auth| self.forward_auth(auth));
        rule.cors.iter().for_each(|cors| self.cors(cors));
        rule.rate_limit.iter().for_each(|limit| self.rate_limit(limit));
        if let Some(redirect) = &rule.redirect {
            self.url_part("redirect.to", &redirect.to);
        }
        if let Some(rewrite) = &rule.rewrite {
            self.url_part("rewrite.to", &rewrite.to);
            self.require(!rewrite.to.contains(['?', '#']), "rewrite.to", || {
                "must be only a path: the query is kept as it is".to_owned()
            });
        }
        for prefix in &rule.strip_prefix {
            self.url_part("stripPrefix", prefix);
        }
        let is_status = rule.respond == 0 || rule.respond >= 200;
        self.require(is_status, "respond", || "must be a status from 200 to 599".to_owned());
    }

    fn basic_auth(&mut self, auth: &BasicAuth) {
        self.value("basicAuth.realm", &auth.realm);
        self.require(!auth.realm.contains(['"', '\\']), "basicAuth.realm", || {
            "must have no quotation mark or backslash".to_owned()
        });
        if !auth.user_header.is_empty() {
            self.settable("basicAuth.userHeader", &auth.user_header);
        }
    }

    fn forward_auth(&mut self, auth: &ForwardAuth) {
        let is_valid = auth.url.len() <= MAX_TEXT_BYTES && AuthTarget::parse(&auth.url).is_some();
        self.require(is_valid, "forwardAuth.url", || {
            "expected http:// and the name of a job in this namespace, such as http://auth:9091/verify"
                .to_owned()
        });
        auth.request_headers.iter().for_each(|name| self.token("forwardAuth.requestHeaders", name));
        auth.response_headers.iter().for_each(|name| self.settable("forwardAuth.responseHeaders", name));
        auth.response_cookies.iter().for_each(|name| self.token("forwardAuth.responseCookies", name));
    }

    fn cors(&mut self, cors: &Cors) {
        cors.origins.iter().for_each(|origin| self.url_part("cors.origins", origin));
        cors.methods.iter().for_each(|name| self.token("cors.methods", name));
        cors.headers.iter().for_each(|name| self.token("cors.headers", name));
        cors.expose_headers.iter().for_each(|name| self.token("cors.exposeHeaders", name));
    }

    fn rate_limit(&mut self, limit: &RateLimit) {
        let is_zero = format::duration(&limit.period).is_some_and(|period| period.is_zero());
        self.require(!is_zero, "rateLimit.period", || "must be longer than 0s".to_owned());
        if !limit.header.is_empty() {
            self.token("rateLimit.header", &limit.header);
        }
    }

    fn headers(&mut self, field: &str, headers: &BTreeMap<String, String>) {
        for (name, value) in headers {
            self.settable(field, name);
            self.value(&format!("{field}.{name}"), value);
        }
    }

    fn settable(&mut self, field: &str, name: &str) {
        self.token(field, name);
        self.require(!is_reserved_header(name), field, || format!("only the gateway sets {name}: remove it"));
    }

    /// The name of a header, cookie or method (RFC 9110, section 5.6.2).
    fn token(&mut self, field: &str, name: &str) {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        let is_token = (1..=MAX_TEXT_BYTES).contains(&name.len()) && name.bytes().all(is_allowed);
        self.require(is_token, field, || {
            format!("invalid name {:?}: use letters, digits and hyphens", cut(name, 100))
        });
    }

    /// The message leaves the value out, since it may be a credential.
    fn value(&mut self, field: &str, value: &str) {
        let is_valid = value.len() <= MAX_HEADER_VALUE_BYTES && !value.contains(char::is_control);
        self.require(is_valid, field, || "must be one line of at most 8 KiB".to_owned());
    }

    fn url_part(&mut self, field: &str, text: &str) {
        let is_valid = text.len() <= MAX_TEXT_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic());
        self.require(is_valid, field, || {
            format!("must have at most {MAX_TEXT_BYTES} ASCII characters and no space: percent-encode others")
        });
    }
}

/// Checks a regular expression.
pub(crate) fn pattern(text: &str) -> Result<String, String> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(format!("a regular expression has at most {MAX_TEXT_BYTES} bytes"));
    }
    match regex_lite::RegexBuilder::new(text).size_limit(MAX_PATTERN_BYTES).build() {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!("invalid regular expression {:?}: {error}", cut(text, 100))),
    }
}

/// Tests hosts against a route's `hostPattern`. As in the gateway, one that does not compile matches all.
pub fn host_matcher(pattern: &str) -> impl Fn(&str) -> bool + use<> {
    let regex = regex_lite::RegexBuilder::new(pattern)
        .size_limit(MAX_PATTERN_BYTES)
        .case_insensitive(true)
        .build()
        .ok();
    move |host: &str| regex.as_ref().is_none_or(|regex| regex.is_match(host))
}

#[cfg(test)]
mod tests {
    use quorate_proto::htpasswd;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_malformed_rule_is_refused_with_its_field() {
        for (rule, expected) in [
            (json!({"allow": []}), "the rule is empty"),
            (json!({"allow": ["10.0.0.0/8"], "compress": true}), "list allow and compress separately"),
            (json!({"allow": ["10.0.0.0/33"]}), "allow[0]"),
            (json!({"allow": [""]}), "allow[0]"),
            (json!({"basicAuth": {"realm": "a"}}), "basicAuth.secret"),
            (json!({"basicAuth": {"secret": "a", "realm": "a\"b"}}), "basicAuth.realm"),
            (json!({"forwardAuth": {"url": "http://127.0.0.1:7420/"}}), "forwardAuth.url"),
            (json!({"forwardAuth": {"url": "http://[::1]/"}}), "forwardAuth.url"),
            (json!({"forwardAuth": {"url": "http://a@b/"}}), "forwardAuth.url"),
            (json!({"forwardAuth": {"url": "https://auth/"}}), "forwardAuth.url"),
            (json!({"requestHeaders": {"Content-Length": "0"}}), "only the gateway sets"),
            (json!({"responseHeaders": {"a": "b\r\nc: d"}}), "one line"),
            (json!({"responseHeaders": {"a:": "b"}}), "invalid name"),
            (json!({"redirect": {"to": "/", "match": "("}}), "redirect.match"),
            (json!({"rewrite": {"to": "/", "match": "(a{100}){100}"}}), "rewrite.match"),
            (json!({"rewrite": {"to": "/a?b"}}), "only a path"),
            (json!({"rateLimit": {"requests": 1, "period": "0s"}}), "rateLimit.period"),
            (json!({"respond": 101}), "respond"),
        ] {
            let problem = rule_problem(&from_value(rule.clone()).unwrap()).unwrap_or_default();
            assert!(problem.contains(expected), "{rule}: {problem}");
        }
    }

    #[test]
    fn an_htpasswd_file_is_read_as_people_write_it_and_errors_quote_nothing() {
        const APR1: &str = "$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/";
        let file = format!("\u{feff}# staff\r\n\r\n  ann:{APR1}  \r\nbob:{APR1}:comment");
        assert_eq!(Vec::from_iter(htpasswd::parse(file.as_bytes()).unwrap().into_keys()), ["ann", "bob"]);
        for (file, expected) in [
            ("# nobody\n".to_owned(), "no user"),
            ("hunter2".to_owned(), "entry 1 is not"),
            (format!("ann:{APR1}\nbob:hunter2"), "entry 2 has no complete"),
            (format!("ann:{}", APR1.replace('$', "$$")), "no complete"),
            (format!("ann:$2y$31${}", "a".repeat(53)), "cost 31"),
        ] {
            let error = htpasswd::parse(file.as_bytes()).err().unwrap();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
