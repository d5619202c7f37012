//! Connections to servers outside the cluster, through the environment's proxy if it names one.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};
use hyper::Uri;
use hyper_rustls::{HttpsConnectorBuilder, builderstates::WantsSchemes};
use hyper_util::{
    client::{
        legacy::connect::{HttpConnector, proxy::Tunnel},
        proxy::matcher::Matcher,
    },
    rt::TokioIo,
};
use tokio::net::TcpStream;
use tower::{Service, ServiceExt as _};

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;
type Connecting = BoxFuture<'static, Result<TokioIo<TcpStream>, Error>>;

/// TLS that trusts the roots in `ca_pem`, or the system's if that is empty.
pub(crate) fn tls(ca_pem: &str) -> Result<HttpsConnectorBuilder<WantsSchemes>, Error> {
    if ca_pem.is_empty() {
        Ok(HttpsConnectorBuilder::new().with_provider_and_platform_verifier(quorate_pki::site::provider())?)
    } else {
        Ok(HttpsConnectorBuilder::new().with_tls_config(quorate_pki::site::client_config(ca_pem)?))
    }
}

/// The connector below TLS.
pub(crate) fn tcp() -> impl Service<Uri, Response = TokioIo<TcpStream>, Error = Error, Future = Connecting>
+ Clone
+ Send
+ Sync
+ 'static {
    let proxies = Arc::new(Matcher::from_env());
    tower::service_fn(move |target| connect(proxies.clone(), target).boxed())
}

async fn connect(proxies: Arc<Matcher>, target: Uri) -> Result<TokioIo<TcpStream>, Error> {
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    // Proxies tunnel only to TLS ports, and a plain URL is that of a server nearby.
    let proxy = proxies.intercept(&target).filter(|_| target.scheme_str() == Some("https"));
    let Some(proxy) = proxy else { return Ok(direct.oneshot(target).await?) };
    // This URI has no credentials, so it may appear in errors.
    let address = proxy.uri();
    if address.scheme_str() != Some("http") {
        return Err(format!("cannot use the proxy {address}: set HTTPS_PROXY to an http:// URL").into());
    }
    let mut tunnel = Tunnel::new(address.clone(), direct);
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let connected = tunnel.oneshot(target).await;
    connected.map_err(|error| format!("proxy {address}: {}", with_causes(&error)).into())
}

/// The text of an error, followed by those of its causes that it does not repeat.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Makes a text from another server fit to be stored and shown.
pub(crate) fn one_line(text: &str) -> String {
    const MAX_CHARS: usize = 500;
    text.replace(char::is_control, " ").chars().take(MAX_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn a_proxy_gets_the_target_and_its_refusal_hides_the_password() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxies =
            Matcher::builder().https(format!("http://ops:hunter2@{address}")).build_strict().unwrap();
        let proxy = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let target = Uri::from_static("https://ca.test/directory");
        let (request, connected) = tokio::join!(proxy, connect(Arc::new(proxies), target));
        assert!(request.starts_with("CONNECT ca.test:443 ") && request.contains("Basic b3BzOmh1bnRlcjI="));
        let error = connected.unwrap_err().to_string();
        assert!(error.contains(&address.to_string()) && !error.contains("hunter2"), "{error}");
    }
}
