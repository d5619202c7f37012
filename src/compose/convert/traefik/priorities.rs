//! Finds routes that would take requests from a protected router.
//!
//! The gateway chooses the most specific route, and Traefik the router with the highest priority.

use quorate_model::network::host_matcher;

use super::{
    combine::has_same_rules,
    labels::{Remark, remark},
    pattern,
    routers::Router,
    rule::Match,
};

/// A route that restricts who gets through.
pub(in crate::convert) struct ProtectedRoute {
    pub(super) service: String,
    target: Match,
    router: Router,
    matches_host: Box<dyn Fn(&str) -> bool>,
    /// Every path that its pattern matches begins with one of these.
    path_starts: Vec<String>,
}

impl ProtectedRoute {
    pub(super) fn among(service: &str, routes: &[(Match, Router)]) -> Vec<Self> {
        let new = |(target, router): &(Match, Router)| Self {
            service: service.to_owned(),
            target: target.clone(),
            router: router.clone(),
            matches_host: Box::new(host_matcher(&target.host_pattern)),
            path_starts: pattern::starts(&target.path_pattern),
        };
        routes.iter().filter(|(_, router)| router.steps.protects).map(new).collect()
    }

    /// Refuses the routes of `service` if the gateway would choose one of them where Traefik chooses this one.
    pub(super) fn check(&self, service: &str, routes: &[(Match, Router)]) -> Result<(), Remark> {
        let is_own = service == self.service;
        let lacks_https = self.router.is_http_only && !self.router.tls;
        let escapes = |(target, other): &&(Match, Router)| {
            let may_share_entry_point = is_own || !lacks_https || other.plain;
            may_share_entry_point
                && self.router.priority >= other.priority
                && self.loses_requests_to(target)
                && !has_same_rules(&self.router, other)
        };
        let Some((_, other)) = routes.iter().find(escapes) else { return Ok(()) };
        let why = format!(
            "Traefik gives some of this router's requests to a protected one of {}; give it a priority above {} if they \
             need no protection, or else the same middlewares",
            self.service, self.router.priority
        );
        Err(remark(&other.rule, why))
    }

    /// Whether both may match some request, for which the gateway chooses `other`.
    fn loses_requests_to(&self, other: &Match) -> bool {
        let own = &self.target;
        let rank =
            |one: &Match| (one.path.len(), one.is_exact, one.host_pattern.len() + one.path_pattern.len());
        let comes_later = if other.host == own.host {
            rank(other) >= rank(own)
        } else {
            let is_wider = own.host.is_empty()
                || own.host.strip_prefix('*').is_some_and(|domain| other.host.ends_with(domain));
            is_wider && (other.host.starts_with('*') || (self.matches_host)(&other.host))
        };
        comes_later && self.shares_paths_with(other)
    }

    fn shares_paths_with(&self, other: &Match) -> bool {
        let own = &self.target;
        let contains = |outer: &Match, path: &str| !outer.is_exact && path.starts_with(&outer.path);
        let overlaps = own.path == other.path || contains(own, &other.path) || contains(other, &own.path);
        // An exact `/` is stored as an empty path.
        let shortest = if other.path.is_empty() { "/" } else { other.path.as_str() };
        overlaps && self.path_starts.iter().any(|start| shortest.starts_with(start) || contains(other, start))
    }
}
