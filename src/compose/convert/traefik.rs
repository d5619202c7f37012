//! Turns Traefik's labels into gateway routes.
//!
//! A service gets all of its routes or none: without a protected `/admin`, its route for `/` would serve that path too.

mod combine;
mod definitions;
mod headers;
mod labels;
mod middlewares;
mod pattern;
mod priorities;
mod relay;
mod routers;
mod rule;
mod setup;
mod transport;
mod unconverted;

use std::path::Path;

pub(super) use self::{definitions::Definitions, priorities::ProtectedRoute, relay::Relay, setup::Setup};
use self::{
    labels::{Remark, job_value, remark},
    routers::Router,
    rule::Match,
};
use super::{Context, Draft, data, ports};
use crate::settings::{HTTPS_ROUTES, MIDDLEWARES, SERVERS_TRANSPORTS};
use crate::{RouteLoss, files::Files, tree::Node};

/// What the routers of one service are read with.
struct Scope<'a> {
    stack: &'a str,
    name: &'a str,
    service: &'a Node,
    /// The service's own labels.
    labels: &'a Node,
    definitions: &'a Definitions,
    /// The rules that the file gives for middlewares that it does not define.
    substitutes: &'a Node,
    /// The same for Traefik's `serversTransports`.
    transports: &'a Node,
    files: &'a Files,
    /// The project's directory.
    directory: &'a Path,
    /// Whether every route is served over HTTPS.
    is_all_https: bool,
}

pub(super) fn apply(cx: &mut Context<'_>, draft: &mut Draft<'_>) {
    if cx.proxies.is_reported(draft.name) {
        return;
    }
    if cx.uses.proxy.is_none() {
        for port in cx.uses.traefik.authentication_ports(draft.name, draft.service) {
            declare_port(draft, draft.service, port);
        }
    }
    let Some(mut labels) = effective_labels(draft.service) else { return };
    for other in routers::OTHER_PROTOCOLS.into_iter().filter_map(|protocol| labels.get(protocol)) {
        let why = "the gateway routes only HTTP; publish this port under ports";
        cx.report.unsupported(other, why);
        unconverted::record(cx, draft, RouteLoss::Named, other, other, why);
    }
    for router in labels.at("http.routers").children().filter(|router| has_no_host(router)) {
        let why = "the host is empty, so it matches no request, as in Traefik";
        cx.report.warn(router.at("rule"), why);
        unconverted::record(cx, draft, RouteLoss::Unnamed, router, router.at("rule"), why);
    }
    remove_empty_hosts(&mut labels);
    match checked_routes(cx, draft, &labels) {
        Ok(routes) => routes.into_iter().for_each(|(target, router)| publish(cx, draft, &target, router)),
        Err((at, why)) => {
            cx.report.unsupported(&at, format!("no route to {} is published: {why}", draft.name));
            unconverted::record(cx, draft, RouteLoss::All, &labels, &at, &why);
        }
    }
}

/// Records that a sidecar's routers get no route.
pub(super) fn skip_sidecar(cx: &mut Context<'_>, draft: &Draft<'_>) {
    if let Some(labels) = effective_labels(draft.service).filter(|_| !cx.proxies.is_reported(draft.name)) {
        let why = "a sidecar has no routes, so its labels belong on the service whose network it shares";
        unconverted::record(cx, draft, RouteLoss::Sidecar, &labels, draft.service.at("network_mode"), why);
    }
}

/// Those of the whole project, since Traefik compares the priorities of all services.
pub(super) fn protected_routes(cx: &Context<'_>) -> Vec<ProtectedRoute> {
    let of_service = |(name, service): (&str, &Node)| {
        let mut labels = effective_labels(service).filter(|_| !cx.proxies.is_reported(name))?;
        remove_empty_hosts(&mut labels);
        Some(ProtectedRoute::among(name, &routes(cx, name, service, &labels).ok()?))
    };
    cx.active_services().into_iter().filter_map(of_service).flatten().collect()
}

/// `None` if they are disabled, or native routes replace them.
fn effective_labels(service: &Node) -> Option<Node> {
    let labels = labels::tree(service);
    (!labels::is_disabled(&labels) && service.at("x-quorate").entry("routes").is_none()).then_some(labels)
}

fn has_no_host(router: &Node) -> bool {
    router.at("rule").text().trim() == "Host(``)"
}

fn remove_empty_hosts(labels: &mut Node) {
    labels.slot("http").slot("routers").retain(&|_, router| !has_no_host(router));
}

fn checked_routes(
    cx: &Context<'_>,
    draft: &Draft<'_>,
    labels: &Node,
) -> Result<Vec<(Match, Router)>, Remark> {
    let routes = routes(cx, draft.name, draft.service, labels)?;
    let own = ProtectedRoute::among(draft.name, &routes);
    let others = cx.protected_routes.iter().filter(|protected| protected.service != draft.name);
    own.iter().chain(others).try_for_each(|protected| protected.check(draft.name, &routes))?;
    Ok(routes)
}

fn routes(
    cx: &Context<'_>,
    name: &str,
    service: &Node,
    labels: &Node,
) -> Result<Vec<(Match, Router)>, Remark> {
    let scope = Scope {
        stack: cx.project.name.as_str(),
        name,
        service,
        labels,
        definitions: &cx.uses.traefik,
        substitutes: cx.setting(MIDDLEWARES),
        transports: cx.setting(SERVERS_TRANSPORTS),
        files: cx.files,
        directory: &cx.model.directory,
        is_all_https: cx.setting(HTTPS_ROUTES).is(true),
    };
    let routers = routers::read(&scope)?;
    if let (Some(router), Some(proxy)) = (routers.first(), cx.uses.proxy) {
        let why = format!(
            "{proxy} takes the gateway's port 80 or 443, and Traefik cannot discover tasks; remove {proxy}"
        );
        return Err(remark(&router.rule, why));
    }
    combine::routes(&scope, routers)
}

fn publish(cx: &mut Context<'_>, draft: &mut Draft<'_>, target: &Match, router: Router) {
    report_scheme(cx, target, &router);
    let mut fields = target.fields();
    fields["protocol"] = router.transport.protocol.into();
    fields["backendTls"] = router.transport.backend_tls;
    let mut route = job_value(&router.rule, &fields);
    let has_single_host = target.host_pattern.is_empty();
    let shares_wildcard = router.tls && has_single_host && cx.uses.traefik.has_wildcard_for(&target.host);
    if shares_wildcard {
        let note = "its wildcard certificate needs a zone (quorate gateway dns); without one, the host gets its own by \
                    HTTP-01 on port 80";
        cx.report.note(&router.rule, note);
    }
    let flags = [
        ("stripPrefix", router.strip),
        // Traefik's prefix for `/admin` also protects `/admin.php`.
        ("partialMatch", target.is_partial && (router.steps.protects || router.steps.may_divert())),
        ("tls.acme", router.tls),
        ("tls.wildcard", shares_wildcard),
        ("tls.allowHttp", router.tls && router.plain),
    ];
    flags.into_iter().filter(|(_, set)| *set).for_each(|(key, _)| route.put(key, true));
    if let Some(port) = router.port {
        route.put("port", port);
        declare_port(draft, &router.rule, port);
    }
    if let Some(sticky) = router.sticky {
        route.set("sticky", sticky);
    }
    for rule in router.steps.rules {
        route.push("rules", rule);
    }
    for secret in router.steps.secrets {
        data::add(cx, &router.rule, secret);
    }
    for (at, warning) in router.steps.warnings {
        cx.report.warn(&at, warning);
    }
    if cx.report.afford(&router.rule, route.weight()) {
        draft.job.push("routes", route);
    }
}

fn report_scheme(cx: &mut Context<'_>, Match { host, path, .. }: &Match, router: &Router) {
    let address = format!("{}{path}", if host.is_empty() { "*" } else { host });
    let serves =
        |how| format!("the gateway serves {address} over {how}; Traefik's own configuration does not apply");
    if router.tls {
        cx.report.note(&router.rule, serves("HTTPS, with a certificate from ACME"));
    } else {
        let remedy = format!(
            "If that has TLS on the entry point, set `x-quorate: {{{HTTPS_ROUTES}: true}}` at the top level"
        );
        cx.report.warn(&router.rule, format!("{}. {remedy}", serves("HTTP")));
    }
}

fn declare_port(draft: &mut Draft<'_>, at: &Node, number: i64) {
    let is_declared =
        |port: &Node| port.at("container").int() == Some(number) && port.get("protocol").is_none();
    if !draft.job.at("ports").children().any(is_declared) {
        ports::declare(draft, at, (number, number), "tcp");
    }
}
