//! Routes whose tasks fail the TLS handshake. A gateway finds that out when it forwards a request.

use quorate_model::NodeStatus;
use quorate_state::State;
use quorate_wire::common::HttpRoute;

use super::{Condition, Severity, routes};

/// It does not fail `up`, because the report outlasts the update that corrects the route by some seconds.
pub(super) fn of_route(view: &State, route: &HttpRoute) -> Option<Condition> {
    let prefix = route.backend_tls.is_some().then(|| route.selector().tls_warning_prefix())?;
    let ready = view.nodes().filter(|node| node.status == NodeStatus::Ready);
    let mut warnings = ready.filter_map(|node| view.network_peer(node.id)).flat_map(|peer| &peer.warnings);
    let cause = warnings.find_map(|warning| warning.strip_prefix(prefix.as_str()))?;
    let message = format!("TLS with its tasks fails: {cause}");
    let remedy = "check their certificate, and the route's protocol and backendTls (in Compose, x-quorate.serversTransports)";
    Some(
        Condition::new(Severity::Down, "backend-tls", routes::subject(route), message, remedy)
            .of_kind("route"),
    )
}
