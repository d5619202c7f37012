//! The HTTPS client for an ACME directory. It uses the environment's proxy, and reports `Retry-After`.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use hyper::{Request, header::RETRY_AFTER};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use quorate_base::{Clock, Timestamp};
use quorate_state::pb::AcmeSettings;

use super::protocol::Error;
use crate::core::outbound;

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
    let connector =
        outbound::tls(&settings.ca_pem)?.https_only().enable_http1().wrap_connector(outbound::tcp());
    let inner = Client::builder(TokioExecutor::new()).build::<_, BodyWrapper<Bytes>>(connector);
    Ok(Box::new(Transport { inner: Box::new(inner), clock: clock.clone() }))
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
}
