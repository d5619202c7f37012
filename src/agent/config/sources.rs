//! How the node reaches the Git servers of sources.

use std::fmt;

const SCHEMES: [&str; 4] = ["http", "https", "socks5", "socks5h"];

/// The settings under `sources`.
#[derive(Debug, Clone, Default)]
pub struct SourcesConfig {
    /// The proxy for HTTP and HTTPS URLs. The agent's environment is ignored.
    pub proxy: Option<Proxy>,
    /// The hosts and domains that are reached without it.
    pub no_proxy: Vec<String>,
}

/// The URL of a proxy. It is shown without its login.
#[derive(Clone)]
pub struct Proxy(String);

impl Proxy {
    /// Checks a URL.
    ///
    /// # Errors
    /// What is expected. It does not quote the URL, which may have a password.
    pub fn parse(url: &str) -> Result<Self, String> {
        let proxy = Self(url.to_owned());
        let (scheme, address) = proxy.parts();
        let is_address =
            !address.contains('/') && quorate_model::source::host(&format!("http://{address}/a")).is_some();
        if SCHEMES.contains(&scheme) && is_address && url.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(proxy);
        }
        Err(format!("expected SCHEME://[USER:PASSWORD@]HOST[:PORT], with one of {}", SCHEMES.join(", ")))
    }

    pub(crate) fn url(&self) -> &str {
        &self.0
    }

    /// The scheme, and the host with its port.
    fn parts(&self) -> (&str, &str) {
        let (scheme, rest) = self.0.split_once("://").unwrap_or_default();
        (scheme, rest.rsplit('@').next().unwrap_or_default().trim_end_matches('/'))
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, address) = self.parts();
        write!(f, "{scheme}://{address}")
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_a_url_whose_login_is_never_shown() {
        assert_eq!(
            format!("{:?}", Proxy::parse("http://me:secret@proxy:3128/").unwrap()),
            "http://proxy:3128"
        );
        for url in ["", "proxy:3128", "ftp://proxy", "http://", "http://proxy:port", "http://proxy/path"] {
            assert!(Proxy::parse(url).is_err(), "{url}");
        }
    }
}
