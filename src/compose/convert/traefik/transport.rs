//! Turns a Traefik service's scheme and `serversTransport` into a route's protocol and `backendTls`.

use serde_json::{Value as Json, json};

use super::{
    Scope,
    labels::{Remark, check_route, flag, list, only, remark},
};
use crate::settings::{CONVERTED_TRANSPORT_KEYS, IGNORED_TRANSPORT_KEYS, SERVERS_TRANSPORTS};
use crate::{report::Report, tree::Node};

/// The transport of the services that name none.
const DEFAULT_NAME: &str = "default";

/// The fields of a route.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Transport {
    pub(super) protocol: &'static str,
    pub(super) backend_tls: Json,
}

pub(super) fn read(
    scope: &Scope<'_>,
    balancer: &Node,
    warnings: &mut Vec<Remark>,
) -> Result<Transport, Remark> {
    let scheme = balancer.at("server.scheme");
    let reference = balancer.get("serverstransport");
    let protocol = match scheme.text().trim().to_ascii_lowercase().as_str() {
        "" | "http" => "",
        "h2c" => "h2c",
        "https" => "https",
        _ => return Err(remark(scheme, "expected the scheme http, https or h2c")),
    };
    if protocol != "https" {
        warnings.extend(
            reference.map(|at| remark(at, "the gateway ignores this setting without the scheme https")),
        );
        return Ok(Transport { protocol, backend_tls: Json::Null });
    }
    let name = reference.map_or_else(|| DEFAULT_NAME.to_owned(), |at| bare_name(at.text()));
    if let Some(settings) = definition(scope, &name) {
        let ignored =
            IGNORED_TRANSPORT_KEYS.iter().filter_map(|key| settings.get(&key.name.to_ascii_lowercase()));
        warnings.extend(ignored.map(|at| remark(at, "the gateway ignores this setting")));
        let backend_tls = backend_tls(scope, &settings)?;
        check_route(&settings, json!({"protocol": protocol, "backendTls": backend_tls}))?;
        return Ok(Transport { protocol, backend_tls });
    }
    let remedy = format!(
        "set rootCAs or insecureSkipVerify under x-quorate.{SERVERS_TRANSPORTS}.{name} at the top level"
    );
    if let Some(at) = reference.filter(|_| name != DEFAULT_NAME) {
        return Err(remark(at, format!("the gateway cannot read Traefik's files; {remedy}")));
    }
    let why = "requests get 502 unless the nodes trust the task's certificate, and it names the route's host";
    warnings.push(remark(scheme, format!("{why}; otherwise {remedy}")));
    Ok(Transport { protocol, backend_tls: Json::Null })
}

/// Without its provider, such as `@file`.
fn bare_name(reference: &str) -> String {
    reference.split('@').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// From `x-quorate` or the service's labels, with keys in lower case.
fn definition(scope: &Scope<'_>, name: &str) -> Option<Node> {
    let mut all = scope.transports.entries().chain(scope.labels.at("http.serverstransports").entries());
    let (_, given) = all.find(|(key, _)| bare_name(key) == name)?;
    let mut settings = given.mapping();
    for (key, value) in given.entries() {
        settings.slot(&key.to_ascii_lowercase()).clone_from(value);
    }
    Some(settings)
}

fn backend_tls(scope: &Scope<'_>, settings: &Node) -> Result<Json, Remark> {
    let known = CONVERTED_TRANSPORT_KEYS.iter().chain(&IGNORED_TRANSPORT_KEYS);
    let known = Vec::from_iter(known.map(|key| key.name.to_ascii_lowercase()));
    only(settings, &Vec::from_iter(known.iter().map(String::as_str)))?;
    let skip = settings.at("insecureskipverify");
    let skips = skip.is(true) || flag(skip);
    let ca = if skips { String::new() } else { authorities(scope, settings.at("rootcas"))? };
    Ok(json!({"ca": ca, "serverName": settings.at("servername").text().trim(), "skipVerify": skips}))
}

/// As in Traefik, each entry is a file or the PEM text itself.
fn authorities(scope: &Scope<'_>, roots: &Node) -> Result<String, Remark> {
    let mut texts = Vec::new();
    for entry in roots.items().iter().map(Node::text).chain(list(roots)) {
        if entry.contains("-----BEGIN") {
            texts.push(entry.to_owned());
            continue;
        }
        let content = scope.files.content(&scope.directory.join(entry), roots, &mut Report::default());
        let unreadable =
            || remark(roots, format!("cannot read {entry}; give a file of this project, or its text"));
        texts.push(String::from_utf8_lossy(&content.ok_or_else(unreadable)?).replace(['\r', '\u{feff}'], ""));
    }
    Ok(texts.join("\n"))
}
