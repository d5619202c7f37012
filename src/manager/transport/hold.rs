//! Holds the API until the cluster has reached the version floor, so that no handler sees an older state.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    middleware::map_request_with_state,
    response::Response,
};
use quorate_model::ClusterVersion;
use tonic::{Status, service::Routes};

use crate::core::{Core, floor};

/// How long a call waits. It covers the start of a cluster in which no member is in the way.
const WAIT: Duration = Duration::from_millis(1500);

/// The services and methods with which an operator finds the members that are in the way, removes them, unlocks a
/// manager or saves the data.
const EXEMPT: [&str; 7] = [
    "AdminService/",
    "AuthService/WhoAmI",
    "ClusterService/",
    "KeyringService/GetKeyring",
    "KeyringService/UnlockKeyring",
    "RaftService/",
    "SnapshotService/",
];

/// Puts the services of the API behind the hold.
pub(crate) fn until_floor(routes: Routes, core: Core) -> Routes {
    routes.into_axum_router().layer(map_request_with_state(Arc::new(core), hold)).into()
}

async fn hold(State(core): State<Arc<Core>>, request: Request) -> Result<Request, Response> {
    if may_serve(&core) || is_exempt(request.uri().path()) {
        return Ok(request);
    }
    let reached = tokio::time::timeout(core.cluster_wait(WAIT), core.version_reached(ClusterVersion::FLOOR));
    match Box::pin(reached).await {
        Ok(()) => Ok(request),
        Err(_) => Err(Status::from(core.below_floor()).into_http()),
    }
}

fn may_serve(core: &Core) -> bool {
    let view = core.node.view();
    // Such a manager has no state, and its handlers say so.
    let is_unformed = || view.cluster().is_none() && core.node.leadership().borrow().leader.is_none();
    floor::is_reached(&view) || is_unformed()
}

fn is_exempt(path: &str) -> bool {
    let method = path.strip_prefix("/quorate.api.v1.");
    method.is_some_and(|method| EXEMPT.iter().any(|exempt| method.starts_with(exempt)))
}
