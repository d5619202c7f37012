//! Holds the API until the cluster has reached the version floor, so that no handler sees an older state.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    middleware::{Next, from_fn_with_state},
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
    routes.into_axum_router().layer(from_fn_with_state(Arc::new(core), hold)).into()
}

async fn hold(State(core): State<Arc<Core>>, request: Request, next: Next) -> Response {
    if !may_serve(&core) && !is_exempt(request.uri().path()) {
        let reached = Box::pin(core.version_reached(ClusterVersion::FLOOR));
        if tokio::time::timeout(core.cluster_wait(WAIT), reached).await.is_err() {
            return Status::from(core.below_floor()).into_http();
        }
    }
    next.run(request).await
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
