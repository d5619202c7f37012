//! Validation of what a route matches, and of how it reaches its tasks.

use quorate_proto::common::Route;

use crate::{
    InvalidList,
    options::{check::check_field, set_fields},
};

/// Why a job with this route would be refused, apart from its port, certificate and rules.
#[must_use]
pub fn route_problem(route: &Route) -> Option<String> {
    let mut out = InvalidList::default();
    set_fields("", route).iter().for_each(|set| check_field(set, false, &mut out));
    check("", route, &mut out);
    out.0.first().map(ToString::to_string)
}

pub(super) fn check(prefix: &str, route: &Route, out: &mut InvalidList) {
    let mut refuse = |field: &str, reason: &str| out.push(format!("{prefix}{field}"), reason.to_owned());
    let is_single_host = !route.host.is_empty() && !route.host.starts_with('*');
    if is_single_host && !route.host_pattern.is_empty() {
        refuse(
            "hostPattern",
            "chooses among the hosts of a wildcard: set host to one, such as *.example.com",
        );
    }
    if route.exact_path && (route.partial_match || !route.path_pattern.is_empty()) {
        refuse("exactPath", "cannot be combined with partialMatch or pathPattern: remove one of them");
    }
    for (field, pattern) in [("hostPattern", &route.host_pattern), ("pathPattern", &route.path_pattern)] {
        if pattern.contains(|c: char| !c.is_ascii_graphic()) {
            refuse(field, "must be ASCII without spaces or line breaks, as in a URL");
        }
    }
    let Some(tls) = &route.backend_tls else { return };
    if !route.has_tls_backend() {
        refuse("backendTls", "has no effect without TLS: set protocol to https or h2");
    }
    if tls.ca.is_empty() {
        return;
    }
    if tls.skip_verify {
        refuse("backendTls", "set either ca or skipVerify");
    } else if tls.ca.contains("PRIVATE KEY") {
        refuse(
            "backendTls.ca",
            "contains a private key, which readers of the job would see: give only certificates",
        );
    } else if !tls.ca.contains("-----BEGIN CERTIFICATE-----") {
        refuse(
            "backendTls.ca",
            "expected the text of a PEM file (-----BEGIN CERTIFICATE-----), not its name",
        );
    }
}
