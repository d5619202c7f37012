//! Turns Traefik's `headers` middleware into rules.

use std::collections::BTreeMap;

use quorate_model::network::is_reserved_header;
use serde_json::json;

use super::{
    labels::{Remark, flag, list, number, only},
    middlewares::Converter,
};
use crate::tree::Node;

/// Each switch with the response header and value that it stands for.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("framedeny", "x-frame-options", "DENY"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
];
/// The settings that give the value of a response header. They override the switches.
const VALUES: [(&str, &str); 8] = [
    ("customframeoptionsvalue", "x-frame-options"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("publickey", "public-key-pins"),
    ("referrerpolicy", "referrer-policy"),
    ("featurepolicy", "feature-policy"),
    ("permissionspolicy", "permissions-policy"),
];
const CORS: [&str; 8] = [
    "accesscontrolalloworiginlist",
    "accesscontrolalloworigin",
    "accesscontrolallowmethods",
    "accesscontrolallowheaders",
    "accesscontrolexposeheaders",
    "accesscontrolallowcredentials",
    "accesscontrolmaxage",
    "addvaryheader",
];
/// They tune Traefik's own redirect to HTTPS, which the gateway's replaces.
const IGNORED: [&str; 4] = ["sslhost", "sslforcehost", "sslproxyheaders", "hostsproxyheaders"];
const OTHERS: [&str; 8] = [
    "customrequestheaders",
    "customresponseheaders",
    "stsseconds",
    "stsincludesubdomains",
    "stspreload",
    "forcestsheader",
    "sslredirect",
    "ssltemporaryredirect",
];

pub(super) fn convert(converter: &mut Converter<'_>, settings: &Node) -> Result<(), Remark> {
    let switches = SWITCHES.map(|(key, ..)| key);
    let values = VALUES.map(|(key, _)| key);
    only(settings, &[&switches[..], &values, &CORS, &IGNORED, &OTHERS].concat())?;
    converter.ignore(settings, &IGNORED);
    let is_temporary = flag(settings.at("ssltemporaryredirect"));
    if is_temporary || flag(settings.at("sslredirect")) {
        converter.note_https_redirect(settings, !is_temporary);
    }
    cors(converter, settings)?;
    let request = custom(converter, settings.at("customrequestheaders"))?;
    let mut response = custom(converter, settings.at("customresponseheaders"))?;
    response.extend(security(settings, converter.has_tls)?);
    for (kind, headers) in [("requestHeaders", request), ("responseHeaders", response)] {
        if !headers.is_empty() {
            converter.add(settings, &json!({kind: headers}))?;
        }
    }
    Ok(())
}

fn custom(converter: &mut Converter<'_>, headers: &Node) -> Result<BTreeMap<String, String>, Remark> {
    let mut kept = BTreeMap::new();
    for (name, value) in headers.entries() {
        // A name with a dot would otherwise become the removal of its first part.
        only(value, &[])?;
        if is_reserved_header(name) {
            converter.warn(value, "the gateway sets this header by itself, also for WebSocket");
        } else {
            kept.insert(name.to_owned(), one_line(value));
        }
    }
    Ok(kept)
}

/// Long policies are often written over several lines.
fn one_line(value: &Node) -> String {
    value.text().trim().replace(['\r', '\n', '\t'], " ")
}

fn security(settings: &Node, has_tls: bool) -> Result<BTreeMap<String, String>, Remark> {
    let mut headers = BTreeMap::new();
    for (_, name, value) in SWITCHES.into_iter().filter(|(key, ..)| flag(settings.at(key))) {
        headers.insert(name.to_owned(), value.to_owned());
    }
    for (key, name) in VALUES {
        headers.extend(settings.get(key).map(|value| (name.to_owned(), one_line(value))));
    }
    let seconds = number(settings.at("stsseconds"))?;
    if seconds > 0 && (has_tls || flag(settings.at("forcestsheader"))) {
        let subdomains = if flag(settings.at("stsincludesubdomains")) { "; includeSubDomains" } else { "" };
        let preload = if flag(settings.at("stspreload")) { "; preload" } else { "" };
        headers.insert(
            "strict-transport-security".to_owned(),
            format!("max-age={seconds}{subdomains}{preload}"),
        );
    }
    Ok(headers)
}

fn cors(converter: &mut Converter<'_>, settings: &Node) -> Result<(), Remark> {
    let origins = settings.get("accesscontrolalloworiginlist").or(settings.get("accesscontrolalloworigin"));
    // Without an origin, browsers allow nothing anyway.
    let Some(origins) = origins else { return Ok(()) };
    // Browsers remember a preflight response for at most a day.
    let seconds = number(settings.at("accesscontrolmaxage"))?.clamp(0, 86_400);
    let rule = json!({"cors": {
        "origins": list(origins),
        "methods": list(settings.at("accesscontrolallowmethods")),
        "headers": list(settings.at("accesscontrolallowheaders")),
        "exposeHeaders": list(settings.at("accesscontrolexposeheaders")),
        "credentials": flag(settings.at("accesscontrolallowcredentials")),
        "maxAge": format!("{seconds}s"),
    }});
    converter.add(settings, &rule)
}
