//! A webhook's URL and signing secret, which are stored sealed.

use hyper::Uri;
use quorate_pki::{keyring::DataKey, webhook::SigningSecret};
use quorate_state::{notification::NotificationSettings, pb::WebhookEndpoint};
use quorate_wire::status::{ApiError, Reason};

use crate::keys::internal;

/// The confidential parts of a webhook.
pub(crate) struct Opened {
    pub(crate) url: Uri,
    pub(crate) secret: SigningSecret,
}

/// Each part opens only as that part of that webhook.
fn context(name: &str, part: &str) -> String {
    format!("webhook/{name}/{part}")
}

/// What may be shown of a URL.
pub(crate) fn origin(url: &Uri) -> String {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    format!("{}://{authority}", url.scheme_str().unwrap_or_default())
}

pub(crate) fn seal(
    name: &str,
    opened: &Opened,
    settings: NotificationSettings,
    key: &DataKey,
) -> Result<WebhookEndpoint, ApiError> {
    let seal = |part, value: String| key.seal(&context(name, part), value.as_bytes()).map_err(internal);
    Ok(WebhookEndpoint {
        name: name.to_owned(),
        origin: origin(&opened.url),
        sealed_url: seal("url", opened.url.to_string())?.into(),
        sealed_secret: seal("secret", opened.secret.expose())?.into(),
        key_id: key.id().to_owned(),
        settings: Some(settings),
    })
}

pub(crate) fn open(endpoint: &WebhookEndpoint, key: &DataKey) -> Result<Opened, ApiError> {
    let name = &endpoint.name;
    let open = |part, sealed: &[u8]| key.open(&context(name, part), sealed).map_err(internal);
    let url = Uri::try_from(open("url", &endpoint.sealed_url)?.as_slice()).ok();
    let secret =
        str::from_utf8(&open("secret", &endpoint.sealed_secret)?).ok().and_then(|text| text.parse().ok());
    let opened = url.zip(secret).map(|(url, secret)| Opened { url, secret });
    opened.ok_or_else(|| {
        ApiError::new(Reason::Internal, format!("the stored notification target {name} is damaged"))
    })
}
