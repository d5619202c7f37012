//! The HTTPS client for an ACME directory. It uses the environment's proxy, and reports `Retry-After`.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use hyper::{Request, Uri, header::RETRY_AFTER};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::{
    client::{
        legacy::{
            Client,
            connect::{HttpConnector, proxy::Tunnel},
        },
        proxy::matcher::Matcher,
    },
    rt::{TokioExecutor, TokioIo},
};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use quorate_base::{Clock, Timestamp};
use quorate_state::pb::AcmeSettings;
use tokio::net::TcpStream;
use tower::ServiceExt as _;

use super::protocol::Error;

/// The longest `Retry-After` that is obeyed, so that a wrong one cannot make a certificate expire.
const MAX_RETRY_AFTER: Duration = Duration::from_hours(24);

/// An error response that says when to try again.
#[derive(Debug, thiserror::Error)]
#[error("{problem}")]
struct Throttled {
    problem: String,
    retry_after: Duration,
}

/// How long the authority asked to wait, if `error` is such a response.
pub(super) fn retry_after(error: &Error) -> Option<Duration> {
    let instant_acme::Error::Other(cause) = error.downcast_ref()? else { return None };
    cause.downcast_ref::<Throttled>().map(|throttled| throttled.retry_after)
}

/// A client that trusts the roots of `settings`, or else the system's.
pub(super) fn client(settings: &AcmeSettings, clock: &Clock) -> Result<Box<dyn HttpClient>, Error> {
    let tls = if settings.ca_pem.is_empty() {
        HttpsConnectorBuilder::new().with_provider_and_platform_verifier(quorate_pki::site::provider())?
    } else {
        HttpsConnectorBuilder::new().with_tls_config(quorate_pki::site::client_config(&settings.ca_pem)?)
    };
    let proxies = Arc::new(Matcher::from_env());
    let tcp = tower::service_fn(move |target| connect(proxies.clone(), target).boxed());
    let connector = tls.https_only().enable_http1().wrap_connector(tcp);
    let inner = Client::builder(TokioExecutor::new()).build::<_, BodyWrapper<Bytes>>(connector);
    Ok(Box::new(Transport { inner: Box::new(inner), clock: clock.clone() }))
}

async fn connect(proxies: Arc<Matcher>, target: Uri) -> Result<TokioIo<TcpStream>, Error> {
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    let Some(proxy) = proxies.intercept(&target) else { return Ok(direct.oneshot(target).await?) };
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
pub(super) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

struct Transport {
    inner: Box<dyn HttpClient>,
    clock: Clock,
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let response = self.inner.request(request);
        let clock = self.clock.clone();
        async move { check(response.await?, clock.now()).await }.boxed()
    }
}

/// Turns an error response with `Retry-After` into [`Throttled`], because the ACME library drops that header.
async fn check(mut response: BytesResponse, now: Timestamp) -> Result<BytesResponse, instant_acme::Error> {
    let header = response.parts.headers.remove(RETRY_AFTER);
    let Some(retry_after) = header.and_then(|value| parse_delay(value.to_str().ok()?, now)) else {
        return Ok(response);
    };
    let status = response.parts.status;
    if status != hyper::StatusCode::TOO_MANY_REQUESTS && !status.is_server_error() {
        // The library adds the delay to the time, and panics if the sum overflows.
        response.parts.headers.insert(RETRY_AFTER, retry_after.as_secs().into());
        return Ok(response);
    }
    let body = response.body.into_bytes().await.unwrap_or_default();
    let problem = serde_json::from_slice::<Problem>(&body)
        .map_or_else(|_| format!("the authority responded with {status}"), |problem| problem.to_string());
    Err(instant_acme::Error::Other(Box::new(Throttled { problem, retry_after })))
}

/// Reads a number of seconds or an HTTP date.
fn parse_delay(value: &str, now: Timestamp) -> Option<Duration> {
    let until_date = || {
        let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(date.saturating_sub(Duration::from_millis(now.as_millis())))
    };
    let delay = value.parse().ok().map(Duration::from_secs).or_else(until_date)?;
    Some(delay.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn only_an_overloaded_authority_delays_the_next_order() {
        let limited = r#"{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many orders"}"#;
        for (status, header, body, expected) in [
            (429, "7200", limited, Some((7_200, "too many orders"))),
            (503, "Thu, 01 Jan 1970 00:10:00 GMT", "<html>", Some((540, "503 Service Unavailable"))),
            (429, "18446744073709551615", limited, Some((86_400, "too many orders"))),
            (429, "soon", limited, None),
            (200, "3", "{}", None),
        ] {
            let response = hyper::Response::builder().status(status).header(RETRY_AFTER, header);
            let response = response.body(body.to_owned()).unwrap().into();
            let error = check(response, Timestamp::from_millis(60_000)).await.err().map(Error::from);
            let delay = error.as_ref().and_then(retry_after);
            assert_eq!(delay, expected.map(|(seconds, _)| Duration::from_secs(seconds)), "{header}");
            if let Some((_, text)) = expected {
                assert!(error.unwrap().to_string().contains(text), "{header}");
            }
        }
    }

    #[tokio::test]
    async fn a_proxy_gets_the_target_and_its_refusal_hides_the_password() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxies = Matcher::builder().https(format!("http://ops:hunter2@{address}")).build();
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
