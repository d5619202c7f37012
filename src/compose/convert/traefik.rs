//! Turns Traefik's labels into gateway routes.
//!
//! A service gets all of its routes or none: without a protected `/admin`, its route for `/` would serve that path too.

mod rule;

use std::collections::BTreeMap;

use rule::Match;

use super::{Context, Draft, HTTPS_ROUTES, ports};
use crate::tree::{NULL, Node};

/// The label that cannot be carried over, and why.
type Refusal<'a> = (&'a Node, String);

struct Router<'a> {
    rule: &'a Node,
    matches: Vec<Match>,
    port: i64,
    h2c: bool,
    tls: bool,
    /// Whether it serves plain HTTP, and does not redirect it.
    plain: bool,
    strip: bool,
}

pub(super) fn apply(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    let mut labels = tree(draft.service);
    if labels.at("enable").text().eq_ignore_ascii_case("false")
        || draft.service.at("x-quorate").entry("routes").is_some()
    {
        return;
    }
    let has_no_host = |router: &Node| router.at("rule").text().trim() == "Host(``)";
    for router in labels.at("http.routers").children().filter(|router| has_no_host(router)) {
        cx.report.warn(router.at("rule"), "the host is empty, so it matches no request, as in Traefik");
    }
    labels.slot("http").slot("routers").retain(&|_, router| !has_no_host(router));
    let secure = |router| {
        if cx.setting(HTTPS_ROUTES).is(true) { Router { tls: true, plain: false, ..router } } else { router }
    };
    let routers = routers(&labels, draft.service).map(|all| all.into_iter().map(secure).collect::<Vec<_>>());
    let routes = routers.and_then(|routers| match (routers.first(), cx.uses.proxy) {
        (Some(router), Some(proxy)) => Err((
            router.rule,
            format!("{proxy} takes the gateway's port 80 or 443, and Traefik cannot discover tasks; remove {proxy}"),
        )),
        _ => combine(&routers),
    });
    let routes = routes.map_err(|(at, why)| {
        cx.report.unsupported(at, format!("no route to {} is published: {why}", draft.name))
    });
    for (Match { host, path }, router) in routes.unwrap_or_default() {
        let mut route = router.rule.mapping();
        let address = format!("{}{path}", if host.is_empty() { "*" } else { &host });
        let serves = |how| {
            format!("the gateway serves {address} over {how}; Traefik's own configuration does not apply")
        };
        if router.tls {
            cx.report.note(router.rule, serves("HTTPS, with a certificate from ACME"));
        } else {
            let remedy = format!(
                "If that has TLS on the entry point, set `x-quorate: {{{HTTPS_ROUTES}: true}}` at the top level"
            );
            cx.report.warn(router.rule, format!("{}. {remedy}", serves("HTTP")));
        }
        let protocol = if router.h2c { "h2c" } else { "" };
        route.put("port", router.port);
        [("host", host.as_str()), ("path", &path), ("protocol", protocol)]
            .into_iter()
            .for_each(|(key, text)| route.put(key, text));
        route.retain(&|_, value| !value.is_empty());
        let flags = [
            ("stripPrefix", router.strip),
            ("tls.acme", router.tls),
            ("tls.allowHttp", router.tls && router.plain),
        ];
        flags.into_iter().filter(|(_, set)| *set).for_each(|(key, _)| route.put(key, true));
        let is_target =
            |port: &Node| port.at("container").int() == Some(router.port) && port.get("protocol").is_none();
        if !draft.job.at("ports").children().any(is_target) {
            ports::declare(draft, router.rule, (router.port, router.port), "tcp");
        }
        draft.job.push("routes", route);
    }
}

/// The labels below `traefik.` as a tree, with keys in lower case.
fn tree(service: &Node) -> Node {
    let all = service.at("labels").entries().chain(service.at("deploy.labels").entries());
    // Sorted, so that `tls=true` cannot replace `tls.options`.
    let sorted: BTreeMap<String, &Node> = all.map(|(key, value)| (key.to_ascii_lowercase(), value)).collect();
    let mut tree = service.mapping();
    for (key, value) in sorted.iter().filter_map(|(key, value)| Some((key.strip_prefix("traefik.")?, *value)))
    {
        tree.set(&key.split('.').take(8).collect::<Vec<_>>().join("."), value.clone());
    }
    tree
}

/// Refuses any setting of `group` that is not `known`.
fn only<'a>(group: &'a Node, known: &[&str]) -> Result<(), Refusal<'a>> {
    let is_default = |key: &str, value: &Node| key == "passhostheader" && value.text() == "true";
    match group.entries().find(|(key, value)| !known.contains(key) && !is_default(key, value)) {
        Some((key, at)) => Err((at, format!("the gateway has no counterpart of Traefik's {key} setting"))),
        None => Ok(()),
    }
}

fn list(node: &Node) -> impl Iterator<Item = &str> {
    node.text().split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// A service or middleware that the same labels define.
fn defined<'a>(group: &'a Node, name: &str) -> Option<&'a Node> {
    group.entry(name.to_ascii_lowercase().trim_end_matches("@docker").trim_end_matches("@swarm"))
}

fn routers<'a>(labels: &'a Node, service: &Node) -> Result<Vec<Router<'a>>, Refusal<'a>> {
    only(
        labels,
        &["enable", "http", "docker", "swarm", "frontend", "port", "backend", "tags", "constraint-label"],
    )?;
    let mut all = Vec::new();
    if let Some(frontend) = labels.get("frontend") {
        only(frontend, &["rule", "entrypoints"])?;
        only(labels.at("backend"), &[])?;
        let text = frontend.at("rule").text();
        let router = router(frontend, rule::parse_legacy(text), labels.at("port"), service)?;
        all.push(Router { strip: text.contains("PathPrefixStrip"), ..router });
    }
    let backends = labels.at("http.services");
    for (index, settings) in labels.at("http.routers").children().enumerate() {
        only(settings, &["rule", "entrypoints", "service", "middlewares", "tls"])?;
        only(settings.at("tls"), &["certresolver", "domains"])?;
        let backend = match settings.get("service") {
            _ if index >= 64 => return Err((settings, "it has more than 64 routers".to_owned())),
            // Without a rule it serves no host name of the user's.
            _ if settings.entries().all(|(key, _)| key == "entrypoints") => continue,
            Some(name) => defined(backends, name.text())
                .ok_or_else(|| (name, format!("{} is not defined here", name.text())))?,
            None if backends.children().nth(1).is_some() => {
                return Err((settings, "the router names no service".to_owned()));
            }
            None => backends.children().next().unwrap_or(&NULL),
        };
        let server = backend.at("loadbalancer.server");
        only(backend, &["loadbalancer"])?;
        only(backend.at("loadbalancer"), &["server"])?;
        only(
            server,
            if matches!(server.at("scheme").text(), "http" | "h2c") {
                &["port", "scheme"]
            } else {
                &["port"]
            },
        )?;
        let mut router =
            router(settings, rule::parse(settings.at("rule").text()), server.at("port"), service)?;
        router.h2c = server.at("scheme").text() == "h2c";
        middlewares(labels, settings.at("middlewares"), &mut router)?;
        all.push(router);
    }
    Ok(all)
}

fn router<'a>(
    settings: &'a Node,
    matches: Option<Vec<Match>>,
    port: &Node,
    service: &Node,
) -> Result<Router<'a>, Refusal<'a>> {
    let rule = settings.get("rule").unwrap_or(settings);
    let entrypoints = settings.at("entrypoints");
    let matches =
        matches.ok_or_else(|| (rule, "the gateway matches only a literal Host and PathPrefix".to_owned()))?;
    let exposed = service
        .at("expose")
        .items()
        .iter()
        .filter_map(|port| port.text().trim_end_matches("/tcp").parse().ok());
    let lowest =
        service.at("ports").items().iter().filter_map(|port| port.at("target").int()).chain(exposed).min();
    let port = if port.is_null() { lowest } else { port.text().parse().ok() };
    let port =
        port.ok_or_else(|| (rule, "its port is unknown; add loadbalancer.server.port or expose".to_owned()))?;
    let explicit = settings.get("tls").is_some_and(|tls| tls.text() != "false");
    let mut tls = explicit;
    let mut plain = entrypoints.is_empty();
    for name in list(entrypoints) {
        match name.to_ascii_lowercase().as_str() {
            "web" | "http" => plain = true,
            "websecure" | "web-secure" | "https" => tls = true,
            _ => {
                return Err((
                    entrypoints,
                    format!("the entry point {name} may be private, and the gateway is public"),
                ));
            }
        }
    }
    Ok(Router { rule, matches, port, h2c: false, tls, plain: plain && !explicit, strip: false })
}

fn middlewares<'a>(labels: &Node, names: &'a Node, router: &mut Router<'a>) -> Result<(), Refusal<'a>> {
    for name in list(names) {
        let middleware = defined(labels.at("http.middlewares"), name)
            .filter(|one| one.entries().count() == 1)
            .unwrap_or(&NULL);
        let strips = |path: &str| {
            list(middleware.at("stripprefix.prefixes")).any(|prefix| prefix.trim_end_matches('/') == path)
        };
        if middleware.at("redirectscheme.scheme").text() == "https" {
            router.plain = false;
        } else if router.matches.iter().all(|one| strips(&one.path)) {
            router.strip = true;
        } else {
            return Err((names, format!("the gateway cannot apply the middleware {name}")));
        }
    }
    Ok(())
}

/// Joins the HTTP and HTTPS routers of each host and path. The gateway redirects to HTTPS by itself.
fn combine<'a>(routers: &[Router<'a>]) -> Result<BTreeMap<Match, Router<'a>>, Refusal<'a>> {
    let mut routes = BTreeMap::new();
    for router in routers.iter().filter(|router| router.tls || router.plain) {
        for one in &router.matches {
            let route = routes.entry(one.clone()).or_insert(Router { matches: Vec::new(), ..*router });
            if (route.port, route.strip, route.h2c) != (router.port, router.strip, router.h2c) {
                return Err((router.rule, "another router treats the same requests differently".to_owned()));
            }
            if router.tls && (one.host.is_empty() || one.host.contains('_')) {
                return Err((
                    router.rule,
                    "ACME needs a host name without underscores; set x-quorate.routes".to_owned(),
                ));
            }
            route.tls |= router.tls;
            route.plain |= router.plain;
        }
    }
    match routers.first().filter(|_| routes.is_empty()) {
        Some(router) => Err((router.rule, "its routers only redirect".to_owned())),
        None => Ok(routes),
    }
}
