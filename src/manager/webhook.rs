//! Sends one signed message to a webhook. The leader's duty and the test call share it.

pub(crate) mod endpoint;
pub(crate) mod message;

use std::time::Duration;

use hyper::{
    Request, Response, StatusCode,
    body::Incoming,
    header::{CONTENT_TYPE, USER_AGENT},
};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use quorate_base::{Timestamp, format_duration};
use quorate_model::task::cut;
use quorate_state::pb::WebhookEndpoint;

use self::{
    endpoint::Opened,
    message::{Format, Message},
};
use crate::{
    core::{
        Core,
        outbound::{self, Error},
    },
    keys,
};

const MAX_ERROR_BYTES: usize = 300;
/// The longest response body that is quoted in an error.
const MAX_QUOTED_BYTES: usize = 64;

/// Posts `message`, and says why it was not accepted. No error contains more of the URL than its origin.
pub(crate) async fn send(
    core: &Core,
    endpoint: &WebhookEndpoint,
    message: &Message,
    limit: Duration,
) -> Result<(), String> {
    let exchange = async {
        let opened = endpoint::open(endpoint, &keys::data_key(core)?)?;
        let settings = endpoint.settings.clone().unwrap_or_default();
        let body = message.body(Format::named(&settings.format).unwrap_or(Format::Json));
        let request = signed(&opened, &message.id, body, core.clock.now())?;
        post(request, &settings.ca_pem).await
    };
    let result = tokio::time::timeout(limit, Box::pin(exchange)).await;
    let result =
        result.unwrap_or_else(|_| Err(format!("no response within {}", format_duration(limit)).into()));
    result.map_err(|error| {
        cut(&outbound::with_causes(error.as_ref()), MAX_ERROR_BYTES).replace(char::is_control, " ")
    })
}

fn signed(opened: &Opened, id: &str, body: String, now: Timestamp) -> Result<Request<String>, Error> {
    let seconds = now.as_millis() / 1000;
    let request = Request::post(&opened.url)
        .header(CONTENT_TYPE, "application/json")
        .header(USER_AGENT, concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .header("webhook-id", id)
        .header("webhook-timestamp", seconds)
        .header("webhook-signature", opened.secret.sign(id, seconds, &body));
    Ok(request.body(body)?)
}

async fn post(request: Request<String>, ca_pem: &str) -> Result<(), Error> {
    let builder = Client::builder(TokioExecutor::new());
    // A machine without system roots can still call a plain URL.
    let response = if request.uri().scheme_str() == Some("https") {
        let connector = outbound::tls(ca_pem)?.https_only().enable_http1().wrap_connector(outbound::tcp());
        builder.build(connector).request(request).await
    } else {
        builder.build(outbound::tcp()).request(request).await
    };
    // The client's own text names only the phase.
    let cause = |error: hyper_util::client::legacy::Error| {
        std::error::Error::source(&error).map_or_else(|| error.to_string(), outbound::with_causes)
    };
    accepted(response.map_err(cause)?).await
}

/// Redirects are not followed: they would send the message where no admin has pointed it.
async fn accepted(response: Response<Incoming>) -> Result<(), Error> {
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let body = axum::body::to_bytes(axum::body::Body::new(response.into_body()), MAX_QUOTED_BYTES).await;
    Err(refusal(status, &body.unwrap_or_default()).into())
}

/// Quotes a body only if it is a code such as Slack's `no_service`. An error page often repeats the secret path.
fn refusal(status: StatusCode, body: &[u8]) -> String {
    let is_code = !body.is_empty() && body.iter().all(|byte| byte.is_ascii_lowercase() || *byte == b'_');
    if is_code {
        format!("the server responded with {status}: {}", String::from_utf8_lossy(body))
    } else if status.is_redirection() {
        format!("the server responded with {status}; redirects are not followed, so set the final URL")
    } else {
        format!("the server responded with {status}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_quotes_a_code_but_no_page() {
        assert!(refusal(StatusCode::NOT_FOUND, b"no_service").ends_with("404 Not Found: no_service"));
        assert!(refusal(StatusCode::NOT_FOUND, b"Cannot POST /hooks/token").ends_with("404 Not Found"));
        assert!(refusal(StatusCode::FOUND, b"").contains("set the final URL"));
    }
}
