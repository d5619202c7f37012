//! Has the managers' ports probed while they are in use. A caller may be here because it could not reach another manager.

use axum::{extract::Request, middleware::map_request};
use quorate_raft::Node;
use tonic::service::Routes;

/// Every node keeps one of these open, and repeats it every few seconds, whether or not it needs a certificate.
const LONG_POLL: &str = "/quorate.ca.v1.EnrollmentService/Renew";

/// Reports each call of `routes` to `node`.
pub(crate) fn reported(routes: Routes, node: Node) -> Routes {
    let report = move |request: Request| {
        if request.uri().path() != LONG_POLL {
            node.doubt_ports();
        }
        std::future::ready(request)
    };
    routes.into_axum_router().layer(map_request(report)).into()
}
