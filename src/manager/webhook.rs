//! Sends one signed message to a webhook. The leader's duty, the test call and the watch on the quorum share it.

pub(crate) mod checkup;
pub(crate) mod endpoint;
pub(crate) mod message;
pub(crate) mod quorum;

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
/// The failed attempts after which an ambiguous status is no longer taken for a passing fault.
const PASSING_FAILURES: u32 = 3;

/// Why a message was not accepted.
pub(crate) struct Failure {
    pub(crate) text: String,
    /// `None` if there was no response.
    status: Option<StatusCode>,
}

impl Failure {
    /// Whether a webhook that has failed this often before may well accept another message.
    pub(crate) fn may_be_about_content(&self, failures: u32) -> bool {
        match self.status.map(|status| status.as_u16()) {
            // These are about the credential, the address or the moment.
            Some(401 | 404 | 405 | 407 | 408 | 410 | 429) => false,
            // Usually an outage, but also a firewall's rule or a receiver's bug that one text triggers.
            Some(403 | 500) => failures >= PASSING_FAILURES,
            Some(400..=499) => true,
            _ => false,
        }
    }
}

/// The form of a webhook's messages.
pub(crate) fn format_of(endpoint: &WebhookEndpoint) -> Format {
    endpoint.settings.as_ref().and_then(|settings| Format::named(&settings.format)).unwrap_or(Format::Json)
}

/// Posts `message`, and says why it was not accepted. No error contains more of the URL than its origin.
pub(crate) async fn send(
    core: &Core,
    endpoint: &WebhookEndpoint,
    message: &Message,
    limit: Duration,
) -> Result<(), Failure> {
    let mut status = None;
    let exchange = async {
        let opened = endpoint::open(endpoint, &keys::data_key(core)?)?;
        let settings = endpoint.settings.clone().unwrap_or_default();
        let body = message.body(format_of(endpoint));
        let request = signed(&opened, &message.id, body, core.clock.now())?;
        let response = post(request, &settings.ca_pem).await?;
        status = Some(response.status());
        accepted(response).await
    };
    let result = tokio::time::timeout(limit, Box::pin(exchange)).await;
    let result =
        result.unwrap_or_else(|_| Err(format!("no response within {}", format_duration(limit)).into()));
    result.map_err(|error| Failure {
        text: cut(&outbound::with_causes(error.as_ref()), MAX_ERROR_BYTES).replace(char::is_control, " "),
        status,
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

async fn post(request: Request<String>, ca_pem: &str) -> Result<Response<Incoming>, Error> {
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
    Ok(response.map_err(cause)?)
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
    fn an_outage_is_not_blamed_on_the_message() {
        for (status, failures, expected) in [
            (400, 0, true),
            (413, 0, true),
            (429, 9, false),
            (503, 9, false),
            (500, 0, false),
            (500, 3, true),
        ] {
            let failure = Failure { text: String::new(), status: StatusCode::from_u16(status).ok() };
            assert_eq!(failure.may_be_about_content(failures), expected, "{status} after {failures}");
        }
    }

    #[test]
    fn a_refusal_quotes_a_code_but_no_page() {
        assert!(refusal(StatusCode::NOT_FOUND, b"no_service").ends_with("404 Not Found: no_service"));
        assert!(refusal(StatusCode::NOT_FOUND, b"Cannot POST /hooks/token").ends_with("404 Not Found"));
        assert!(refusal(StatusCode::FOUND, b"").contains("set the final URL"));
    }
}
