//! Checks a new notification target. No error quotes its URL or its secret.

use std::time::Duration;

use hyper::Uri;
use quorate_model::{Invalid, Name};
use quorate_pki::webhook::SigningSecret;
use quorate_state::notification::{AlertKind, NotificationSettings};
use quorate_wire::{api::SetNotificationTargetRequest, common::duration};

use crate::{api::common::check_roots, webhook::message::Format};

const MAX_URL_BYTES: usize = 2048;
const MAX_NAMESPACES: usize = 64;
const DEFAULT_GROUP_WAIT: Duration = Duration::from_secs(10);
const MAX_GROUP_WAIT: Duration = Duration::from_secs(3600);

pub(super) struct Input {
    pub(super) url: Uri,
    pub(super) secret: Option<SigningSecret>,
    /// With the defaults filled in.
    pub(super) settings: NotificationSettings,
}

pub(super) fn accept(request: &SetNotificationTargetRequest) -> Result<Input, Invalid> {
    let secret = Some(&request.signing_secret)
        .filter(|text| !text.is_empty())
        .map(|text| text.parse::<SigningSecret>());
    Ok(Input {
        url: url(&request.url)?,
        secret: secret.transpose().map_err(|error| Invalid::new("signing_secret", error.to_string()))?,
        settings: settings(request.settings.clone().unwrap_or_default())?,
    })
}

fn url(text: &str) -> Result<Uri, Invalid> {
    let malformed = || Invalid::new("url", "must be an http:// or https:// URL of at most 2048 bytes");
    let parsed = Some(text.trim())
        .filter(|text| text.len() <= MAX_URL_BYTES)
        .and_then(|text| text.parse::<Uri>().ok());
    let url =
        parsed.filter(|url| matches!(url.scheme_str(), Some("http" | "https"))).ok_or_else(malformed)?;
    let authority = url.authority().filter(|authority| !authority.host().is_empty()).ok_or_else(malformed)?;
    if authority.as_str().contains('@') {
        let why =
            "must not contain a user or password: verify the signature, or put a token in the path or query";
        return Err(Invalid::new("url", why));
    }
    // A port that cannot be read would silently become the default one.
    let has_bad_port =
        authority.as_str() != authority.host() && authority.port_u16().is_none_or(|port| port == 0);
    if has_bad_port { Err(Invalid::new("url", "has an invalid port: use 1 to 65535")) } else { Ok(url) }
}

fn settings(mut settings: NotificationSettings) -> Result<NotificationSettings, Invalid> {
    let format =
        if settings.format.is_empty() { Some(Format::Json) } else { Format::named(&settings.format) };
    let format = format.ok_or_else(|| Invalid::new("settings.format", "must be json or slack"))?;
    settings.format = format.as_str().to_owned();

    let wait = settings.group_wait.map_or(Some(DEFAULT_GROUP_WAIT), |wait| {
        Duration::try_from(wait).ok().filter(|span| wait.nanos >= 0 && *span <= MAX_GROUP_WAIT)
    });
    let wait = wait.ok_or_else(|| Invalid::new("settings.group_wait", "must be between 0s and 1h"))?;
    settings.group_wait = Some(duration(wait));

    for list in [&mut settings.namespaces, &mut settings.kinds] {
        list.iter_mut().for_each(|entry| *entry = entry.trim().to_owned());
        list.sort();
        list.dedup();
    }
    check_filters(&settings)?;
    check_roots("settings.ca_pem", &settings.ca_pem)?;
    Ok(settings)
}

fn check_filters(settings: &NotificationSettings) -> Result<(), Invalid> {
    if settings.namespaces.len() > MAX_NAMESPACES {
        return Err(Invalid::new("settings.namespaces", format!("has more than {MAX_NAMESPACES} entries")));
    }
    for namespace in &settings.namespaces {
        Name::parse("settings.namespaces", namespace)?;
    }
    for text in &settings.kinds {
        let Some(kind) = AlertKind::ALL.into_iter().find(|kind| kind.as_str() == text) else {
            let known = AlertKind::ALL.map(AlertKind::as_str).join(", ");
            return Err(Invalid::new(
                "settings.kinds",
                format!("unknown kind \"{:.40}\": use {known}", text.escape_debug().to_string()),
            ));
        };
        if !kind.is_namespaced() && !settings.namespaces.is_empty() {
            let why = format!(
                "{text} belongs to no namespace, so it would never be sent: give it a target of its own"
            );
            return Err(Invalid::new("settings.kinds", why));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bad_input_names_its_field_and_never_the_url() {
        let good = "https://hooks.test/token";
        for (request, field) in [
            (json!({"url": " http://[::1]:8080/token?a=b\n"}), ""),
            (
                json!({"url": good, "settings": {"format": "slack", "groupWait": "0s", "kinds": ["node-lost"]}}),
                "",
            ),
            (json!({"url": "hooks.test/token"}), "url"),
            (json!({"url": "ftp://hooks.test/token"}), "url"),
            (json!({"url": "https://me:token@hooks.test/"}), "url"),
            (json!({"url": "https://hooks.test:99999/token"}), "url"),
            (json!({"url": "https://hooks.test/token and more"}), "url"),
            (json!({"url": good, "signingSecret": "token"}), "signing_secret"),
            (json!({"url": good, "settings": {"format": "teams"}}), "settings.format"),
            (json!({"url": good, "settings": {"groupWait": "-1s"}}), "settings.group_wait"),
            (json!({"url": good, "settings": {"groupWait": "3601s"}}), "settings.group_wait"),
            (json!({"url": good, "settings": {"kinds": ["node-down"]}}), "settings.kinds"),
            (
                json!({"url": good, "settings": {"kinds": ["node-lost"], "namespaces": ["shop"]}}),
                "settings.kinds",
            ),
            (json!({"url": good, "settings": {"namespaces": ["A B"]}}), "settings.namespaces"),
            (json!({"url": good, "settings": {"caPem": "ca.pem"}}), "settings.ca_pem"),
        ] {
            let problem = accept(&serde_json::from_value(request.clone()).unwrap()).err();
            assert_eq!(problem.as_ref().map_or("", |problem| &problem.path), field, "{request}");
            assert!(problem.is_none_or(|problem| !problem.to_string().contains("hooks.test")));
        }
    }
}
