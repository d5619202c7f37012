//! Lets a page from one manager call the others, so that the web UI outlives the manager that served it.

use axum::{
    extract::Request,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};

use crate::core::Core;

/// The origins of the cluster's managers. The default has none.
#[derive(Clone, Default)]
pub(crate) struct Origins(Option<std::sync::Arc<Core>>);

impl Origins {
    pub(crate) fn of(core: &Core) -> Self {
        Self(Some(core.clone().into()))
    }

    fn list(&self) -> Vec<String> {
        let Some(core) = &self.0 else { return Vec::new() };
        let scheme = if core.security.tls().is_some() { "https" } else { "http" };
        let view = core.node.view();
        view.managers().flat_map(|manager| spellings(scheme, &manager.api_addr)).collect()
    }

    /// The request's `Origin`, if that is a manager.
    pub(super) fn allowed(&self, request: &Request) -> Option<HeaderValue> {
        let origin = request.headers().get(header::ORIGIN)?;
        self.list().iter().any(|known| origin == known).then(|| origin.clone())
    }

    /// The page's `connect-src`. Under another name, such as a load balancer's, it does not reveal the managers.
    pub(super) fn connect_sources(&self, request: &Request) -> String {
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let host = host.or_else(|| Some(request.uri().authority()?.as_str()));
        let origins = self.list();
        if origins.iter().any(|origin| origin.rsplit('/').next() == host) {
            // http becomes ws, and https becomes wss.
            let sockets: Vec<String> =
                origins.iter().map(|origin| origin.replacen("http", "ws", 1)).collect();
            format!("'self' {} {}", sockets.join(" "), origins.join(" "))
        } else {
            "'self'".to_owned()
        }
    }
}

/// The origins under which a browser reaches `address`. A policy cannot express an IPv6 address.
fn spellings(scheme: &str, address: &str) -> Vec<String> {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest).to_ascii_lowercase();
    if address.is_empty() || !address.chars().all(|c| c.is_ascii_alphanumeric() || ".-:".contains(c)) {
        return Vec::new();
    }
    let address = address.strip_suffix(if scheme == "https" { ":443" } else { ":80" }).unwrap_or(&address);
    let local = address.strip_prefix("127.0.0.1:").map(|port| format!("{scheme}://localhost:{port}"));
    [format!("{scheme}://{address}")].into_iter().chain(local).collect()
}

/// The response to a CORS preflight request.
pub(super) fn preflight() -> Response {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "POST"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type"),
        (header::ACCESS_CONTROL_MAX_AGE, "60"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_become_origins_as_browsers_write_them() {
        assert_eq!(spellings("http", "127.0.0.1:7420"), ["http://127.0.0.1:7420", "http://localhost:7420"]);
        assert_eq!(spellings("https", "http://M1.test:443"), ["https://m1.test"]);
        for unusable in ["", "[::1]:7420", "a:1; script-src *", "*:7420"] {
            assert_eq!(spellings("https", unusable), [""; 0], "{unusable}");
        }
    }
}
