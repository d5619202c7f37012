//! Makes one route of the routers for each host and path.

use std::collections::{BTreeMap, btree_map::Entry};

use super::{
    Scope,
    labels::{Remark, remark},
    routers::Router,
    rule::{Key, Match},
};
use crate::tree::Node;

/// As many as a job can have.
const MAX_ROUTES: usize = 256;

type Routes = BTreeMap<Key, (Match, Router)>;

/// The gateway redirects a route with TLS to HTTPS by itself, so most routers that do only that need no route.
pub(super) fn routes(scope: &Scope<'_>, routers: Vec<Router>) -> Result<Vec<(Match, Router)>, Remark> {
    // With one switch for HTTPS, a router that may be on every entry point serves requests too.
    let has_others = routers.iter().any(|router| !router.is_http_only);
    let only_redirects = |router: &Router| {
        let is_for_http = !scope.is_all_https || (router.is_http_only && has_others);
        !router.tls && !router.plain && is_for_http
    };
    let (redirecting, serving): (Vec<_>, Vec<_>) = routers.into_iter().partition(only_redirects);
    let mut routes = Routes::new();
    for router in &serving {
        router.matches.iter().try_for_each(|target| add(&mut routes, target, router))?;
    }
    for router in redirecting.into_iter().filter(|router| serving.is_empty() || router.steps.protects) {
        add_redirect(scope, &mut routes, router)?;
    }
    let mut routes: Vec<_> = routes.into_values().collect();
    for (target, router) in &mut routes {
        if scope.is_all_https {
            router.tls = true;
            router.plain = false;
        }
        if router.tls && (target.host.is_empty() || target.host.contains('_')) {
            return Err(remark(
                &router.rule,
                "ACME needs a host name without underscores; set x-quorate.routes",
            ));
        }
    }
    Ok(routes)
}

fn add(routes: &mut Routes, target: &Match, router: &Router) -> Result<(), Remark> {
    if routes.len() > MAX_ROUTES {
        return Err(remark(&router.rule, format!("it has more than {MAX_ROUTES} routes")));
    }
    let (known_target, known) = match routes.entry(target.key()) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(new) => {
            new.insert((target.clone(), router.clone()));
            return Ok(());
        }
    };
    known_target.is_partial |= target.is_partial;
    if is_alike(known, router) {
        known.tls |= router.tls;
        known.plain |= router.plain;
        known.priority = known.priority.max(router.priority);
        return Ok(());
    }
    let is_unsafe = loses_protection(known, router) || loses_protection(router, known);
    if known.tls == router.tls || is_unsafe {
        return Err(remark(&router.rule, "another router treats the same requests differently"));
    }
    let dropped =
        if router.tls { std::mem::replace(known, router.clone()).rule } else { router.rule.clone() };
    known.plain = false;
    let why = "HTTP is redirected to HTTPS, because the router with TLS treats the same requests differently";
    known.steps.warnings.push(remark(&dropped, why));
    Ok(())
}

/// Whether `kept` is open where `dropped` is protected. A router for all entry points gets HTTPS requests too, if
/// Traefik's own configuration gives one of them TLS.
const fn loses_protection(dropped: &Router, kept: &Router) -> bool {
    dropped.steps.protects && !dropped.tls && !dropped.is_http_only && !kept.steps.protects
}

fn add_redirect(scope: &Scope<'_>, routes: &mut Routes, mut router: Router) -> Result<(), Remark> {
    if !scope.is_all_https {
        router.steps.redirect_to_https();
    }
    // A route also takes HTTPS requests, which such a router never gets.
    if router.is_http_only {
        router.steps.respond(&router.rule, 404);
        router.port = None;
    }
    for target in &router.matches {
        let is_replaced = routes
            .get(&target.key())
            .is_some_and(|(_, known)| known.tls && !loses_protection(&router, known));
        if !is_replaced && !scope.definitions.is_routed_by_another(scope.name, target) {
            add(routes, target, &router)?;
        }
    }
    Ok(())
}

pub(super) fn has_same_rules(one: &Router, other: &Router) -> bool {
    one.steps.rules.iter().map(Node::to_json).eq(other.steps.rules.iter().map(Node::to_json))
}

fn is_alike(one: &Router, other: &Router) -> bool {
    let forwarding = |router: &Router| (router.port, router.strip, router.sticky.as_ref().map(Node::to_json));
    forwarding(one) == forwarding(other) && one.transport == other.transport && has_same_rules(one, other)
}
