//! What managers, gateways and the Compose converter agree on about the rules of a route.

use std::net::IpAddr;

use crate::common::{ForwardAuth, HttpRoute, Route, RouteRule};

/// The memory that one compiled regular expression may take. It also bounds the work per byte of a URL.
pub const MAX_PATTERN_BYTES: usize = 32 << 10;

/// Whether a header frames a message or belongs to one connection. Only the gateway sets those.
#[must_use]
pub fn is_reserved_header(name: &str) -> bool {
    const RESERVED: [&str; 8] = [
        "connection",
        "content-length",
        "keep-alive",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ];
    RESERVED.iter().any(|reserved| reserved.eq_ignore_ascii_case(name))
}

/// Parses an address or a range into the address and the length of its prefix.
#[must_use]
pub fn parse_address_range(text: &str) -> Option<(IpAddr, u8)> {
    let text = text.trim();
    let (address, length) = text.split_once('/').map_or((text, None), |(left, right)| (left, Some(right)));
    let address: IpAddr = address.parse().ok()?;
    let longest = if address.is_ipv4() { 32 } else { 128 };
    let length = length.map_or(Some(longest), |length| length.parse().ok())?;
    (length <= longest).then_some((address, length))
}

/// The parts of the URL of an authentication service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthTarget<'a> {
    /// The name and port, as written.
    pub authority: &'a str,
    /// The name or alias of a job, in lower case.
    pub name: String,
    /// The port in its container.
    pub port: u16,
    /// The path and query. It starts with a slash.
    pub path: String,
}

impl<'a> AuthTarget<'a> {
    /// Parses `http://NAME[:PORT][/PATH]`. An IP address is not a name.
    #[must_use]
    pub fn parse(url: &'a str) -> Option<Self> {
        let rest = url.trim().strip_prefix("http://")?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (name, port) = authority.split_once(':').unwrap_or((authority, "80"));
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let is_name = !name.is_empty()
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
            && name.parse::<IpAddr>().is_err();
        let is_path = path.bytes().all(|byte| byte.is_ascii_graphic() && !b"#\"<>`".contains(&byte));
        let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
        (is_name && is_path).then(|| Self { authority, name: name.to_ascii_lowercase(), port, path })
    }
}

impl RouteRule {
    /// The job-file keys that it sets. A valid rule sets one.
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> + use<> {
        // No `..` here: a new kind does not compile until it is listed.
        let Self {
            allow,
            basic_auth,
            forward_auth,
            request_headers,
            response_headers,
            cors,
            redirect,
            rewrite,
            strip_prefix,
            add_prefix,
            rate_limit,
            max_body,
            compress,
            respond,
        } = self;
        let all = [
            ("allow", !allow.is_empty()),
            ("basicAuth", basic_auth.is_some()),
            ("forwardAuth", forward_auth.is_some()),
            ("requestHeaders", !request_headers.is_empty()),
            ("responseHeaders", !response_headers.is_empty()),
            ("cors", cors.is_some()),
            ("redirect", redirect.is_some()),
            ("rewrite", rewrite.is_some()),
            ("stripPrefix", !strip_prefix.is_empty()),
            ("addPrefix", !add_prefix.is_empty()),
            ("rateLimit", rate_limit.is_some()),
            ("maxBody", *max_body > 0),
            ("compress", *compress),
            ("respond", *respond > 0),
        ];
        all.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name)
    }

    /// Whether it changes the path that a task gets.
    #[must_use]
    pub fn changes_path(&self) -> bool {
        self.rewrite.is_some() || !self.strip_prefix.is_empty() || !self.add_prefix.is_empty()
    }

    /// Whether no request gets past it.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.respond > 0 || self.redirect.as_ref().is_some_and(|redirect| redirect.r#match.is_empty())
    }
}

/// The requests that a route matches. No two routes have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector<'a> {
    /// A name, a wildcard, or empty.
    pub host: &'a str,
    /// The path or its prefix.
    pub path: &'a str,
    /// Whether only `path` itself matches.
    pub exact_path: bool,
    /// A regular expression, or empty.
    pub host_pattern: &'a str,
    /// A regular expression, or empty.
    pub path_pattern: &'a str,
}

impl Selector<'_> {
    /// What narrows the host and path, as text to append to them. Claims are stored under it, so it cannot be reworded.
    #[must_use]
    pub fn qualifier(&self) -> String {
        let mut text = String::from(if self.exact_path { " (exact)" } else { "" });
        for (part, pattern) in [("host", self.host_pattern), ("path", self.path_pattern)] {
            if !pattern.is_empty() {
                text.extend([" (", part, " ~ ", pattern, ")"]);
            }
        }
        text
    }

    /// How a node's warning begins if TLS fails with all of the route's tasks. Managers parse it, so it cannot be reworded.
    #[must_use]
    pub fn tls_warning_prefix(&self) -> String {
        let host = if self.host.is_empty() { "*" } else { self.host };
        let path = self.path.trim_end_matches('/');
        format!("TLS fails with the tasks of route {host}{path}{}: ", self.qualifier())
    }
}

impl Route {
    /// The requests that it matches.
    #[must_use]
    pub fn selector(&self) -> Selector<'_> {
        let Self { host, path, exact_path, host_pattern, path_pattern, .. } = self;
        Selector { host, path, exact_path: *exact_path, host_pattern, path_pattern }
    }

    /// Whether its tasks are reached over TLS.
    #[must_use]
    pub fn has_tls_backend(&self) -> bool {
        matches!(self.protocol.as_str(), "https" | "h2")
    }
}

impl HttpRoute {
    /// The requests that it matches.
    #[must_use]
    pub fn selector(&self) -> Selector<'_> {
        let Self { host, path, exact_path, host_pattern, path_pattern, .. } = self;
        Selector { host, path, exact_path: *exact_path, host_pattern, path_pattern }
    }

    /// See [`Selector::qualifier`].
    #[must_use]
    pub fn qualifier(&self) -> String {
        self.selector().qualifier()
    }

    /// The rules that change the path, and so belong to one version of the job.
    pub fn path_rules(&self) -> impl Iterator<Item = &RouteRule> {
        self.rules.iter().filter(|rule| rule.changes_path())
    }

    /// The secrets that hold its users.
    pub fn user_secrets(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().filter_map(|rule| Some(rule.basic_auth.as_ref()?.secret.as_str()))
    }

    /// The authentication services that it asks.
    pub fn forward_auths(&self) -> impl Iterator<Item = &ForwardAuth> {
        self.rules.iter().filter_map(|rule| rule.forward_auth.as_ref())
    }
}
