//! Reads the routers of one service.

use quorate_model::network::sticky_problem;
use serde_json::json;

use super::{
    Scope, definitions,
    labels::{Remark, check_route, flag, job_value, list, local_name, number, only, remark},
    middlewares::Steps,
    rule::{self, Match},
    transport::{self, Transport},
};
use crate::{
    names,
    tree::{NULL, Node},
};

/// The routers for these are reported, and do not affect those for HTTP.
pub(super) const OTHER_PROTOCOLS: [&str; 2] = ["tcp", "udp"];
const MAX_ROUTERS: usize = 64;
/// Traefik's service for routers that only redirect, and its response to a request that reaches it.
const NOOP_SERVICE: &str = "noop@internal";
const NOOP_STATUS: u16 = 418;

#[derive(Clone)]
pub(super) struct Router {
    pub(super) rule: Node,
    pub(super) matches: Vec<Match>,
    /// Of the routers that match a request, Traefik takes the one with the highest.
    pub(super) priority: i64,
    /// `None` if it forwards nothing.
    pub(super) port: Option<i64>,
    pub(super) transport: Transport,
    pub(super) tls: bool,
    /// Whether it serves plain HTTP, and does not redirect it.
    pub(super) plain: bool,
    /// Whether it names entry points, and none with TLS.
    pub(super) is_http_only: bool,
    pub(super) strip: bool,
    pub(super) sticky: Option<Node>,
    pub(super) steps: Steps,
}

pub(super) fn read(scope: &Scope<'_>) -> Result<Vec<Router>, Remark> {
    let labels = scope.labels;
    let known =
        ["enable", "http", "docker", "swarm", "frontend", "port", "backend", "tags", "constraint-label"];
    only(labels, &[known.as_slice(), &OTHER_PROTOCOLS].concat())?;
    check_structure(labels)?;
    let mut failed = Vec::new();
    let mut all = Vec::from_iter(labels.get("frontend").map(|frontend| legacy(scope, frontend)).transpose()?);
    for (index, settings) in labels.at("http.routers").children().enumerate() {
        if index >= MAX_ROUTERS {
            return Err(remark(settings, format!("it has more than {MAX_ROUTERS} routers")));
        }
        // Without a rule it serves no host name of the user's.
        if !settings.entries().all(|(key, _)| key == "entrypoints") {
            match router(scope, settings) {
                Ok(router) => all.extend(router),
                Err(remark) => failed.push((settings, remark)),
            }
        }
    }
    for (settings, (at, why)) in failed {
        let Some(secure) = https_counterpart(settings, &mut all) else { return Err((at, why)) };
        secure.steps.warnings.push((at, format!("a redirect to HTTPS replaces this router, because {why}")));
    }
    Ok(all)
}

/// A router with TLS, if the gateway redirects to such routers all that the router with these `settings` would get. Then
/// nothing depends on that one's middlewares, which are usually a redirect that another stack defines.
fn https_counterpart<'a>(settings: &Node, others: &'a mut [Router]) -> Option<&'a mut Router> {
    let is_http_only = entry_points(settings).ok()?.is_http_only;
    let matches = rule::parse(settings.at("rule").text())?;
    let serves = |router: &Router, target: &Match| {
        router.tls && router.matches.iter().any(|own| own.key() == target.key())
    };
    let is_covered = matches.iter().all(|target| others.iter().any(|router| serves(router, target)));
    if !is_http_only || !is_covered || others.iter().any(|router| router.plain) {
        return None;
    }
    others.iter_mut().find(|router| matches.iter().any(|target| serves(router, target)))
}

/// Refuses misplaced labels, as Traefik does. Skipping one could publish a router without its middlewares.
fn check_structure(labels: &Node) -> Result<(), Remark> {
    let means_off = |enable: &&Node| {
        ["", "0", "f", "no", "off"].iter().any(|word| enable.text().trim().eq_ignore_ascii_case(word))
    };
    if let Some(enable) = labels.entry("enable").filter(means_off) {
        return Err(remark(enable, "traefik.enable is not true"));
    }
    only(labels.at("http"), &["routers", "services", "middlewares", "serverstransports"])?;
    for settings in labels.at("http.routers").children() {
        if !settings.is_map() {
            return Err(remark(settings, "expected traefik.http.routers.NAME.SETTING"));
        }
        for key in ["entrypoints", "middlewares"] {
            if let Some(misplaced) = settings.at(key).children().next() {
                return Err(remark(
                    misplaced,
                    format!("a router's {key} are one label, with commas between the names"),
                ));
            }
        }
    }
    Ok(())
}

/// The router of Traefik 1.
fn legacy(scope: &Scope<'_>, frontend: &Node) -> Result<Router, Remark> {
    only(frontend, &["rule", "entrypoints", "auth", "whitelist"])?;
    only(scope.labels.at("backend"), &[])?;
    let text = frontend.at("rule").text();
    let mut router = entry_points(frontend)?;
    router.matches = rule::parse_legacy(text).ok_or_else(|| unknown_rule(&router))?;
    check_matches(&router)?;
    router.port = Some(port(scope, &router, scope.labels.at("port"))?);
    router.strip = text.contains("PathPrefixStrip");
    router.steps = Steps::of_frontend(scope, frontend)?;
    Ok(router)
}

/// `None` if it only does what the gateway does by itself.
fn router(scope: &Scope<'_>, settings: &Node) -> Result<Option<Router>, Remark> {
    let known =
        ["rule", "entrypoints", "service", "middlewares", "tls", "priority", "observability", "rulesyntax"];
    only(settings, &known)?;
    check_tls(settings.at("tls"))?;
    let mut router = entry_points(settings)?;
    router.steps = Steps::of_router(scope, settings.at("middlewares"), router.tls || scope.is_all_https)?;
    router.plain &= router.steps.to_https.is_none();
    let only_redirects = router.is_http_only && router.steps.to_https.is_some() && !router.steps.protects;
    router.matches = match rule::parse(settings.at("rule").text()) {
        Some(matches) if !matches.iter().any(|one| one.is_extended) => matches,
        // Such as the usual router for all hosts.
        _ if only_redirects => return Ok(None),
        matches => matches.ok_or_else(|| unknown_rule(&router))?,
    };
    check_matches(&router)?;
    let rival = router
        .matches
        .iter()
        .filter(|one| one.is_extended)
        .find_map(|one| scope.definitions.preferred_to_pattern(one));
    if let Some(rival) = rival {
        let why = format!(
            "requests that also match {rival} go to that more specific router, whatever the priorities"
        );
        router.steps.warnings.push(remark(&router.rule, why));
    }
    router.steps.warnings.extend(dropped_wildcards(scope, settings));
    let priority = number(settings.at("priority"))?;
    if priority != 0 {
        router.priority = priority;
    }
    router.strip = router.steps.take_plain_strip(&router.matches);
    if settings.at("service").text() == NOOP_SERVICE {
        router.steps.respond(&router.rule, NOOP_STATUS);
        return Ok(Some(router));
    }
    match backend(scope, settings, &mut router) {
        // No request reaches the backend, which may be Traefik itself.
        Err(_) if only_redirects => Ok(Some(router)),
        result => result.map(|()| Some(router)),
    }
}

fn check_matches(router: &Router) -> Result<(), Remark> {
    for target in router.matches.iter().filter(|target| target.is_extended) {
        check_route(&router.rule, target.fields())?;
    }
    Ok(())
}

fn dropped_wildcards(scope: &Scope<'_>, settings: &Node) -> Vec<Remark> {
    let why = "because it covers no router of this project; add this label to those that it should serve";
    definitions::wildcards(settings)
        .into_iter()
        .filter(|(_, name)| !scope.definitions.has_host_in(name))
        .map(|(at, name)| remark(at, format!("the wildcard certificate {name} is not ordered here, {why}")))
        .collect()
}

/// Of the domains, only wildcards matter. Other options than the default may ask for a client's.
fn check_tls(tls: &Node) -> Result<(), Remark> {
    let is_needless = |key: &str, value: &Node| {
        key.starts_with("domains[") || (key == "options" && value.text() == "default")
    };
    let mut tls = tls.clone();
    tls.retain(&|key, value| !is_needless(key, value));
    only(&tls, &["certresolver", "domains"])
}

fn unknown_rule(router: &Router) -> Remark {
    remark(
        &router.rule,
        "the gateway matches only a valid Host, HostRegexp, Path, PathPrefix or PathRegexp, without negation",
    )
}

/// A router of which only the schemes are known.
fn entry_points(settings: &Node) -> Result<Router, Remark> {
    let rule = settings.get("rule").unwrap_or(settings);
    let entrypoints = settings.at("entrypoints");
    let explicit = settings.get("tls").is_some_and(|tls| tls.text() != "false");
    let mut tls = explicit;
    let mut plain = entrypoints.is_empty();
    for name in list(entrypoints) {
        match name.to_ascii_lowercase().as_str() {
            "web" | "http" | "webinsecure" | "web-insecure" => plain = true,
            "websecure" | "web-secure" | "https" | "websecured" | "web-secured" | "web_secure" => tls = true,
            _ => {
                let why = format!("the entry point {name} may be private, and the gateway is public");
                return Err(remark(entrypoints, why));
            }
        }
    }
    Ok(Router {
        rule: rule.with(rule.text()),
        matches: Vec::new(),
        priority: i64::try_from(rule.text().len()).unwrap_or(i64::MAX),
        port: None,
        transport: Transport::default(),
        tls,
        plain: plain && !explicit,
        is_http_only: !tls && !entrypoints.is_empty(),
        strip: false,
        sticky: None,
        steps: Steps::default(),
    })
}

fn backend(scope: &Scope<'_>, settings: &Node, router: &mut Router) -> Result<(), Remark> {
    let backends = scope.labels.at("http.services");
    let backend = match settings.get("service") {
        Some(name) => backends
            .entry(&local_name(name.text()))
            .ok_or_else(|| remark(name, format!("{} is not defined here", name.text())))?,
        None if backends.children().nth(1).is_some() => {
            return Err(remark(settings, "the router names no service"));
        }
        None => backends.children().next().unwrap_or(&NULL),
    };
    let server = backend.at("loadbalancer.server");
    only(backend, &["loadbalancer"])?;
    let balancer = backend.at("loadbalancer");
    only(balancer, &["server", "sticky", "healthcheck", "responseforwarding", "serverstransport"])?;
    if let Some(check) = balancer.get("healthcheck") {
        let why =
            "the gateway ignores this check, and uses the tasks that pass the service's own healthcheck";
        router.steps.warnings.push(remark(check, why));
    }
    only(server, &["port", "scheme"])?;
    router.sticky = sticky(scope, backend.at("loadbalancer.sticky"))?;
    router.transport = transport::read(scope, balancer, &mut router.steps.warnings)?;
    router.port = Some(port(scope, router, server.at("port"))?);
    Ok(())
}

fn port(scope: &Scope<'_>, router: &Router, label: &Node) -> Result<i64, Remark> {
    let exposed = scope.service.at("expose").items().iter();
    let exposed = exposed.filter_map(|port| port.text().trim_end_matches("/tcp").parse().ok());
    let published = scope.service.at("ports").items().iter().filter_map(|port| port.at("target").int());
    let port = if label.is_null() { published.chain(exposed).min() } else { label.text().parse().ok() };
    port.ok_or_else(|| remark(&router.rule, "its port is unknown; add loadbalancer.server.port or expose"))
}

fn sticky(scope: &Scope<'_>, settings: &Node) -> Result<Option<Node>, Remark> {
    only(settings, &["cookie"])?;
    let cookie = settings.at("cookie");
    if !(flag(settings) || flag(cookie) || cookie.is_map()) {
        return Ok(None);
    }
    let path = if cookie.at("path").text() == "/" { "path" } else { "" };
    only(cookie, &["name", "secure", "httponly", "samesite", "maxage", path])?;
    let default_name = format!("_{}", names::hash(&format!("{}/{}", scope.stack, scope.name)));
    let seconds = number(cookie.at("maxage"))?;
    let sticky = json!({
        "cookie": cookie.get("name").map_or(default_name.as_str(), Node::text),
        "secure": flag(cookie.at("secure")),
        "httpOnly": flag(cookie.at("httponly")),
        "sameSite": cookie.at("samesite").text().to_ascii_lowercase(),
        "maxAge": if seconds > 0 { format!("{seconds}s") } else { String::new() },
    });
    let parsed =
        serde_json::from_value(sticky.clone()).map_err(|error| remark(settings, error.to_string()))?;
    match sticky_problem(&parsed) {
        Some(why) => Err(remark(settings, why)),
        None => Ok(Some(job_value(settings, &sticky))),
    }
}
