//! The admin HTTP server: `/livez /readyz /leader /follower /metrics /config /snapshots /log-level /logs`.

mod gauges;
mod settings;
mod volumes;

use axum::{
    Router,
    extract::{Query, State as Shared, rejection::QueryRejection},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use quorate_base::tasks::TaskGroup;
use quorate_model::Revision;
use quorate_pki::Security;
use quorate_storage::{DamagedSnapshot, SnapshotHeader, SnapshotStore};
use quorate_telemetry::{admin, logging::LogHandle, metrics, process::Process, recorder};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{core::Core, transport::health::Readiness, watch::hub::Hub};

pub(crate) use self::settings::of as settings;

/// What the handlers share.
#[derive(Clone)]
struct Admin {
    core: Core,
    group: TaskGroup,
}

/// Data sources for the admin routes, in addition to [`Core`].
pub(crate) struct Sources {
    /// The metrics recorder.
    pub(crate) metrics: recorder::Handle,
    /// The process and its threads.
    pub(crate) process: Process,
    /// The snapshot store.
    pub(crate) snapshots: SnapshotStore,
    /// The watches.
    pub(crate) hub: Hub,
    /// The log filter and recent lines. `None` disables the log routes.
    pub(crate) log: Option<LogHandle>,
    /// The settings in effect.
    pub(crate) settings: Value,
}

/// The routes.
pub(crate) fn routes(core: Core, sources: Sources, group: TaskGroup) -> Router {
    let Sources { metrics, process, snapshots, hub, log, settings } = sources;
    let measured = core.clone();
    let stored = snapshots.clone();
    let measure = move || {
        // So that the next scrape shows a port that was blocked while the cluster was idle.
        measured.node.doubt_ports();
        metrics::api_watch_lag_revisions(hub.lag());
        if gauges::set(&measured, &snapshots) { &[] } else { metrics::LEADER_ONLY }
    };
    let common = admin::routes(metrics, process, log, &group, measure);
    Router::new()
        .route("/livez", admin::probe_route(livez))
        .route("/readyz", admin::probe_route(readyz))
        .route("/leader", admin::probe_route(leader))
        .route("/follower", admin::probe_route(follower))
        .with_state(Admin { core, group })
        .route("/images", get(move || headers(stored)))
        .merge(admin::settings(settings))
        .merge(common)
}

/// The part of `routes` that the admin port serves in this security mode.
pub(crate) fn exposed(routes: Router, security: &Security) -> Router {
    let loopback = matches!(security, Security::PlaintextLoopback);
    admin::expose(routes, admin::Exposure::new(security.requires_authentication(), loopback))
}

/// The body of a JSON probe response.
#[derive(Serialize)]
struct Detail<'a> {
    ok: bool,
    reason: &'a str,
    manager: String,
    leader: String,
    term: u64,
    applied_revision: u64,
}

impl Admin {
    fn readiness(&self) -> Readiness {
        let now = self.core.node.leadership().borrow().clone();
        let stopping = self.core.leaving.is_cancelled() || self.group.is_cancelled();
        Readiness::of(&self.core.node, &now, stopping)
    }

    fn respond(&self, headers: &HeaderMap, ok: bool, reason: &str) -> Response {
        admin::probe(headers, ok, reason, || {
            let meta = self.core.meta(&self.core.node.view());
            let manager = meta.manager;
            let leader = meta.leader;
            let term = meta.term;
            let applied_revision = meta.applied_revision;
            serde_json::json!(Detail { ok, reason, manager, leader, term, applied_revision })
        })
    }
}

async fn livez(Shared(admin): Shared<Admin>, headers: HeaderMap) -> Response {
    admin.respond(&headers, true, "alive")
}

/// Query parameters of `/readyz`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ready {
    /// Maximum number of committed entries that may still be unapplied.
    max_lag: Option<u64>,
}

async fn readyz(
    Shared(admin): Shared<Admin>,
    query: Result<Query<Ready>, QueryRejection>,
    headers: HeaderMap,
) -> Response {
    let max_lag = match query {
        Ok(Query(ready)) => ready.max_lag.unwrap_or(u64::MAX),
        Err(why) => return (StatusCode::BAD_REQUEST, format!("{}\n", why.body_text())).into_response(),
    };
    let readiness = admin.readiness();
    let status = admin.core.node.status();
    let revision = |known: Option<Revision>| known.map_or(0, |revision| revision.0);
    let lag = revision(status.quorum_committed).saturating_sub(revision(status.applied));
    if readiness.ready() && lag > max_lag {
        return admin.respond(&headers, false, &format!("{lag} entries behind"));
    }
    admin.respond(&headers, readiness.ready(), readiness.why_not())
}

/// Lists the headers of the stored snapshots, newest first.
async fn headers(snapshots: SnapshotStore) -> Response {
    let read = tokio::task::spawn_blocking(move || snapshots.headers());
    let stored = match read.await {
        Ok(Ok(headers)) => headers,
        Ok(Err(error)) => return (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
        Err(error) => return (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    };
    let one = |header: &Result<SnapshotHeader, DamagedSnapshot>| match header {
        Ok(SnapshotHeader { id, file_bytes, state_bytes }) => json!({
            "revision": id.index, "term": id.term, "fileBytes": file_bytes, "stateBytes": state_bytes,
        }),
        Err(damaged) => json!({ "path": damaged.path, "damage": damaged.reason }),
    };
    let text = format!("{:#}\n", Value::Array(stored.iter().map(one).collect()));
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}

async fn leader(Shared(admin): Shared<Admin>, headers: HeaderMap) -> Response {
    let leads = admin.readiness().is_leader;
    admin.respond(&headers, leads, if leads { "leader" } else { "not the leader" })
}

async fn follower(Shared(admin): Shared<Admin>, headers: HeaderMap) -> Response {
    let readiness = admin.readiness();
    let follows = readiness.ready() && !readiness.is_leader;
    admin.respond(&headers, follows, if follows { "follower" } else { "not a follower" })
}
