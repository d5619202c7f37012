//! The gateway's settings and routes.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use ipnet::IpNet;
use quorate_proto::{
    common::{BackendTls, RouteRule, StickyCookie},
    route::Selector,
};

use crate::backend_tls::Trust;

/// The settings of one gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// Where it serves HTTP while any route exists.
    pub http: Option<SocketAddr>,
    /// Where it serves HTTPS while a route has TLS.
    pub https: Option<SocketAddr>,
    /// The clients whose `X-Forwarded-*` headers are kept.
    pub trusted_proxies: Vec<IpNet>,
    /// The balancers whose connections must begin with a PROXY protocol header.
    pub proxy_protocol: Vec<IpNet>,
    /// The file that gets a line for each request.
    pub access_log: Option<PathBuf>,
    /// Timeouts and limits.
    pub limits: Limits,
}

/// Timeouts and limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Open client connections. Further ones wait in the kernel's backlog.
    pub connections: u32,
    /// Requests in flight, and also open backend connections.
    pub requests: usize,
    /// A connection or HTTP/2 stream is reset when its client has taken no data for this long.
    pub stall: Duration,
    /// A request fails when its client has sent nothing of the rest of its body for this long.
    pub upload: Duration,
    /// The size of a request's headers; at least 8 KiB.
    pub header_bytes: u32,
    /// The header fields of an HTTP/1 request. `None` means 100, which hyper parses without allocating.
    pub header_fields: Option<usize>,
    /// A client connection without a complete request is closed after one to two of these periods.
    pub idle: Duration,
    /// The timeout of one attempt to connect to a backend.
    pub connect: Duration,
    /// The default of [`Route::timeout`].
    pub response: Option<Duration>,
    /// The clients that all rate limits together count separately.
    pub rate_limited_clients: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 16_384,
            requests: 16_384,
            // Also for how long a client that vanished keeps its connection. Linux itself retransmits as long.
            stall: Duration::from_secs(15 * 60),
            upload: Duration::from_secs(5 * 60),
            header_bytes: 64 << 10,
            header_fields: None,
            // Longer than the minute for which load balancers usually keep a connection.
            idle: Duration::from_secs(65),
            connect: Duration::from_secs(2),
            response: None,
            rate_limited_clients: 262_144,
        }
    }
}

/// The name of a namespace.
pub type Namespace = Arc<str>;

/// Sends the requests for a host and path to some backends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Route {
    /// The namespace whose share of the gateway its requests use.
    pub namespace: Namespace,
    /// The job, for metrics and the access log.
    pub job: String,
    /// A lower-case name, `*.` and a domain, or empty for the hosts that no other route names.
    pub host: String,
    /// A regular expression that the host must match, or empty. With it, `*` stands for any number of labels.
    pub host_pattern: String,
    /// A prefix of whole path segments.
    pub path: String,
    /// A regular expression that the path must match, or empty.
    pub path_pattern: String,
    /// Whether only `path` itself matches.
    pub exact_path: bool,
    /// Whether `path` may end within a segment.
    pub partial_match: bool,
    /// Whether `path` is removed from forwarded requests.
    pub strip_prefix: bool,
    /// What the backends speak.
    pub transport: Transport,
    /// The backends that speak something else, being of another version of the job.
    pub other_transports: BTreeMap<Backend, Transport>,
    /// Whether it has a certificate.
    pub tls: bool,
    /// With `tls`, whether HTTP is served instead of redirected.
    pub allow_http: bool,
    /// How long a backend may take to begin its response.
    pub timeout: Option<Duration>,
    /// The ready tasks.
    pub backends: Vec<Backend>,
    /// What happens to a request before it is forwarded, in order.
    pub rules: Vec<RouteRule>,
    /// The ready tasks behind the URL of each `forward_auth` rule.
    pub authenticators: BTreeMap<String, Vec<Backend>>,
    /// The cookie that keeps a client on one backend.
    pub sticky: Option<StickyCookie>,
}

impl Route {
    pub(crate) fn selector(&self) -> Selector<'_> {
        let Self { host, path, exact_path, host_pattern, path_pattern, .. } = self;
        Selector { host, path, exact_path: *exact_path, host_pattern, path_pattern }
    }
}

/// What a backend speaks. The default is cleartext HTTP/1.1.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Transport {
    /// Whether all requests are forwarded as HTTP/2. gRPC always is.
    pub(crate) http2: bool,
    pub(crate) tls: Option<Arc<Trust>>,
}

impl Transport {
    /// From the fields of a route.
    #[must_use]
    pub fn new(http2: bool, tls: Option<&BackendTls>) -> Self {
        Self { http2, tls: tls.map(|tls| Arc::new(tls.clone().into())) }
    }
}

/// A ready task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    /// Where it listens.
    pub address: SocketAddr,
    /// The ID of its node.
    pub node: u64,
}
